// A pure function that decides what a corrupt member does next and which instructions the operator
// gets.
//
// The Raft core repairs a corrupt state automatically (server/raft/repair.cc), so only a corrupt
// log or identity leads to an action here.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "server/member/cluster/node_status.h"
#include "server/member/repair/repair_record.h"

namespace kv::repair {

struct Facts {
  cluster::NodeStatus self;
  std::vector<cluster::PeerStatus> others;  // Polled after this member reported its corruption.
  RepairRecord repair_record;
  bool votes = false;          // The member's replica is running.
  bool readable = false;       // The member can serve serializable reads.
  bool discovers = false;      // The member runs with --join, or in Kubernetes.
  uint64_t missing_bytes = 0;  // Roughly how much more disk space a snapshot needs.
  std::string data_dir;
  std::string backup_url;  // Empty if there is no continuous backup.
  std::string backup_key_file;
  bool confirmed = true;  // The error has persisted for TimeToConfirm.
  std::string outage;     // Why the whole disk is failing, or empty (Recheck::outage).
};

struct Decision {
  enum class Action {
    kWait,
    kRetireId,  // The cluster can do without this member, which must never vote again.
    kRewrite,   // The cluster needs this member, which rewrites its files from memory.
  };
  Action action = Action::kWait;
  bool needs_operator = false;
  std::string next_step;  // Instructions for the operator, with commands in backticks.
};

Decision DecideRepair(const Facts& facts);

}  // namespace kv::repair
