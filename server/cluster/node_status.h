// NodeStatus is what a process says about itself in a Hello: who it is, whether its disk belongs to
// a cluster, and what a running member holds. Plain values.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "proto/internal/protocol.h"
#include "server/cluster/identity.h"
#include "server/raft/members.h"

namespace kv::cluster {

// Whether a log that ends at `last` is more up-to-date, as Raft defines it, than one at `other`.
inline bool IsNewer(Position last, Position other) {
  return last.term != other.term ? last.term > other.term : last.index > other.index;
}

// A summary of the log and the state that a member holds.
struct Holding {
  Term term = 0;  // The member's current term.
  Position last;
  Index commit = 0;
  int64_t revision = 0;     // 0 until the committed log is applied.
  raft::Members members{};  // The newest configuration in the log.
  int64_t time_ms = 0;      // The time of the applied state (AppliedState::time_ms).
  bool stale = false;       // The disk is State::kStale.
  bool state_damaged = false;
  bool log_damaged = false;      // The log or the identity is damaged.
  bool only_bad_values = false;  // The state is damaged, but only in large values.
  friend bool operator==(const Holding&, const Holding&) = default;
};

// A cluster that --force-new-cluster has given up (fork.h).
struct Ancestor {
  uint64_t cluster_id = 0;
  Position kept;            // The successor has this cluster's log up to here.
  raft::Members members{};  // Empty if they are not known.
  friend bool operator==(const Ancestor&, const Ancestor&) = default;
};

struct NodeStatus {
  std::string name;
  std::string node_uuid;
  State state = State::kBlank;
  uint64_t cluster_id = 0;
  MemberId member_id = 0;
  uint64_t boot_epoch = 0;
  std::optional<FoundingRecord> record;
  std::string token_hash;
  std::string config_hash;  // Empty while the number of members is not known.
  std::string version;
  uint32_t protocol_min = kProtocolMin;
  uint32_t protocol_max = kProtocolMax;
  std::vector<std::string> peer_urls;
  std::vector<std::string> client_urls;
  MemberId leader = 0;  // The leader that this member knows, or 0.
  std::optional<Holding> holds{};
  std::string backup{};               // See Founder::backup. Empty once the disk is a member.
  uint64_t superseded_by = 0;         // See Identity::superseded_by.
  std::vector<Ancestor> ancestors{};  // The clusters that `cluster_id` replaced, oldest first.
  std::string list{};                 // The ListText of the list in `config_hash`, if it is known.
  bool unreadable = false;            // The disk returns I/O errors, which may pass.
  bool stuck = false;  // An entry of the log has waited for seconds to be committed or applied.
  uint32_t next_order = 0;       // See NextOrder in force.h.
  uint32_t machine_version = 0;  // See Founder::machine_version.
  friend bool operator==(const NodeStatus&, const NodeStatus&) = default;
};

// A process and its addresses: one entry of --initial-cluster or --join, or one pod.
struct ListedMember {
  std::string name;
  std::vector<std::string> peer_urls;
  friend bool operator==(const ListedMember&, const ListedMember&) = default;
};

}  // namespace kv::cluster
