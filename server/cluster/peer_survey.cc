#include "server/cluster/peer_survey.h"

#include <algorithm>
#include <string>
#include <utility>

#include "server/cluster/hello.h"
#include "server/replica/forward.h"

namespace kv::cluster {
namespace {

struct Survey {
  std::vector<PeerStatus> peers;
  size_t awaited = 0;
  PeersSurveyed done;

  void OnAnswer(size_t who, const absl::StatusOr<std::string>& answer) {
    // Keep the first successful response from any of the peer's URLs.
    absl::StatusOr<NodeStatus>& known = peers[who].node_status;
    if (!known.ok()) known = answer.ok() ? DecodeHelloAnswer(*answer) : answer.status();
    Count();
  }
  void Count() {
    if (--awaited == 0) std::move(done)(std::move(peers));
  }
};

}  // namespace

void SurveyPeers(Network* network, const std::shared_ptr<LoopHandle>& handle,
                 const NodeStatus& self, const std::vector<ListedMember>& others,
                 absl::Duration timeout, PeersSurveyed done) {
  const auto survey = std::make_shared<Survey>();
  survey->done = std::move(done);
  survey->awaited = 1;  // The Post below counts too, so that an empty survey completes.
  for (const ListedMember& other : others) {
    survey->awaited += other.peer_urls.size();
    survey->peers.push_back({.who = other, .node_status = Unavailable("it has no address")});
  }
  for (size_t who = 0; who < others.size(); ++who) {
    const std::string hello = EncodeHello(self, others[who].name);
    for (const std::string& url : others[who].peer_urls) {
      network->Call(url, kHelloCall, hello, timeout,
                    OnLoop(handle, [survey, who](const absl::StatusOr<std::string>& answer) {
                      survey->OnAnswer(who, answer);
                    }));
    }
  }
  handle->Post([survey] { survey->Count(); });
}

std::vector<ListedMember> OthersOf(const raft::Members& members, MemberId self) {
  std::vector<ListedMember> others;
  for (const MemberId id : members.All()) {
    if (id == self) continue;
    std::optional<MemberRecord> record = RecordOf(members, id);
    if (!record) continue;
    others.push_back({.name = std::move(record->name), .peer_urls = std::move(record->peer_urls)});
  }
  return others;
}

std::vector<const NodeStatus*> DisksAmong(const std::vector<PeerStatus>& seen) {
  std::vector<const NodeStatus*> disks;
  for (const auto& [who, status] : seen) {
    if (status.ok() && status->has_holds()) disks.push_back(&*status);
  }
  const auto is_given_up = [](const NodeStatus* disk) {
    return disk->holds().stale() && disk->superseded_by() != 0;
  };
  if (!std::ranges::all_of(disks, is_given_up)) std::erase_if(disks, is_given_up);
  return disks;
}

}  // namespace kv::cluster
