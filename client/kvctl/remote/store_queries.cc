#include "client/kvctl/remote/store_queries.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <deque>
#include <future>
#include <utility>

#include "client/cpp/auth_methods.h"
#include "client/cpp/watcher.h"
#include "client/kvctl/cli/periodic.h"
#include "client/kvctl/output/go_text.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

constexpr size_t kLeaseQueriesInFlight = 64;

template <typename Response>
absl::StatusOr<Response> ResponseOf(client::CallResult<Response> answer) {
  if (answer.ok()) return std::move(answer.response);
  return Annotate(answer.status, "{}", ErrorTextWithEndpoint(answer));
}

pb::RangeRequest CountOf(const std::string& key, int64_t revision) {
  pb::RangeRequest request;
  request.set_key(key);
  request.set_revision(revision);
  request.set_count_only(true);
  return request;
}

}  // namespace

template <typename Method>
absl::StatusOr<typename Method::Response> StoreQueries::Ask(
    const Method& method, const typename Method::Request& request) const {
  return ResponseOf(client_->CallAndWait(method, request, call_));
}

absl::StatusOr<int64_t> StoreQueries::LatestRevision(const std::string& key) const {
  ASSIGN_OR_RETURN(const pb::RangeResponse response, Ask(client::kRange, CountOf(key, 0)));
  return response.header().revision();
}

absl::StatusOr<bool> StoreQueries::IsCompacted(int64_t revision, const std::string& key) const {
  absl::Status status = Ask(client::kRange, CountOf(key, revision)).status();
  if (status.ok()) return false;
  if (kvd::IsCompacted(status)) return true;
  return status;
}

absl::StatusOr<int64_t> StoreQueries::CompactedRevision(const std::string& key) const {
  pb::WatchCreateRequest request;
  request.set_key(key);
  request.set_start_revision(1);
  client::Watcher watcher(client_, request);
  // Cancel the watch at the timeout, because a Watcher retries forever.
  const std::jthread timeout = RunEvery(call_.timeout, [&watcher] { watcher.Cancel(); });
  const std::optional<pb::WatchResponse> response = watcher.Next();
  if (response && response->compact_revision() > 0) return response->compact_revision();
  return absl::UnavailableError(
      "timed out waiting for the server to report its compacted revision");
}

absl::StatusOr<StoreQueries::Ttls> StoreQueries::Leases() const {
  ASSIGN_OR_RETURN(const pb::LeaseLeasesResponse list, Ask(client::kLeaseLeases, {}));
  std::vector<int64_t> ids;
  for (const pb::LeaseStatus& lease : list.leases()) ids.push_back(lease.id());
  return Leases(ids);
}

absl::StatusOr<StoreQueries::Ttls> StoreQueries::Leases(const std::vector<int64_t>& ids) const {
  std::deque<std::future<client::CallResult<pb::LeaseTimeToLiveResponse>>> in_flight;
  Ttls ttls;
  for (size_t next = 0; next < ids.size() || !in_flight.empty();) {
    if (next < ids.size() && in_flight.size() < kLeaseQueriesInFlight) {
      pb::LeaseTimeToLiveRequest request;
      request.set_id(ids[next++]);
      in_flight.push_back(client_->Start(client::kLeaseTimeToLive, request, call_));
      continue;
    }
    ASSIGN_OR_RETURN(const auto lease, ResponseOf(in_flight.front().get()));
    in_flight.pop_front();
    if (lease.grantedttl() > 0) ttls[lease.id()] = lease.grantedttl();
  }
  return ttls;
}

absl::StatusOr<std::optional<pb::AuthStatusResponse>> StoreQueries::AuthStatus() const {
  absl::StatusOr<pb::AuthStatusResponse> status = Ask(client::kAuthStatus, {});
  if (absl::IsUnimplemented(status.status())) return std::nullopt;
  RETURN_IF_ERROR(status.status());
  return *std::move(status);
}

absl::StatusOr<std::map<std::string, std::string>> StoreQueries::UsersAndRoles() const {
  std::map<std::string, std::string> found;
  ASSIGN_OR_RETURN(const pb::AuthUserListResponse users, Ask(client::kUserList, {}));
  for (const std::string& name : users.users()) {
    pb::AuthUserGetRequest request;
    request.set_name(name);
    ASSIGN_OR_RETURN(const pb::AuthUserGetResponse user, Ask(client::kUserGet, request));
    std::vector<std::string> roles;
    for (const std::string& role : user.roles()) roles.push_back(GoQuoted(role));
    found["user " + GoQuoted(name)] = fmt::format("roles [{}]", fmt::join(roles, ", "));
  }
  ASSIGN_OR_RETURN(const pb::AuthRoleListResponse roles, Ask(client::kRoleList, {}));
  for (const std::string& name : roles.roles()) {
    std::vector<std::string> permissions;
    pb::AuthRoleGetRequest request;
    request.set_role(name);
    ASSIGN_OR_RETURN(const pb::AuthRoleGetResponse role, Ask(client::kRoleGet, request));
    for (const authpb::Permission& each : role.perm()) {
      permissions.push_back(fmt::format("{} {} to {}",
                                        authpb::Permission::Type_Name(each.permtype()),
                                        GoQuoted(each.key()), GoQuoted(each.range_end())));
    }
    // Ignore the permissions of root: they have no effect, and differ between etcd releases.
    if (name == "root") permissions.clear();
    std::ranges::sort(permissions);
    found["role " + GoQuoted(name)] = fmt::format("permissions [{}]", fmt::join(permissions, ", "));
  }
  return found;
}

}  // namespace kv::kvctl
