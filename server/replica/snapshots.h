// Sends snapshots to the followers that need them, and installs those that this member receives.
//
// A follower gets one snapshot at a time, and the entries that the log drops meanwhile are kept in
// the Backlog. Owns the directories outgoing/ and incoming/, and empties them at startup. Runs on
// the raft loop, but does its file I/O on background loops.
#pragma once

#include <atomic>
#include <map>
#include <memory>
#include <set>
#include <string>

#include "server/replica/applier.h"
#include "server/replica/backlog.h"
#include "server/replica/log_writer.h"
#include "server/replica/raft_loop.h"
#include "server/replica/replica_parts.h"

namespace kv {

class Snapshots {
 public:
  Snapshots(const ReplicaOptions& options, const ReplicaParts& parts, RaftLoop& loop,
            raft::Core& core);

  void Send(MemberId to);
  bool IsSendingTo(MemberId member) const { return sending_.contains(member); }
  // Clears, appends to and reads from the backlog, as the core requests in `output`.
  void UpdateBacklog(raft::Output& output);
  uint64_t backlog_bytes() const { return backlog_bytes_; }  // Thread-safe.

  // Offers the snapshot to the core, which responds by asking for InstallSnapshot or Discard.
  void OnReceived(raft::Envelope envelope, Snapshot snapshot);
  // Calls `installed` on the raft loop once the state machine and the core have the new state.
  void InstallSnapshot(const raft::SnapshotOffer& offer, LogWriter& log, Applier& applier,
                       Loop::Task installed);
  void Discard(Position at);

 private:
  void Offer(MemberId to, Snapshot snapshot);
  void OnSent(MemberId to, Position at, const std::string& path, bool delivered);
  void RemoveLater(std::string path);

  const ReplicaOptions& options_;
  const ReplicaParts& parts_;
  RaftLoop& loop_;
  raft::Core& core_;
  std::set<MemberId> sending_;
  std::map<MemberId, int> failures_;  // The consecutive failed transfers to each member.
  std::map<Position, Snapshot> received_;
  uint64_t next_directory_ = 1;
  Backlog backlog_ ABSL_GUARDED_BY(*backlog_loop_);
  std::atomic<uint64_t> backlog_bytes_ = 0;
  const std::unique_ptr<Loop> backlog_loop_;
  const std::unique_ptr<Loop> copy_loop_;  // Creates snapshots, which can take a long time.
  const std::unique_ptr<Loop> remove_loop_;
};

}  // namespace kv
