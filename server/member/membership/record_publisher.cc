#include "server/member/membership/record_publisher.h"

#include <fmt/format.h>

#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "server/member/relocation.h"

namespace kv {
namespace {

constexpr absl::Duration kPublishTimeout = absl::Seconds(5);

}  // namespace

void RecordPublisher::Publish(const raft::CoreStatus& core) {
  if (publishing_ || core.leader == 0) return;
  if (!core.members.IsMember(replica_.id()) || core.members.IsJoint()) return;
  const std::optional<MemberRecord> known = RecordOf(core.members, replica_.id());
  MemberRecord record = known.value_or(MemberRecord());
  record.name = context_.config.name;
  record.client_urls = context_.config.client_urls;
  record.node_uuid = disk_.identity().node_uuid;
  if (record.managed) record.limit = limit_;
  // Overwrite the record's peer URLs only if the configured URLs have changed. Otherwise this would
  // undo an operator's `member update`.
  const bool moved = disk_.identity().published_urls != disk_.peer_urls();
  if (moved) record.peer_urls = disk_.peer_urls();
  if (record == known) {
    // Nothing to propose. Once the new URLs are committed, remember that they were published.
    if (!moved || !core.members_committed) return;
    cluster::Identity identity = disk_.identity();
    identity.name = record.name;
    identity.published_urls = disk_.peer_urls();
    return disk_.Write(std::move(identity)).IgnoreError();  // The next tick tries again.
  }
  context_.StartNow(Propose(cluster::RecordChange(core.members, replica_.id(), record)));
}

Task<> RecordPublisher::Propose(raft::MemberChange change) {
  publishing_ = true;
  const MembersResult result = co_await context_.AwaitOnLoop<MembersResult>([&](auto done) {
    replica_.ChangeMembers(std::move(change), kPublishTimeout, std::move(done));
  });
  publishing_ = false;
  if (result.error == ReplicaError::kNone) {  // Otherwise the next tick tries again.
    context_.Info(fmt::format("published this member's addresses and settings: name={}",
                              context_.config.name));
  }
  co_return absl::OkStatus();
}

void RecordPublisher::ReuseAddresses(const raft::Members& members) {
  if (disk_.identity().replaced_urls.empty()) return;
  cluster::Identity identity = disk_.identity();
  for (const MemberId id : members.All()) {
    const MemberRecord now = RecordOf(members, id).value_or(MemberRecord());
    const MemberRecord before = RecordOf(last_members_, id).value_or(MemberRecord());
    std::erase_if(identity.replaced_urls, [&](const std::string& url) {
      return HasAddress(now.peer_urls, url) && !HasAddress(before.peer_urls, url);
    });
  }
  if (identity != disk_.identity() && !disk_.Write(identity).ok())
    return;  // The next tick retries.
  context_.network.SetReplacedUrls(identity.replaced_urls);
  last_members_ = members;
}

}  // namespace kv
