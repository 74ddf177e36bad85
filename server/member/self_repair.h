// SelfRepair detects and reports corruption on a node's disk, and carries out the decisions of
// server/member/repair, whose README describes the whole process. It runs on the node's loop from
// the moment the data directory is loaded, even while the node is halted.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "server/member/context.h"
#include "server/member/data_directory.h"
#include "server/member/repair/decision.h"
#include "server/member/repair/scrubber.h"

namespace kv {

// How often a member checks for corruption, and which backup its operator instructions mention.
struct RepairOptions {
  absl::Duration scrub_interval = absl::Hours(24);         // Zero disables the scrubber.
  absl::Duration state_check_interval = absl::Minutes(1);  // See state_check.h.
  // The continuous backup, if any, for the commands that an operator is told to run.
  std::string backup_url;
  std::string backup_key_file;
};

class SelfRepair {
 public:
  using ReadSelf = std::function<cluster::NodeStatus()>;
  // `options` must outlive this object.
  SelfRepair(NodeContext& context, const RepairOptions& options, DataDirectory& disk,
             ReadSelf read_self)
      : context_(context), options_(options), disk_(disk), read_self_(std::move(read_self)) {}

  // Starts checking the files of a running member. The arguments must stay valid until Close.
  void Watch(Replica& replica, KvStateMachine& machine, LogStore& log);
  void OnChange();  // Call it when DataDirectory::repair_record() has changed.
  void Close();

 private:
  // What a recheck has found to be readable again.
  struct Intact {
    bool log = false;
    bool state = false;
  };

  bool IsRunning() const { return replica_ != nullptr && context_.active(); }
  // Whether OnChange has run since `change_count_` was `change`, or Close has been called.
  bool IsOutdated(uint64_t change) const { return closed_ || change != change_count_; }
  void StartScrubber();
  Task<> CheckFilesPeriodically();
  Task<> Repair();
  void RereadFiles(absl::AnyInvocable<void(Intact) &&> done);
  bool WithdrawIfDisproved(bool log_intact, bool state_intact);
  void Confirm();
  void Decide(std::vector<cluster::PeerStatus> others);
  uint64_t MissingBytes();
  void Publish();

  NodeContext& context_;
  const RepairOptions& options_;
  DataDirectory& disk_;
  const ReadSelf read_self_;
  Replica* replica_ = nullptr;  // The three pointers are null until Watch is called.
  KvStateMachine* machine_ = nullptr;
  LogStore* log_ = nullptr;
  std::optional<repair::Scrubber> scrubber_;
  std::unique_ptr<Loop> recheck_loop_;  // Rereads suspect files. Created on first use.
  // Whether a clean recheck is enough to withdraw a finding of corrupt data in the state. It is
  // cleared after one such withdrawal, because data that was corrupted before its file was
  // checksummed could pass every recheck.
  bool trusts_checksums_ = true;
  kvd::v1::DiskHealth health_;
  uint64_t change_count_ = 0;  // Counts the calls of OnChange, to recognize outdated surveys.
  // The peak free disk space since OnChange. The current value would count the space taken by a
  // partly received snapshot as missing.
  uint64_t most_free_bytes_ = 0;
  bool rewritten_ = false;  // Action::kRewrite was carried out for the current finding.
  std::atomic<bool> closed_ = false;
};

}  // namespace kv
