#include "server/member/second_voter.h"

#include <utility>

namespace kv {

std::optional<std::string> SecondVoter::Poll(const raft::Members& members) {
  if (!disk_.identity().awaits_second_voter) return std::nullopt;
  if (members.voters.size() > 1 || !WantsSeveralVoters(members)) {
    cluster::Identity identity = disk_.identity();
    identity.awaits_second_voter = false;
    const absl::Status written = disk_.Write(std::move(identity));
    if (written.ok()) return std::nullopt;
    context_.Fail(written);
    return std::string(Message(written));
  }
  ReadDesiredCount();
  std::string wait =
      "a second voter to receive the restored data, so that no write depends on one disk; start "
      "the other members";
  if (members.IsVoter(disk_.identity().member_id)) {
    wait += ". " + cluster::HowToRunAlone(context_.config.discovery,
                                          {context_.config.name, disk_.peer_urls()});
    if (!context_.config.in_stateful_set() && members.All().size() > 1)
      wait += ", and then remove the other members with \"kvctl member remove\"";
  }
  if (log_limit_.Allow(context_.runtime.Uptime()))
    context_.Info("not serving clients yet; waiting for " + wait);
  return wait;
}

bool SecondVoter::WantsSeveralVoters(const raft::Members& members) const {
  const MemberOptions& config = context_.config;
  // Without discovery, nobody can join while the client port is closed.
  if (!config.discovery) return config.initial_cluster.size() > 1 && members.All().size() > 1;
  if (max_voters_ == 1) return false;
  return config.in_stateful_set() ? !one_pod_desired_ : config.discovery->join_list.size() > 1;
}

void SecondVoter::ReadDesiredCount() {
  if (context_.config.desired == nullptr || context_.runtime.Uptime() < next_read_at_) return;
  next_read_at_ = absl::InfiniteDuration();
  context_.config.desired->Read(
      OnLoop(context_.actor.handle(), [this](const cluster::DesiredCount& desired) {
        one_pod_desired_ =
            desired.kind == cluster::DesiredCount::Kind::kCount && desired.count == 1;
        next_read_at_ = context_.runtime.Uptime() + absl::Seconds(2);
      }));
}

}  // namespace kv
