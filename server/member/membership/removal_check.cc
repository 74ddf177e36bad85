#include "server/member/membership/removal_check.h"

#include <optional>
#include <string>
#include <vector>

#include "server/member/cluster/join.h"
#include "server/replica/forward.h"

namespace kv {
namespace {

constexpr absl::Duration kAskTimeout = absl::Seconds(3);
// How often a member asks its peers whether it was removed. It switches to the shorter interval
// once it has had no leader for kLeaderlessAskDelay.
constexpr absl::Duration kAskInterval = absl::Seconds(30);
constexpr absl::Duration kAskIntervalLeaderless = absl::Seconds(1);
constexpr absl::Duration kLeaderlessAskDelay = absl::Seconds(5);

}  // namespace

void RemovalCheck::Start(std::function<void(uint64_t)> superseded) {
  on_superseded_ = std::move(superseded);
  for (const MemberId other : machine_.members().All()) {
    if (other != replica_.id()) context_.StartNow(Ask(other));
  }
}

void RemovalCheck::Tick(const ReplicaStatus& status) {
  const absl::Duration now = context_.runtime.Uptime();
  const bool leaderless = status.leaderless >= kLeaderlessAskDelay;
  if (now - last_check_at_ < (leaderless ? kAskIntervalLeaderless : kAskInterval)) return;
  std::vector<MemberId> others = machine_.members().All();
  std::erase(others, replica_.id());
  if (!others.empty()) context_.StartNow(Ask(others[checks_++ % others.size()]));
}

Task<> RemovalCheck::Ask(MemberId other) {
  const std::optional<MemberRecord> record = RecordOf(machine_.members(), other);
  if (removed_ || !record || record->peer_urls.empty()) co_return absl::OkStatus();
  last_check_at_ = context_.runtime.Uptime();
  // Pick a random URL. The call is periodic, so it eventually uses a URL that works.
  const std::string url = record->peer_urls[context_.runtime.Random() % record->peer_urls.size()];
  const absl::StatusOr<std::string> bytes =
      co_await context_.AwaitOnLoop<absl::StatusOr<std::string>>([&](auto done) {
        context_.network.Call(url, cluster::kRemovedCall, request_.SerializeAsString(), kAskTimeout,
                              std::move(done));
      });
  const auto answer = ParseAnswer<kvd::internal::MemberResponse>(bytes);
  if (!answer || !answer->done()) co_return absl::OkStatus();
  removed_ = true;
  const uint64_t by = answer->cluster_id();
  if (by == 0 || by == replica_.cluster_id()) {
    disk_.RetireAsRemoved();
  } else {
    on_superseded_(by);
  }
  co_return absl::OkStatus();
}

}  // namespace kv
