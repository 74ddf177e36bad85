// The Raft messages: one struct for each, and a variant of all.
//
// Messages may be lost, duplicated, delayed and reordered; each one makes sense on its own.
// VoteRequest, VoteReply and AppendReply state what is on the sender's disk, so they are sent after
// a write is durable (Write::after_sync). All others are sent at once.
#pragma once

#include <cstdint>
#include <string>
#include <variant>
#include <vector>

#include "base/entry.h"

namespace kv::raft {

// A working cluster never reaches these numbers. A message with a larger one is dropped, so that
// arithmetic on terms and indexes cannot overflow.
inline constexpr Term kTermMax = uint64_t{1} << 62;
inline constexpr Index kIndexMax = uint64_t{1} << 62;
// The most by which one message may raise a member's term.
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

enum class Cause : uint8_t {
  kTimeout = 0,   // The sender's election timeout passed.
  kTransfer = 1,  // A leadership transfer (§3.10). Members vote even if they have a leader.
};
struct VoteRequest {
  Position last;  // The end of the sender's log.
  Cause cause = Cause::kTimeout;
  friend bool operator==(const VoteRequest&, const VoteRequest&) = default;
};
struct VoteReply {
  Vote vote = Vote::kDenied;
  friend bool operator==(const VoteReply&, const VoteReply&) = default;
};

// The entries after `prev` in the leader's log. An empty append probes a follower's log.
struct Append {
  Position prev;
  std::vector<EntryPtr> entries;  // They are contiguous from prev.index + 1.
  Index commit = 0;               // The leader's commit index, which may be past these entries.
};
bool operator==(const Append& a, const Append& b);

// Flow control by the follower. After kHold the leader sends it no entries until kOpen.
enum class Flow : uint8_t { kOpen = 0, kHold = 1 };

// The follower's log equals the leader's through `match`, and is durable.
struct Accepted {
  Index match = 0;
  friend bool operator==(const Accepted&, const Accepted&) = default;
};
// The follower does not have the append's `prev`. Its log cannot equal the leader's after `hint`:
// the last position in the follower's log with an index <= prev.index and a term <= prev.term.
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

// The number of a heartbeat round, which confirms the leadership. It starts at 1 in each term.
using ReadRound = uint64_t;

// How badly a member's disk is damaged. A higher value is worse.
enum class Health : uint8_t {
  kSound = 0,
  kDamaged = 1,  // The member still applies entries, but sends no snapshots.
  kStalled = 2,  // The member only stores entries and votes, until a snapshot replaces its state.
};

// What a leader offers to a damaged follower.
enum class RepairOffer : uint8_t {
  kLater = 0,
  kNow = 1,   // The follower must stop applying entries, because it is about to get a snapshot.
  kNone = 2,  // No repair is possible, because there is no undamaged leader.
};

struct Heartbeat {
  Index commit = 0;      // min(the leader's commit index, the receiver's match index).
  ReadRound round = 0;   // The round to acknowledge, or 0 if the leader wants no reply.
  Index replicated = 0;  // Members may drop the entries through this index: no voter lacks them.
  RepairOffer repair = RepairOffer::kLater;
  Index leader_commit = 0;  // The leader's commit index, or 0 before Core::AllowApplyAhead.
  friend bool operator==(const Heartbeat&, const Heartbeat&) = default;
};
struct HeartbeatReply {
  ReadRound round = 0;  // The heartbeat's round, or 0 if the reply only reports a newer term.
  Flow flow = Flow::kOpen;
  Health health = Health::kSound;
  bool wants_repair = false;
  Index paused_at = 0;  // The index that a repair snapshot must reach, or 0 if not paused.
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

// A follower asks the leader for a read index (§6.4). `number` is chosen by the follower, which
// never uses it again, not even after a restart.
struct ReadRequest {
  uint64_t number = 0;
  friend bool operator==(const ReadRequest&, const ReadRequest&) = default;
};
struct ReadReply {
  uint64_t number = 0;  // The number of the ReadRequest.
  Index index = 0;      // The read is linearizable after this index is applied.
  friend bool operator==(const ReadReply&, const ReadReply&) = default;
};

// Tells the receiver that its removal from the cluster is committed. Also the answer to a removed
// member that asks for votes.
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
