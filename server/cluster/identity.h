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
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "base/entry.h"

namespace rocksdb {
class Env;
}

namespace kv::cluster {

// Where the log of every new member begins (raft::StoredState). A log that ends here has no data.
inline constexpr Position kFoundingPosition{.index = 1, .term = 1};
// The same for a member that begins with a backup. It is later than the first position of a blank
// disk, so that a blank disk gets a snapshot of the keys and does not keep its empty state.
inline constexpr Position kRestoredPosition{.index = 2, .term = 1};

enum class State {
  kBlank,
  kPromised,
  kMember,
  kRemoved,
  kHalted,  // Of a process, never of a disk: it found a contradiction and does nothing more.
  // A disk whose member must not vote any more. Either acknowledged data is missing on it (an old
  // copy was restored, or synced data was lost), or its cluster was given up for another one. Under
  // discovery it asks to join as a blank disk, and moves its data aside once a leader has admitted
  // it.
  kStale,
};
std::string_view ToString(State state);

// A first member of a new cluster.
struct Founder {
  std::string name;
  std::string node_uuid;
  MemberId member_id = 0;
  std::vector<std::string> peer_urls;
  std::vector<std::string> client_urls;
  std::string backup{};  // The backup that its disk holds (RestoreOptions::Describe). Empty: none.
  bool learner = false;  // It begins without a vote, and is promoted when it has caught up.
  friend bool operator==(const Founder&, const Founder&) = default;
};
bool HoldsBackup(const std::vector<Founder>& founders);  // Whether any of them does.

// The record F that all founders promise before the cluster exists. Every id is random.
struct FoundingRecord {
  uint64_t cluster_id = 0;
  // Number of the proposal, counted by the coordinator's disk. Shows that a late message is older.
  uint64_t attempt = 0;
  std::string token_hash;         // Of --initial-cluster-token.
  std::vector<Founder> founders;  // By name, or by slot. The first is the coordinator.

  const Founder* Find(std::string_view name) const;
  friend bool operator==(const FoundingRecord&, const FoundingRecord&) = default;
};

struct Identity {
  State state = State::kBlank;
  std::string node_uuid;    // 32 hex digits.
  uint64_t boot_epoch = 0;  // Starts of a process on this disk.
  uint64_t cluster_id = 0;  // MEMBER, REMOVED and STALE.
  MemberId member_id = 0;   // MEMBER, REMOVED and STALE.
  std::string name;         // Of the process when the disk promised or became a member.
  // MEMBER: log and state were created. From then on a missing log means lost data. Before, the
  // member has sent no Raft message, and a start creates them again.
  bool initialized = false;
  std::optional<FoundingRecord> record;  // PROMISED, and a MEMBER that founded.
  // MEMBER: the marker said that this cluster is formed, so clients may be served.
  bool formed = false;
  // MEMBER: the lost cluster that its own replaces (force.h). Its marker may be taken over.
  uint64_t supersedes = 0;
  // STALE: the cluster that replaces this one; 0: acknowledged data is missing.
  // MEMBER: if it is set, the disk may have writes which that cluster lacks (fork.h).
  uint64_t superseded_by = 0;
  // REMOVED and STALE, under discovery: the uuid of the blank disk that this one becomes. It is
  // written before any data is moved, so that a start after a crash uses the same one.
  std::string next_uuid;
  // MEMBER: the peer URLs of this process that the cluster has recorded. If the process gets
  // others, it publishes them once. After that, only `member update` changes the record.
  std::vector<std::string> published_urls{};
  friend bool operator==(const Identity&, const Identity&) = default;
};

std::string EncodeIdentity(const Identity& identity);
// `origin` is the path, for errors.
absl::StatusOr<Identity> DecodeIdentity(std::string_view bytes, std::string_view origin);

// Nothing if there is no such file. Errors name the file and the next step.
absl::StatusOr<std::optional<Identity>> ReadIdentity(rocksdb::Env* env, const std::string& path);
// Durable when it returns.
absl::Status WriteIdentity(rocksdb::Env* env, const std::string& path, const Identity& identity);

// 32 hexadecimal digits from 128 random bits.
std::string MakeNodeUuid(uint64_t high, uint64_t low);

}  // namespace kv::cluster
