// SupersededMember is what remains of a member after its cluster was given up for another one. It
// takes no part in Raft, and serves no clients.
//
// If the successor has all writes of its log, it makes the disk STALE and ends the process.
// Otherwise the history has forked (server/cluster/fork.h), and it waits for an operator. The disk
// records that, so a restart changes nothing. It runs on the node's loop.
#pragma once

#include <cstdint>
#include <utility>
#include <vector>

#include "server/node/data_directory.h"
#include "server/node/startup.h"

namespace kv {

class SupersededMember {
 public:
  // `base` and `entries` are the member's whole log.
  SupersededMember(NodeContext& context, DataDirectory& disk, Startup& startup, Position base,
                   std::vector<EntryPtr> entries)
      : context_(context),
        disk_(disk),
        startup_(startup),
        base_(base),
        entries_(std::move(entries)) {}
  void Survey();  // Starts the periodic survey. Call it once.
  void Close() { closed_ = true; }

  // Handles `kvctl cluster forget`: makes the disk STALE, and ends the process a second later.
  absl::Status Forget(uint64_t cluster_id);

 private:
  void OnSurvey(const std::vector<cluster::PeerStatus>& seen);
  void SurveyLater();

  NodeContext& context_;
  DataDirectory& disk_;
  Startup& startup_;
  const Position base_;
  const std::vector<EntryPtr> entries_;
  bool closed_ = false;
};

}  // namespace kv
