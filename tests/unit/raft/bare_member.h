// A Raft member without threads or I/O, for tests: a core, a disk in memory that loses unsynced
// writes in a crash, and a machine that only counts entries. A test performs each step by a
// function call.
#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "server/raft/core.h"

namespace kv::raft {

// The durable state: the log as LogStore stores it, and the machine at its last flush.
struct BareDisk {
  HardState hard_state;
  Position base;
  Members base_members;
  std::vector<EntryPtr> entries;
  Position applied;         // The machine's.
  Members applied_members;  // As of `applied`.
  Position installing;      // The last snapshot whose adoption was begun.
  bool started = false;     // A member has run on this disk.

  Index last_index() const { return base.index + entries.size(); }
  std::optional<Term> TermAt(Index index) const;
  bool Holds(Position position) const { return TermAt(position.index) == position.term; }
  void Write(const LogUpdate& update);
  void Drop(Position through);
  // Makes the snapshot the machine's state. The log is untouched.
  void InstallSnapshot(Position at, const Members& members);
  // Whether recovery accepts a state at this position although the log ends before it.
  bool MayLack(Position position) const {
    return position.index > last_index() && TermAt(last_index()) == position.term;
  }
  // Returns the state for a start, by the same rule as server/replica/stored_state.h.
  StoredState Recover() const;
};

class BareMember {
 public:
  BareMember(MemberId id, const Options& options, BareDisk disk);

  void Start(uint64_t seed);
  void Crash();  // Loses unfinished writes and what the machine has not flushed.
  bool running() const { return core_ != nullptr; }

  // Takes the core's output. Queues its write, committed entries and adoption for the functions
  // below. Answers its backlog requests at once.
  Output Take();
  // Finishes the oldest write: durable, and reported to the core. Returns Write::after_sync.
  std::vector<Envelope> FinishWrite();
  // The same in two steps, because the log loop sends those before the core learns of the write.
  // So replies to them may come earlier than that.
  std::vector<Envelope> SyncWrite();
  void HearOfWrites();
  // The oldest write becomes durable but is not reported, as in a power failure right after the
  // sync.
  void WriteUnheard();
  // Applies up to `count` committed entries and reports them.
  void Apply(size_t count);
  // Makes the machine durable as it is and lets the core drop its log.
  void Flush();
  // Adopts the snapshot that the core asked for and reports it.
  void FinishInstall();
  // A snapshot of the machine, in an envelope to `to`. Making it flushes the machine.
  Envelope TakeSnapshot(MemberId to);

  MemberId id() const { return id_; }
  Core& core() { return *core_; }
  const Core& core() const { return *core_; }
  const BareDisk& disk() const { return disk_; }
  const std::deque<Write>& writing() const { return writing_; }
  bool has_unheard() const { return !unheard_.empty(); }                // Synced, not reported.
  const std::deque<EntryPtr>& committed() const { return committed_; }  // Not yet applied.
  const std::optional<SnapshotOffer>& installation() const { return installation_; }
  Position applied() const { return applied_; }

 private:
  void Read(const Fetch& fetch);

  const MemberId id_;
  const Options options_;
  BareDisk disk_;
  std::unique_ptr<Core> core_;
  std::deque<Write> writing_;
  std::deque<WriteId> unheard_;
  std::deque<EntryPtr> committed_;
  std::optional<SnapshotOffer> installation_;
  std::optional<BacklogEntries> backlog_;
  Position applied_;
  Members applied_members_;
};

}  // namespace kv::raft
