#include "server/api/services/maintenance/eraser.h"

#include <spdlog/spdlog.h>

#include "base/runtime/completion.h"
#include "server/kv/kv_backend.h"
#include "server/kv/kv_store.h"
#include "storage/disk/files.h"

namespace kv::api {

using kvd::v1::EraseResponse;

// One Erase call. The methods that return a Step run on the Eraser's loop and may block.
class Eraser::Erasure : public std::enable_shared_from_this<Erasure> {
 public:
  Erasure(Eraser& eraser, Call call, Writer<EraseResponse>* writer)
      : eraser_(eraser), parts_(eraser.parts_), call_(std::move(call)), writer_(writer) {}

  Task<> Run() {
    CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call_, Need::kRoot));
    CO_RETURN_IF_ERROR(co_await RunPhase(&Erasure::Begin));
    const auto compacted = [&](auto done) {
      parts_.backend.AwaitCompacted(state_.compacted, std::move(done));
    };
    CO_RETURN_IF_ERROR(co_await Await<absl::Status>(compacted));
    // PurgeLog returns null while the state machine or a follower still needs the entries.
    while (pass_ == nullptr) {
      CO_RETURN_IF_ERROR(co_await RunStep(&Erasure::AwaitReplication));
      auto pass = co_await Await<std::unique_ptr<PurgePass>>(
          [&](auto done) { parts_.replica.PurgeLog(state_.applied.index, std::move(done)); });
      pass_ = std::move(pass);
    }
    // The first Purge rewrites the log. After OpenState, the second one rewrites the state.
    static constexpr Phase kRemainingPhases[] = {&Erasure::Purge,     &Erasure::AwaitBackup,
                                                 &Erasure::OpenState, &Erasure::Purge,
                                                 &Erasure::ListFiles, &Erasure::AwaitCopies};
    for (const Phase phase : kRemainingPhases) CO_RETURN_IF_ERROR(co_await RunPhase(phase));
    spdlog::info("erased the compacted values: revision={}", state_.compacted);
    result_.set_compacted_revision(std::max<Revision>(state_.compacted, 0));
    co_await Await<bool>([&](auto done) { writer_->Write(result_, std::move(done)); });
    co_return absl::OkStatus();
  }

 private:
  using Step = absl::StatusOr<PurgeStep>;
  using Phase = Step (Erasure::*)();
  static constexpr absl::Duration kPollInterval = absl::Milliseconds(50);

  Task<> RunPhase(Phase phase) {
    do {
      CO_RETURN_IF_ERROR(co_await RunStep(phase));
    } while (!last_step_.done);
    co_return absl::OkStatus();
  }

  // Runs one step of `phase` and reports its progress to the client. Pauses first if the previous
  // step was waiting for something.
  Task<> RunStep(Phase phase) {
    const auto post = [&](auto done) {
      eraser_.loop_->PostAfter(last_step_.awaited.empty() ? absl::ZeroDuration() : kPollInterval,
                               [this, phase, done = std::move(done)]() mutable {
                                 const absl::Status status = CheckState();
                                 std::move(done)(status.ok() ? (this->*phase)() : status);
                               });
    };
    CO_ASSIGN_OR_RETURN(last_step_, co_await Await<Step>(post));
    EraseResponse progress;
    progress.set_member_id(parts_.replica.id());
    progress.set_awaited(last_step_.awaited);
    progress.set_bytes_left(last_step_.bytes_left);
    const bool taken =
        co_await Await<bool>([&](auto done) { writer_->Write(progress, std::move(done)); });
    co_return taken ? absl::OkStatus() : CanceledError();
  }

  absl::Status CheckState() const {
    if (parts_.replica.Status().core.repair)
      return FailedPrecondition("this member's data is corrupt; retry after it is repaired");
    if (database_ == nullptr || database_ == parts_.backend.database()) return absl::OkStatus();
    return absl::AbortedError("a snapshot has replaced this member's state; try again");
  }

  Step Begin() {
    if (!eraser_.running_.expired()) return PurgeStep{.awaited = "another erasure"};
    eraser_.running_ = weak_from_this();
    database_ = parts_.backend.database();
    state_ = parts_.store.applied_state();
    result_.set_member_id(parts_.replica.id());
    return PurgeStep{.done = true};
  }

  // Only reports what the log purge is waiting for. Run decides when the wait is over.
  Step AwaitReplication() {
    for (const raft::FollowerStatus& follower : parts_.replica.Status().followers) {
      if (follower.match < state_.applied.index)
        return PurgeStep{.awaited = fmt::format("member {:x} to catch up", follower.id)};
    }
    return PurgeStep{.awaited = "a flush, and for all members to catch up"};
  }

  Step AwaitBackup() {
    if (parts_.journal_keeps && parts_.journal_keeps(state_.applied.index))
      return PurgeStep{.awaited = "the next upload of the continuous backup"};
    return PurgeStep{.done = true};
  }

  Step OpenState() {
    ASSIGN_OR_RETURN(pass_, parts_.backend.Purge());
    return PurgeStep{.done = true};
  }

  Step Purge() {
    const auto disk = measure_disk_ ? measure_disk_() : std::nullopt;
    return pass_->Step(disk ? disk->spare() : UINT64_MAX);
  }

  // Collects the state directories and temporary copies for AwaitCopies; later copies are made from
  // the purged state and don't matter. Also reports set-aside directories, which are not erased.
  Step ListFiles() {
    const std::string& member = parts_.backend.data_dir();
    const std::vector<std::string> temporary = {member + "/outgoing", member + "/incoming"};
    std::vector<std::string> folders = {temporary[0], temporary[1], member,
                                        ParentDirectory(member)};
    // After a migration from etcd, kvd's directory is inside etcd's member/, so search that too.
    if (folders.back().ends_with("member/kvd")) folders.push_back(ParentDirectory(folders.back()));
    for (const std::string& folder : folders) {
      ASSIGN_OR_RETURN(const bool exists, FileExists(parts_.backend.env(), folder));
      if (!exists) continue;  // A cleanup job may have removed an empty temporary folder.
      ASSIGN_OR_RETURN(const auto names, ListDirectory(parts_.backend.env(), folder));
      for (const std::string& name : names) {
        const std::string path = fmt::format("{}/{}", folder, name);
        if (std::ranges::count(temporary, folder) > 0) copies_.push_back(path);
        if (folder == member && name.starts_with("state-")) copies_.push_back(path);
        for (const char* set_aside_prefix :
             {"damaged", "etcd", "removed-", "restore", "superseded-"}) {
          if (name.starts_with(set_aside_prefix)) result_.add_set_aside(path);
        }
      }
    }
    return PurgeStep{.done = true};
  }

  Step AwaitCopies() {
    std::erase_if(copies_, [env = parts_.backend.env()](const std::string& path) {
      return !FileExists(env, path).value_or(true);
    });
    // One entry always remains, which is the directory of the current state.
    if (copies_.size() <= 1) return PurgeStep{.done = true};
    return PurgeStep{.awaited = "the snapshot, backup or read that uses " + copies_.front()};
  }

  Eraser& eraser_;
  const Parts& parts_;
  const Call call_;
  Writer<EraseResponse>* const writer_;
  // Copied, because the function has a cache that is not thread-safe.
  const decltype(Options::measure_disk) measure_disk_ = parts_.options.measure_disk;
  std::shared_ptr<const Database> database_;  // Keeps the state open for `pass_`.
  AppliedState state_;
  std::unique_ptr<PurgePass> pass_;
  PurgeStep last_step_;
  std::vector<std::string> copies_;
  EraseResponse result_;
};

Eraser::Eraser(Parts parts)
    : parts_(std::move(parts)), loop_(parts_.runtime.NewSequence("erase")) {}

void Eraser::Erase(const Call& call, const kvd::v1::EraseRequest&, Writer<EraseResponse>* writer) {
  auto erasure = std::make_shared<Erasure>(*this, call, writer);
  Completion<absl::Status> finish(std::bind_front(&Writer<EraseResponse>::Finish, writer),
                                  ToStatus(Error::kStopped));
  erasure->Run().Start([erasure, finish = std::move(finish)](absl::Status status) mutable {
    finish.Answer(std::move(status));
  });
}

}  // namespace kv::api
