// The messages that members exchange.
//
// Messages may be lost, duplicated, delayed or reordered. VoteRequest, VoteReply and AppendReply
// make claims about the sender's disk, so they are only sent once the corresponding write is
// durable (Write::after_sync). All others are sent immediately.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <variant>
#include <vector>

#include "base/entry.h"

namespace kv::raft {

// A working cluster never reaches these limits. Messages that exceed them are dropped, so that
// arithmetic on terms and indexes cannot overflow.
inline constexpr Term kTermMax = uint64_t{1} << 62;
inline constexpr Index kIndexMax = uint64_t{1} << 62;
// The largest term increase that a single message may cause.
inline constexpr Term kTermJumpMax = uint64_t{1} << 32;

enum class Vote : uint8_t { kDenied = 0, kGranted = 1 };

// Asks whether the receiver would vote for the sender in term `proposed`. Changes nothing at the
// receiver (§9.6).
struct PreVoteRequest {
  Term proposed = 0;
  Position last;  // The end of the sender's log.
  friend bool operator==(const PreVoteRequest&, const PreVoteRequest&) = default;
};
struct PreVoteReply {
  Term proposed = 0;  // The term that the request proposed.
  Vote vote = Vote::kDenied;
  friend bool operator==(const PreVoteReply&, const PreVoteReply&) = default;
};

enum class CampaignCause : uint8_t {
  kTimeout = 0,   // The sender's election timeout passed.
  kTransfer = 1,  // A leadership transfer (§3.10). Members vote even if they have a leader.
};
struct VoteRequest {
  Position last;  // The end of the sender's log.
  CampaignCause cause = CampaignCause::kTimeout;
  friend bool operator==(const VoteRequest&, const VoteRequest&) = default;
};
struct VoteReply {
  Vote vote = Vote::kDenied;
  friend bool operator==(const VoteReply&, const VoteReply&) = default;
};

// AppendEntries: the entries after `prev` in the leader's log. An empty Append serves as a probe.
struct Append {
  Position prev;
  std::vector<EntryPtr> entries;  // They are contiguous from prev.index + 1.
  Index commit = 0;               // The leader's commit index, which may be past these entries.
};
// Compares the entries themselves, not the pointers to them.
inline bool operator==(const Append& a, const Append& b) {
  return a.prev == b.prev && a.commit == b.commit &&
         std::ranges::equal(a.entries, b.entries,
                            [](const EntryPtr& x, const EntryPtr& y) { return *x == *y; });
}

// Backpressure: a follower that reports kPaused gets no entries until it reports kOpen.
enum class Flow : uint8_t { kOpen = 0, kPaused = 1 };

// The follower's log matches the leader's through `match`, and is durable that far.
struct Accepted {
  Index match = 0;
  friend bool operator==(const Accepted&, const Accepted&) = default;
};
// The follower's log doesn't contain the append's `prev`. The logs cannot match beyond `hint`, the
// follower's last position with an index <= prev.index and a term <= prev.term.
struct Rejected {
  Index prev = 0;  // prev.index of the append.
  Position hint;
  friend bool operator==(const Rejected&, const Rejected&) = default;
};
struct AppendReply {
  std::variant<Accepted, Rejected> verdict;
  Flow flow = Flow::kOpen;
  friend bool operator==(const AppendReply&, const AppendReply&) = default;
};

// The number of a heartbeat round, which confirms leadership for reads. Each term starts at 1.
using ReadRound = uint64_t;

// The extent of corruption on a member's disk. Higher values are worse.
enum class Health : uint8_t {
  kHealthy = 0,
  kCorrupt = 1,  // The member still applies entries, but sends no snapshots.
  // The member still votes and stores entries, but applies none until a snapshot repairs it.
  kStalled = 2,
};

// Tells a corrupt follower whether the leader is about to repair it with a snapshot.
enum class RepairOffer : uint8_t {
  kLater = 0,
  kNow = 1,   // A snapshot is coming, so the follower must stop applying entries.
  kNone = 2,  // No repair is possible, because there is no healthy leader.
};

struct Heartbeat {
  Index commit = 0;      // min(the leader's commit index, the receiver's match index).
  ReadRound round = 0;   // The round to acknowledge, or 0 if the leader wants no reply.
  Index replicated = 0;  // All voters have the entries through this index.
  RepairOffer repair = RepairOffer::kLater;
  Index leader_commit = 0;  // The leader's commit index, or 0 before Core::AllowApplyAhead.
  friend bool operator==(const Heartbeat&, const Heartbeat&) = default;
};
struct HeartbeatReply {
  ReadRound round = 0;  // The heartbeat's round, or 0 if the reply only reports a newer term.
  Flow flow = Flow::kOpen;
  Health health = Health::kHealthy;
  bool wants_repair = false;
  // The index at which the follower stopped applying entries to wait for a repair snapshot, or 0.
  Index paused_at = 0;
  friend bool operator==(const HeartbeatReply&, const HeartbeatReply&) = default;
};

// Announces a snapshot. It is sent together with the files, and passed to Core::Step only after
// they have been received and verified.
struct SnapshotOffer {
  Position at;
  std::string members;  // The encoded configuration at position `at`.
  friend bool operator==(const SnapshotOffer&, const SnapshotOffer&) = default;
};

// The leader asks the receiver to start an election at once (§3.10).
struct TimeoutNow {
  friend bool operator==(const TimeoutNow&, const TimeoutNow&) = default;
};

// Asks the leader for a read index (§6.4). A follower never reuses a `number`, even after restarts.
struct ReadRequest {
  uint64_t number = 0;
  friend bool operator==(const ReadRequest&, const ReadRequest&) = default;
};
struct ReadReply {
  uint64_t number = 0;  // The number of the ReadRequest.
  Index index = 0;      // The read is linearizable after this index is applied.
  friend bool operator==(const ReadReply&, const ReadReply&) = default;
};

// Tells the receiver that its removal from the cluster is committed. It is also sent in response to
// a vote request from a removed member.
struct Removed {
  friend bool operator==(const Removed&, const Removed&) = default;
};

using Message = std::variant<PreVoteRequest, PreVoteReply, VoteRequest, VoteReply, Append,
                             AppendReply, Heartbeat, HeartbeatReply, SnapshotOffer, TimeoutNow,
                             ReadRequest, ReadReply, Removed>;

struct Envelope {
  MemberId from = 0;
  MemberId to = 0;
  Term term = 0;  // The sender's term when it sent the message.
  Message message;
  friend bool operator==(const Envelope&, const Envelope&) = default;
};

}  // namespace kv::raft
