// Pure functions that decide whether the only voter of a cluster may become leader after a restart.
//
// Its data directory might be an old copy from before other members joined. Those members would
// have their own leader by now, and nothing in the copy would show it. With discovery, the voter
// therefore first asks every potential member: those within the desired count and those with a DNS
// record. The directory is an old copy if one of them belongs to the same cluster but is missing
// from the voter's member list, or has a higher commit index than the voter's last entry.
//
// The voter waits indefinitely for a silent process that the platform says exists, and two minutes
// for any other process. It also waits two minutes if the desired count is unknown, because a
// restarting pod briefly has no DNS record. That is long enough for machines that boot together,
// yet lets a member start whose peers are gone or never existed. A voter with standbys never waits
// longer than two minutes for a response, because a dead standby must not block it.
//
// Members that are still silent remain `Unconfirmed`. The leader exchanges no Raft messages with
// them until they respond, so their logs stay intact if its disk was an old copy after all.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "server/member/cluster/bootstrap.h"
#include "server/member/cluster/node_status.h"
#include "server/member/cluster/platform.h"
#include "server/raft/members.h"

namespace kv::cluster {

struct LoneVoter {
  uint64_t cluster_id = 0;
  raft::Members members;  // The newest configuration in its log.
  Index last_index = 0;   // The last index of its log.
};

// The processes that could be other members.
struct Others {
  std::vector<ListedMember> listed;
  std::set<std::string> doubtful;  // The names in `listed` whose process might not exist.
  // These explain why `listed` may be incomplete, and are otherwise empty. `unknown` is set if
  // neither the desired member count nor the pod names are known, `uncounted` if only the count is
  // missing.
  std::string unknown;
  std::string uncounted;
};
// Returns the potential peers of the process called `name`. `names` lists the pods found in DNS,
// and `desired` is empty if the platform provides no member count. With --join, both are ignored.
Others FindOthers(const Discovery& discovery, const std::string& name,
                  const std::optional<DesiredCount>& desired,
                  const absl::StatusOr<std::vector<std::string>>& names);

// The members that have not responded yet. Any of them might still prove that the leader started
// from an old copy of its data directory.
struct Unconfirmed {
  std::set<MemberId> members{};
  Index last_index = 0;  // The last index of the leader's log when it started.

  // Drops the members that have answered in `seen`, unless one of them proves that the disk was an
  // old copy. Returns that evidence, or an empty string.
  std::string Check(const std::vector<PeerStatus>& seen);
};

struct LoneDecision {
  enum class Kind {
    kLeads,
    kWaits,
    kStale,  // The disk is an old copy.
  };
  Kind kind = Kind::kLeads;
  std::string reason{};       // The reason to wait, or the evidence for an old copy.
  Unconfirmed unconfirmed{};  // Set with kLeads.
};
// `seen` holds the responses from the processes in `others`. `waited` is the time since the first
// request to them.
LoneDecision DecideMayLeadAlone(const LoneVoter& self, const Others& others,
                                const std::vector<PeerStatus>& seen, absl::Duration waited);

}  // namespace kv::cluster
