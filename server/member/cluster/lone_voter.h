// Decides whether the only voter of a cluster may become leader right after a restart.
//
// Its disk may be an old copy, from before other members joined. Those have a leader by now, and
// nothing on the disk shows it. So, under discovery, the member first asks every process that could
// be another member: those that are wanted, and those that have a name at the platform. The disk is
// an old copy if one of them is a member of the same cluster that the disk does not know, or knows
// of a later commit.
//
// A process that does not answer is waited for: without limit if the platform knows a process of
// that name, otherwise for two minutes. The same two minutes apply if the number of wanted members
// is not known, because a process that restarts has no name for a while. Machines that start
// together meet within that time, and a member whose peers never existed or are gone can still
// start. A single voter with standbys never waits longer than two minutes for an answer, because a
// dead standby must not stop it.
//
// Members that have not answered by then remain `Unconfirmed`. The leader exchanges no Raft
// messages with them until they do, so their logs stay intact if the disk was old after all. Pure.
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
  std::set<std::string> doubtful;  // The names in `listed` that may have no process.
  std::string unknown;             // The reason if neither count nor names are known.
  std::string uncounted;           // The reason if only the names are known.
};
// Returns the possible peers of the process `name`. With --join, `desired` and `names` are ignored.
// `desired` is empty if the platform provides no count.
Others FindOthers(const Discovery& discovery, const std::string& name,
                  const std::optional<DesiredCount>& desired,
                  const absl::StatusOr<std::vector<std::string>>& names);

// The members that might still show that the leader's disk was an old copy.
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
// `seen` has the responses of `others`. `waited` is the time since the first request.
LoneDecision DecideMayLeadAlone(const LoneVoter& self, const Others& others,
                                const std::vector<PeerStatus>& seen, absl::Duration waited);

}  // namespace kv::cluster
