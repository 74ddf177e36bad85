#include "tests/sim/tenants.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <utility>

#include "proto/etcd/election.pb.h"
#include "proto/etcd/errors.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/kvd/v1/kv.pb.h"
#include "tests/sim/lockers.h"

namespace kv::sim {
namespace {

constexpr char kTenantRole[] = "reader";
constexpr char kTenantPassword[] = "first";
constexpr Delay kTenantPause{.least = 10 * kMillisecond, .spread = 300 * kMillisecond};
constexpr Delay kTenantLife{.least = 500 * kMillisecond, .spread = 4 * kSecond};

// Encodes a request whose first two fields are texts, as those of most changes of users are.
std::string WithTexts(const std::string& first, const std::string& second = {}) {
  etcdserverpb::AuthUserGrantRoleRequest request;
  request.set_user(first);
  request.set_role(second);
  return request.SerializeAsString();
}

// Whether the error shows that an earlier attempt has made the change.
bool WasMadeBefore(const absl::Status& status) {
  using api::Error;
  return std::ranges::any_of(
      std::array{Error::kUserAlreadyExists, Error::kRoleAlreadyExists, Error::kUserNotFound,
                 Error::kRoleNotGranted},
      [&status](api::EtcdError error) { return Message(status) == error.text; });
}

}  // namespace

void Tenants::Start(bool native) {
  native_ = native;
  etcdserverpb::AuthUserAddRequest root;
  root.set_name("root");
  root.mutable_options()->set_no_password(true);
  etcdserverpb::AuthRoleGrantPermissionRequest reads;
  reads.set_name(kTenantRole);
  reads.mutable_perm()->set_key("a");
  reads.mutable_perm()->set_range_end("z");
  const Change changes[] = {{"UserAdd", root.SerializeAsString()},
                            {"UserGrantRole", WithTexts("root", "root")},
                            {"RoleAdd", WithTexts(kTenantRole)},
                            {"RoleGrantPermission", reads.SerializeAsString()},
                            {"AuthEnable", ""}};
  for (const Change& change : changes) {
    bool done = false;
    Administer(change, [&done](int64_t) { done = true; });
    cluster_->Await(change.method, [&done] { return done; }, 120 * kSecond);
  }
  AddTenant();
}

void Tenants::Stop() {
  stopped_ = true;
  for (Tenant& tenant : tenants_) {
    for (const auto& stream : std::exchange(tenant.streams, {})) stream->Cancel();
  }
}

void Tenants::Administer(const Change& change, const std::function<void(int64_t)>& then) {
  scheduler_.After(scheduler_.Draw(kTenantPause), [this, change, then] {
    if (stopped_) return;
    Host* host = cluster_->DrawServing();
    if (host == nullptr) return Administer(change, then);
    if (cluster_->tracing()) cluster_->Note(host, "is asked for " + change.method);
    // The responses to all changes have only a header.
    const auto made = [then](const std::string& bytes) {
      then(Parsed<etcdserverpb::AuthEnableResponse>(bytes).header().revision());
    };
    const auto ended = [this, change, then](const absl::Status& status) {
      if (WasMadeBefore(status)) return then(cluster_->invariants().newest_revision());
      if (status.ok()) return;
      if (change.late_effect != nullptr) *change.late_effect = true;
      Administer(change, then);
    };
    host->port().Open("/etcdserverpb.Auth/" + change.method, AsRoot(absl::Seconds(2)),
                      change.request, {.message = made, .ended = ended});
  });
}

void Tenants::AddTenant() {
  Tenant& tenant = tenants_.emplace_back(Tenant{.name = fmt::format("user{}", tenants_.size())});
  const Change add{"UserAdd", WithTexts(tenant.name, kTenantPassword)};
  const Change grant{"UserGrantRole", WithTexts(tenant.name, kTenantRole), &tenant.late_grant};
  Administer(add, [this, &tenant, grant](int64_t) {
    Administer(grant, [this, &tenant](int64_t) {
      Act(tenant);
      scheduler_.After(scheduler_.Draw(kTenantLife), [this, &tenant] { Revoke(tenant); });
    });
  });
}

void Tenants::Revoke(Tenant& tenant) {
  const Change ways[] = {{"UserChangePassword", WithTexts(tenant.name, "second")},
                         {"UserRevokeRole", WithTexts(tenant.name, kTenantRole)},
                         {"UserDelete", WithTexts(tenant.name)}};
  // A late grant would undo the other ways.
  const Change& way = ways[tenant.late_grant ? 0 : scheduler_.Below(std::size(ways))];
  tenant.revoked_by = way.method;
  Administer(way, [this, &tenant](int64_t revision) {
    tenant.revoked_at = revision;
    AddTenant();
  });
}

// A tenant goes on until the next one has been revoked, too.
void Tenants::Act(Tenant& tenant) {
  scheduler_.After(scheduler_.Draw(kTenantPause), [this, &tenant] {
    if (stopped_ || (&tenant != &tenants_.back() && &tenant != &tenants_.end()[-2])) return;
    Act(tenant);
    Host* host = cluster_->DrawServing();
    if (host == nullptr) return;
    const uint64_t choice = scheduler_.Below(16);
    if (choice == 0 || (tenant.tokens.empty() && choice < 8)) return LogIn(tenant, host->port());
    if (tenant.tokens.empty()) return;
    api::Call call;
    call.token = tenant.tokens[scheduler_.Below(tenant.tokens.size())];
    call.require_leader = scheduler_.Below(4) == 0;
    if (native_ && choice % 2 == 1) return ReadNative(tenant, host->port(), std::move(call));
    if (choice < 4) return OpenStream(tenant, host->port(), std::move(call));
    Read(tenant, host->port(), std::move(call));
  });
}

void Tenants::LogIn(Tenant& tenant, MemberPort& port) {
  const auto keep_token = [&tenant](const auto& response) {
    if (response.ok()) tenant.tokens.push_back(response->token());
  };
  if (native_ && scheduler_.Below(2) == 0) {
    kvd::v1::AuthenticateRequest login;
    login.set_user(tenant.name);
    login.set_password(kTenantPassword);
    port.Ask<kvd::v1::AuthenticateResponse>("/kvd.v1.KV/Authenticate", {}, login, keep_token);
    return;
  }
  etcdserverpb::AuthenticateRequest request;
  request.set_name(tenant.name);
  request.set_password(kTenantPassword);
  port.Ask<etcdserverpb::AuthenticateResponse>("/etcdserverpb.Auth/Authenticate", {}, request,
                                               keep_token);
}

void Tenants::ReadNative(Tenant& tenant, MemberPort& port, api::Call call) {
  if (scheduler_.Below(8) > 0) {
    kvd::v1::BatchGetRequest get;
    get.add_keys("k000");
    get.set_allow_stale(scheduler_.Below(2) == 0);
    const auto read = [&tenant](const std::string& bytes) {
      tenant.newest_read =
          std::max(tenant.newest_read, Parsed<kvd::v1::BatchGetResponse>(bytes).revision());
    };
    port.Open("/kvd.v1.KV/BatchGet", std::move(call), get.SerializeAsString(), {.message = read});
    return;
  }
  kvd::v1::WatchRequest watch;
  watch.set_prefix("k");
  watch.set_send_contents(scheduler_.Below(2) == 0);
  const auto told = [&tenant](const std::string& bytes) {
    const auto saw = [&tenant](const kvd::v1::Pair& pair) {
      tenant.newest_read = std::max(tenant.newest_read, pair.mod_revision());
    };
    const auto response = Parsed<kvd::v1::WatchResponse>(bytes);
    for (const kvd::v1::Pair& pair : response.contents()) saw(pair);
    for (const kvd::v1::Event& event : response.events()) saw(event.pair());
  };
  tenant.streams.push_back(
      port.Open("/kvd.v1.KV/Watch", std::move(call), watch.SerializeAsString(), {.message = told}));
}

void Tenants::Read(Tenant& tenant, MemberPort& port, api::Call call) {
  etcdserverpb::RangeRequest range;
  range.set_key("k000");
  if (scheduler_.Below(2) == 0) range.set_range_end("l");
  range.set_serializable(scheduler_.Below(2) == 0);
  const bool streamed = scheduler_.Below(4) == 0;
  const auto read = [&tenant, streamed](const std::string& bytes) {
    const auto response = streamed
                              ? Parsed<etcdserverpb::RangeStreamResponse>(bytes).range_response()
                              : Parsed<etcdserverpb::RangeResponse>(bytes);
    tenant.newest_read = std::max(tenant.newest_read, response.header().revision());
  };
  port.Open(streamed ? "/etcdserverpb.KV/RangeStream" : "/etcdserverpb.KV/Range", std::move(call),
            range.SerializeAsString(), {.message = read});
}

void Tenants::OpenStream(Tenant& tenant, MemberPort& port, api::Call call) {
  const auto saw = [&tenant](const mvccpb::KeyValue& kv) {
    tenant.newest_read = std::max(tenant.newest_read, kv.mod_revision());
  };
  if (scheduler_.Below(3) == 0) {
    v3electionpb::LeaderRequest observe;
    observe.set_name(kElectionName);
    const auto told = [saw](const std::string& bytes) {
      saw(Parsed<v3electionpb::LeaderResponse>(bytes).kv());
    };
    return tenant.streams.push_back(port.Open("/v3electionpb.Election/Observe", std::move(call),
                                              observe.SerializeAsString(), {.message = told}));
  }
  etcdserverpb::WatchRequest watch;
  watch.mutable_create_request()->set_key("k");
  watch.mutable_create_request()->set_range_end("l");
  const auto told = [saw](const std::string& bytes) {
    const auto response = Parsed<etcdserverpb::WatchResponse>(bytes);
    for (const mvccpb::Event& event : response.events()) saw(event.kv());
  };
  tenant.streams.push_back(port.Open("/etcdserverpb.Watch/Watch", std::move(call),
                                     watch.SerializeAsString(), {.message = told}));
}

std::optional<std::string> Tenants::Check() const {
  for (const Tenant& tenant : tenants_) {
    if (tenant.newest_read <= tenant.revoked_at) continue;
    return fmt::format("{} read revision {} after {} at revision {}", tenant.name,
                       tenant.newest_read, tenant.revoked_by, tenant.revoked_at);
  }
  return std::nullopt;
}

}  // namespace kv::sim
