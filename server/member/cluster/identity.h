// Identity records the UUID of a data directory (a "disk") and the member that it belongs to. It is
// stored in the file `identity`, which is read first at every startup.
//
//   BLANK --prepare--> PROMISED(F) --commit--> MEMBER --removed--> REMOVED
//      \---------------- join granted --------------^ \                |
//      ^               acknowledged data is missing --> STALE          |
//      ^------------------ under discovery: with another uuid --/------/
//
// A disk gets a random UUID at its first start, and a cluster ID and member ID when it becomes a
// member. IDs are random and never reused, so a wiped disk counts as a new one and cannot return
// under its old member ID. Every change is written to a new file, synced and renamed before
// anything that depends on it is sent or done. storage/README.md describes the format.
//
// DataDirectory owns the only in-memory copy, and everything else refers to it.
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
// Compares messages by their encoding, which is correct only if they have no map fields.
template <std::derived_from<google::protobuf::Message> Message>
bool operator==(const Message& left, const Message& right) {
  return left.SerializeAsString() == right.SerializeAsString();
}
}  // namespace kvd::internal

namespace kv::cluster {

// Where the log of every new member begins (raft::StoredState). A log that ends here has no data.
inline constexpr Position kBootstrapPosition{.index = 1, .term = 1};
// Where the log of a member that was restored from a backup begins. It is after kBootstrapPosition,
// so that the leader sends a snapshot to any member that starts without data.
inline constexpr Position kRestoredPosition{.index = 2, .term = 1};

enum class State {
  kBlank,
  kPromised,
  kMember,
  kRemoved,
  kHalted,  // The process has detected an inconsistency. Never stored on disk.
  // The member must never vote again, because it lost acknowledged data or its cluster was
  // replaced. With discovery it rejoins as a new member, and moves its old data aside only after a
  // leader has accepted it.
  kStale,
};
// NodeState lists the same states in the same order, but starts with UNSPECIFIED.
constexpr kvd::internal::NodeState ToWire(State state) {
  return static_cast<kvd::internal::NodeState>(static_cast<int>(state) + 1);
}
inline std::string_view ToString(State state) { return NodeState_Name(ToWire(state)); }

using InitialMember = kvd::internal::InitialMember;
using InitialMembers = google::protobuf::RepeatedPtrField<InitialMember>;
// The new cluster's ID and initial members. The diagram above and bootstrap.h call it F.
using BootstrapRecord = kvd::internal::BootstrapRecord;
bool HoldsBackup(const InitialMembers& initial_members);
const InitialMember* FindInitialMember(const BootstrapRecord& record,
                                       std::string_view name);  // May be null.

struct Identity {
  State state = State::kBlank;
  std::string node_uuid;    // 32 hex digits.
  uint64_t boot_epoch = 0;  // The number of process starts on this disk.
  uint64_t cluster_id = 0;  // Both ids are 0 while the disk is BLANK or PROMISED.
  MemberId member_id = 0;
  std::string name;  // The member's name. Set once it has promised or joined.
  // Whether the Raft log and the state machine were created on disk. If true, a missing log means
  // that data was lost. If false, the member has sent no Raft message yet, so the next start can
  // safely create them.
  bool initialized = false;
  std::optional<BootstrapRecord> record;  // Set if this member took part in a bootstrap.
  // Whether the bootstrap marker (platform.h) has confirmed this cluster. If the platform has a
  // marker, the member serves clients only after that.
  bool formed = false;
  // The lost cluster that this member's cluster replaces (force.h), or 0.
  uint64_t supersedes = 0;
  // The cluster that has replaced this member's cluster, or 0. If the state is still MEMBER, the
  // log may have writes that the successor lacks (fork.h).
  uint64_t superseded_by = 0;
  // The UUID that a REMOVED or STALE disk gets when it is reset to BLANK. It is stored before the
  // old data is moved aside, so that a restart after a crash uses the same UUID.
  std::string next_uuid;
  // The peer URLs that this member has last published. It publishes again only if its settings
  // change, so that it does not undo a `member update`.
  std::vector<std::string> published_urls{};
  // `listed_urls` are the peer URLs that were configured at the last start. `replaced_urls` are
  // former addresses that this member must no longer dial (server/member/relocation.h).
  std::vector<std::string> listed_urls{};
  std::vector<std::string> replaced_urls{};
  // True if this member recently bootstrapped an empty cluster. That might be a
  // mistake: it could be a member of another cluster that has lost its data directory
  // (server/member/probation.h).
  bool on_probation = false;
  // If another cluster contacts this process as one of its members during probation, these record
  // that cluster's ID and the member ID that it expected. `claimed_as` is 0 if that member was
  // added but never started.
  uint64_t claimed_by = 0;
  MemberId claimed_as = 0;
  // True from a restore until this member first serves clients (server/member/second_voter.h).
  bool awaits_second_voter = false;
  friend bool operator==(const Identity&, const Identity&) = default;

  // The UUID that other processes see. A STALE member already reports `next_uuid`.
  const std::string& uuid() const { return state == State::kStale ? next_uuid : node_uuid; }
  bool is_retired() const { return state == State::kRemoved || state == State::kStale; }
  bool bootstrapped_alone() const { return record && record->initial_members_size() == 1; }

  // The transitions of the diagram above. Each returns the next identity for the owner to store.
  Identity Promised(const std::string& member_name, const BootstrapRecord& promise) const;
  Identity Bootstrapped(const std::string& member_name,
                        const BootstrapRecord& bootstrap_record) const;
  Identity Joined(const std::string& member_name, uint64_t cluster, MemberId member) const;
  Identity Retired(State end) const;  // `end` is kRemoved or kStale.
};

std::string EncodeIdentity(const Identity& identity);
// `origin` is the file's path, used in error messages.
absl::StatusOr<Identity> DecodeIdentity(std::string_view bytes, std::string_view origin);

// Returns nothing if the file does not exist. An error names the file and the next step.
absl::StatusOr<std::optional<Identity>> ReadIdentity(rocksdb::Env* env, const std::string& path);
// Replaces the file atomically, and syncs it.
absl::Status WriteIdentity(rocksdb::Env* env, const std::string& path, const Identity& identity);

// Formats 128 random bits as 32 hexadecimal digits.
std::string MakeNodeUuid(uint64_t high, uint64_t low);

}  // namespace kv::cluster
