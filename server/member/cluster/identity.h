// Identity says who a disk is: its uuid, and the member that it is. It is the one file, `identity`,
// that every start reads first.
//
//   BLANK --prepare--> PROMISED(F) --commit--> MEMBER --removed--> REMOVED
//      \---------------- join granted --------------^ \                |
//      ^               acknowledged data is missing --> STALE          |
//      ^------------------ under discovery: with another uuid --/------/
//
// A disk gets a random uuid at its first start and keeps it. Cluster id and member id come with the
// membership; they are random and never used twice. So an emptied disk is another disk, and cannot
// come back under its old member id. Every change is written to a new file, synced and renamed
// before anything that depends on it is sent or done. Format: storage/README.md.
//
// In a process, DataDirectory owns the identity, and everything else refers to that copy.
#pragma once

#include <concepts>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "base/entry.h"
#include "proto/internal/peer.pb.h"

namespace rocksdb {
class Env;
}

namespace kvd::internal {
// Messages without maps are equal if their encodings are.
template <std::derived_from<google::protobuf::Message> Message>
bool operator==(const Message& left, const Message& right) {
  return left.SerializeAsString() == right.SerializeAsString();
}
}  // namespace kvd::internal

namespace kv::cluster {

// Where the log of every new member begins (raft::StoredState). A log that ends here has no data.
inline constexpr Position kBootstrapPosition{.index = 1, .term = 1};
// Where the log of a restored member begins. It is after kBootstrapPosition, so that a blank member
// gets a snapshot instead of keeping its empty state.
inline constexpr Position kRestoredPosition{.index = 2, .term = 1};

enum class State {
  kBlank,
  kPromised,
  kMember,
  kRemoved,
  kHalted,  // The process has found a contradiction. This state is never stored on a disk.
  // The disk's member must not vote again, because the disk lacks acknowledged data, or because its
  // cluster was given up. Under discovery the disk asks to join as a blank one, and moves its data
  // aside once a leader has admitted it.
  kStale,
};
// NodeState has the same values in the same order, after its UNSPECIFIED.
constexpr kvd::internal::NodeState ToWire(State state) {
  return static_cast<kvd::internal::NodeState>(static_cast<int>(state) + 1);
}
inline std::string_view ToString(State state) { return NodeState_Name(ToWire(state)); }

using InitialMember = kvd::internal::InitialMember;  // One of the first members of a new cluster.
using InitialMembers = google::protobuf::RepeatedPtrField<InitialMember>;
using BootstrapRecord = kvd::internal::BootstrapRecord;  // The record F that all founders promise.
bool HoldsBackup(const InitialMembers& initial_members);
const InitialMember* FindInitialMember(const BootstrapRecord& record,
                                       std::string_view name);  // May be null.

struct Identity {
  State state = State::kBlank;
  std::string node_uuid;    // 32 hex digits.
  uint64_t boot_epoch = 0;  // The number of process starts on this disk.
  uint64_t cluster_id = 0;  // Both ids are 0 while the disk is BLANK or PROMISED.
  MemberId member_id = 0;
  std::string name;  // The name under which the disk has promised or is a member.
  // Whether the log and the state were created. If so, a missing log means lost data. If not, the
  // member has sent no Raft message, and the next start creates them.
  bool initialized = false;
  std::optional<BootstrapRecord> record;  // Set if the disk has promised or founded a cluster.
  // Whether the marker has confirmed this member's cluster, so that clients may be served.
  bool formed = false;
  // The lost cluster that this member's cluster replaces (force.h), or 0.
  uint64_t supersedes = 0;
  // The cluster that has replaced this disk's cluster, or 0. If the disk is still a MEMBER, it may
  // have writes that the successor lacks (fork.h).
  uint64_t superseded_by = 0;
  // The uuid that a REMOVED or STALE disk gets when it becomes blank. It is written before any data
  // is moved, so that a start after a crash uses the same uuid.
  std::string next_uuid;
  // The peer URLs that this member has last published. It publishes again only if its settings
  // change, so that it does not undo a `member update`.
  std::vector<std::string> published_urls{};
  // The peer URLs that the settings listed at the last start, and those that the settings have
  // replaced, which this member does not dial (server/member/relocation.h).
  std::vector<std::string> listed_urls{};
  std::vector<std::string> replaced_urls{};
  // The member has recently bootstrapped an empty cluster alone, so it may in fact be a member of
  // another cluster that has lost its disk (server/member/probation.h).
  bool on_probation = false;
  // The cluster that has contacted it as one of its members during that time, or 0, and the member
  // that it expected here. `claimed_as` is 0 if that member was added but has never started.
  uint64_t claimed_by = 0;
  MemberId claimed_as = 0;
  friend bool operator==(const Identity&, const Identity&) = default;

  // The uuid that other processes see. A stale disk uses the one that it will have once it is
  // blank.
  const std::string& uuid() const { return state == State::kStale ? next_uuid : node_uuid; }

  // The transitions of the diagram above. Each returns the next identity for the owner to store.
  Identity Promised(const std::string& as, const BootstrapRecord& promise) const;
  Identity Bootstrapped(const std::string& as, const BootstrapRecord& bootstrap_record) const;
  Identity Joined(const std::string& as, uint64_t cluster, MemberId member) const;
  Identity Retired(State end) const;  // `end` is kRemoved or kStale.
};

std::string EncodeIdentity(const Identity& identity);
// `origin` is the file's path, used in error messages.
absl::StatusOr<Identity> DecodeIdentity(std::string_view bytes, std::string_view origin);

// Returns nothing if the file does not exist. An error names the file and the next step.
absl::StatusOr<std::optional<Identity>> ReadIdentity(rocksdb::Env* env, const std::string& path);
// Replaces the file atomically, and syncs it.
absl::Status WriteIdentity(rocksdb::Env* env, const std::string& path, const Identity& identity);

// 32 hexadecimal digits from 128 random bits.
std::string MakeNodeUuid(uint64_t high, uint64_t low);

}  // namespace kv::cluster
