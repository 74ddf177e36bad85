// Decides what a damaged member does next, and what it tells its operator. Pure.
//
// The Raft core repairs a damaged state without this decision (server/raft/repair.cc). So only a
// damaged log or identity leads to an action here.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "server/cluster/node_status.h"
#include "server/cluster/peer_survey.h"
#include "server/repair/history.h"

namespace kv::repair {

struct Facts {
  cluster::NodeStatus self;
  std::vector<cluster::PeerStatus> others;  // Asked after this member began to report its damage.
  History history;
  bool votes = false;          // Its replica runs.
  bool readable = false;       // Its state answers serializable reads.
  bool discovers = false;      // --join, or Kubernetes.
  uint64_t missing_bytes = 0;  // The disk lacks about this much space for a snapshot.
  std::string data_dir;
  std::string backup_url;  // May be empty.
  std::string backup_key_file;
};

struct Decision {
  enum class Action {
    kWait,
    kGiveUpId,  // The others can do without this member, so it must never vote again.
    kRewrite,   // They cannot. It writes again what it has in memory, and checks its files.
  };
  Action action = Action::kWait;
  bool needs_operator = false;
  std::string next_step;  // Whole sentences. Commands are in backticks.
};

Decision DecideRepair(const Facts& facts);

}  // namespace kv::repair
