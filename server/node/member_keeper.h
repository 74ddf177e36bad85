// Automatic membership changes, as far as they need a running member. On the leader, it performs
// the decisions of server/cluster (reconciler.h, admission.h, permits.h). On followers, it forwards
// requests to the leader. It also asks the leader for the permit or the removal of its own process.
//
// It runs on the node's loop. AskPermit and Leave are thread-safe; they call `done` once, on that
// loop or in the destructor.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "server/cluster/admission.h"
#include "server/cluster/permits.h"
#include "server/cluster/reconciler.h"
#include "server/kv/kv_machine.h"
#include "server/replica/network.h"
#include "server/replica/replica.h"
#include "server/runtime/caller.h"
#include "server/runtime/loop_handle.h"
#include "server/runtime/runtime.h"

namespace kv {

class MemberKeeper {
 public:
  struct Parts {  // All must outlive the keeper.
    Runtime* runtime = nullptr;
    Network* network = nullptr;
    Replica* replica = nullptr;
    KvMachine* machine = nullptr;
    Loop* loop = nullptr;
    cluster::DesiredSource* desired = nullptr;  // Null: no desired number of members.
    std::function<void(std::string_view line)> log;
    // Called when another member reports that this one was removed while it was down. `by` is the
    // cluster of the other member: the same one, or the one that replaced it (force.h). Runs on the
    // loop, possibly several times.
    std::function<void(uint64_t by)> removed;
  };
  struct Options {
    cluster::ReconcilerOptions reconciler;
    absl::Duration poll_interval = absl::Seconds(10);
    absl::Duration note_interval = absl::Seconds(10);
    cluster::NodeStatus self;  // The status of this process, which a Hello carries.
    bool discovers = false;    // As in JoinFacts.
  };

  MemberKeeper(Parts parts, Options options);
  ~MemberKeeper();
  MemberKeeper(const MemberKeeper&) = delete;
  MemberKeeper& operator=(const MemberKeeper&) = delete;

  void Start();
  void Tick();  // Call it about once a second.

  // Empty: success. Otherwise the reason to wait and ask again. An error: no leader answered.
  using Answered = absl::AnyInvocable<void(absl::StatusOr<std::string>) &&>;
  // Asks for the permit to stop this process for a restart.
  void AskPermit(cluster::PermitReason reason, Answered done);
  // Asks to remove this member from the cluster. It succeeds once the member was removed.
  void Leave(Answered done);

 private:
  using BytesCaller = Caller<absl::StatusOr<std::string>>;
  struct PendingJoin {  // A request of a new disk to join.
    cluster::JoinRequest request;
    absl::Duration until;
    BytesCaller caller;
  };

  void Serve(const char* method, bool from_anybody,
             void (MemberKeeper::*serve)(std::string, absl::Duration, BytesCaller));
  void OnJoin(std::string request, absl::Duration deadline, BytesCaller caller);
  void OnAdmit(std::string request, absl::Duration deadline, BytesCaller caller);
  void GreetHolders(const std::shared_ptr<PendingJoin>& joining);
  void Admit(PendingJoin& joining, std::set<std::string> answering);
  void AddMember(cluster::JoinDecision decision, PendingJoin& joining);
  void OnLeave(std::string request, absl::Duration deadline, BytesCaller caller);
  void OnPermit(std::string request, absl::Duration deadline, BytesCaller caller);
  void NotePermit(const StopPermit& permit, absl::Duration deadline, BytesCaller caller);
  std::string OwnLeaveRequest() const;
  void AskLeader(const char* method, std::string request, absl::Duration deadline,
                 void (MemberKeeper::*serve)(std::string, absl::Duration, BytesCaller),
                 BytesCaller caller);

  void OnAskedWhetherRemoved(std::string request, absl::Duration deadline, BytesCaller caller);
  void AskWhetherRemoved(const ReplicaStatus& status);
  void AskWhetherRemoved(MemberId other);

  bool Leads();  // Whether this member is the leader and `reconciler_` is of its current term.
  void ManageMembers(const ReplicaStatus& status);
  void ReadCount();
  void Change(raft::MemberChange change, std::string description);
  void HandOver(MemberId to);
  void LogNew(const std::vector<std::string>& messages);
  void NoteAcknowledged(const ReplicaStatus& status);
  void TakeBackPermit();
  void GiveBackPermit(const StopPermit& permit);
  void GiveBackOwnPermit();
  cluster::Permits::Facts PermitFacts() const;
  absl::Duration TimeUntil(absl::Duration deadline) const;

  const Parts parts_;
  const Options options_;
  const std::shared_ptr<LoopHandle> handle_;
  // Set while this member is the leader in `term_`.
  std::optional<cluster::Reconciler> reconciler_;
  std::optional<cluster::Permits> permits_;
  Term term_ = 0;
  bool changing_ = false;
  bool handing_over_ = false;
  bool giving_back_ = false;
  bool removed_ = false;
  size_t asked_ = 0;  // AskWhetherRemoved: the number of requests, and the time of the last.
  absl::Duration asked_at_;
  bool reading_count_ = false;
  std::optional<absl::Duration> count_read_;
  absl::Duration noted_;  // Time of the last NoteAcknowledged.
  std::vector<std::string> logged_;
  absl::Duration refusal_logged_ = -absl::InfiniteDuration();
};

}  // namespace kv
