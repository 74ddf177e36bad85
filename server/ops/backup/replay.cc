#include "server/ops/backup/replay.h"

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "proto/internal/command.pb.h"
#include "storage/disk/disk_error.h"

namespace kv::backup {
namespace {

// The buffers are small, because a verification shares the memory limit of a running member.
constexpr size_t kReplayBufferBytes = size_t{16} << 20;
constexpr size_t kReplayBatchEntries = 1024;

// Fails if `entry` raises the cluster version above `newest`, the highest supported version,
// because applying such an entry would terminate the process.
absl::Status CheckRaise(const LoggedEntry& entry, uint32_t newest) {
  if (entry.kind != EntryKind::kCommand) return absl::OkStatus();
  const std::optional<CommandView> command = ReadCommand(entry.data);
  if (!command || command->kind != kvd::internal::CLUSTER_VERSION) return absl::OkStatus();
  const auto raise = BodyOf<kvd::internal::ClusterVersion>(*command);
  if (!raise.ok() || raise->version() <= newest) return absl::OkStatus();
  return CheckCanApply(fmt::format("after revision {}, the backup", entry.at.revision),
                       raise->version(), newest);
}

}  // namespace

// Passes the events of each applied revision to `visit`, with the time of their log entry.
struct Replay::Changes final : ApplyListener {
  bool WantsEvents() const override { return true; }
  void OnApplied(AppliedRevisions applied) override {
    for (const RevisionEvents& events : applied.events) {
      const auto point = std::ranges::lower_bound(points, events.revision, {}, &Point::revision);
      // Skip a revision that is not in `points`. ApplySegment then reports a digest mismatch.
      if (status.ok() && point != points.end()) status = visit(events, point->time);
    }
  }

  OnChanges visit;
  std::vector<Point> points;  // One point for each entry of the current batch.
  absl::Status status;
};

absl::StatusOr<std::unique_ptr<Replay>> Replay::Run(Planner& planner,
                                                    const ReplayOptions& options) {
  while (true) {
    absl::StatusOr<Plan> plan = planner.Choose(options.target);
    const size_t known_corrupt = planner.corruption().size();
    if (options.verify && known_corrupt > 0) {
      return WithTagsOf(planner.first_corruption(),
                        absl::DataLossError(plan.ok() ? planner.corruption().front() +
                                                            "; a restore would try other objects"
                                                      : std::string(Message(plan.status()))));
    }
    RETURN_IF_ERROR(plan.status());
    options.on_plan(*plan);
    std::unique_ptr<Replay> replay(new Replay(planner, options, *std::move(plan)));
    absl::Status made = replay->Make();
    if (made.ok()) return replay;
    // Don't treat an unknown key as corruption, because the key may have been rotated.
    if (options.verify && NeedsOtherKey(made)) return made;
    // Retry only if this attempt found another corrupt object, which the next plan will avoid.
    if (planner.corruption().size() == known_corrupt) return made;
  }
}

Replay::~Replay() {
  machine_.reset();
  RemoveDirectory(options_.env, options_.directory).IgnoreError();
}

absl::Status Replay::Make() {
  RETURN_IF_ERROR(RemoveDirectory(options_.env, options_.directory));
  // Avoid passes each status through. If it reports corruption, later plans avoid that object.
  RETURN_IF_ERROR(planner_.Avoid(plan_.base.Name(), OpenBase()));
  for (const Segment& segment : plan_.segments) {
    RETURN_IF_ERROR(planner_.Avoid(segment.Name(), ApplySegment(segment)));
  }
  if (machine_->store().applied_state().revision != plan_.end.revision) {
    return DataLoss(
        "a forged object name under {} claims revision {}; run \"kvctl backup list\" with the key "
        "to find it",
        planner_.repository().UrlOf(""), plan_.end.revision);
  }
  return options_.verify ? ReadValues() : absl::OkStatus();
}

absl::Status Replay::Continue(const std::vector<Segment>& segments, OnChanges visit) {
  changes_ = std::make_shared<Changes>();
  changes_->visit = std::move(visit);
  machine_->store().SetApplyListener(changes_);
  for (const Segment& segment : segments) {
    if (segment.to.index <= machine_->applied().index) continue;
    plan_.end = segments.back().to;
    RETURN_IF_ERROR(planner_.Avoid(segment.Name(), ApplySegment(segment)));
  }
  return absl::OkStatus();
}

absl::Status Replay::Download(const std::string& path) {
  RETURN_IF_ERROR(CreateDirectories(options_.env, path));
  const SnapshotManifest& snapshot = plan_.manifest.snapshot;
  const uint64_t total = snapshot.TotalBytes();
  uint64_t done = 0;
  for (size_t i = 0; i < snapshot.files.size(); ++i) {
    const ManifestEntry& expected = snapshot.files[i];
    const std::string object = kFilesFolder + plan_.manifest.objects[i];
    ASSIGN_OR_RETURN(OutputFile file, OutputFile::Create(options_.env, path + "/" + expected.name));
    uint32_t crc32c = 0;
    const auto append = [&](std::string_view piece) {
      crc32c = Crc32c(piece, crc32c);
      RETURN_IF_ERROR(file.Append(piece));
      done += piece.size();
      return options_.progress("downloading the base", done, total);
    };
    RETURN_IF_ERROR(planner_.repository().Get(object, append));
    if (crc32c != expected.crc32c) {
      return CorruptObject(planner_.repository().UrlOf(object),
                           "does not match the checksum in its base's manifest");
    }
    RETURN_IF_ERROR(file.Finish());
  }
  return absl::OkStatus();
}

absl::Status Replay::OpenBase() {
  const Snapshot snapshot{.path = options_.directory + "/base",
                          .manifest = plan_.manifest.snapshot};
  RETURN_IF_ERROR(Download(snapshot.path));
  KvStateMachineOptions machine;
  machine.env = options_.env;
  machine.data_dir = options_.directory;
  machine.max_cluster_version = options_.max_cluster_version;
  machine.memtable_bytes = kReplayBufferBytes;
  machine.block_cache_bytes = kReplayBufferBytes;
  machine.record_cache_bytes = kReplayBufferBytes;
  machine.work = [this](absl::AnyInvocable<void()&&> task) { work_.push_back(std::move(task)); };
  machine.on_background_error = RequireDisk;
  machine.open_database = options_.open_database;
  ASSIGN_OR_RETURN(machine_, KvStateMachine::OpenSnapshot(std::move(machine), snapshot));
  if (machine_->applied().index != plan_.base.at.index) {
    return CorruptObject(planner_.repository().UrlOf(plan_.base.Name()),
                         "does not contain the state that its name indicates");
  }
  return CompareHash(plan_.manifest.hash, plan_.base.Name());
}

absl::Status Replay::ApplySegment(const Segment& segment) {
  ASSIGN_OR_RETURN(const std::string bytes, planner_.repository().ReadSegment(segment));
  const auto mismatch = [&](Index index) {
    return CorruptObject(
        planner_.repository().UrlOf(segment.Name()),
        fmt::format("does not follow from the preceding state: the digest differs at log entry {}",
                    index));
  };
  const Index first = plan_.base.at.index;
  const Index last = std::min(segment.to.index, plan_.end.index);
  Position at = machine_->applied();
  std::vector<Committed> batch;
  for (std::string_view rest = bytes; at.index < last;) {
    const LoggedEntry entry = *TakeEntry(rest);
    if (entry.at.index <= at.index) continue;
    if (entry.term < at.term) return mismatch(entry.at.index);
    RETURN_IF_ERROR(CheckRaise(entry, options_.max_cluster_version));
    at = {entry.at.index, entry.term};
    batch.push_back({MakeEntry(at.index, at.term, entry.kind, std::string(entry.data))});
    if (changes_ != nullptr) changes_->points.push_back(entry.at);
    // End the batch when it is full, at the last entry, or at the entry whose state hash was
    // recorded.
    const bool has_hash = at.index == plan_.hash.index;
    if (batch.size() < kReplayBatchEntries && at.index < last && !has_hash) continue;
    for (std::span<const Committed> run = batch; !run.empty();) {
      run = run.subspan(machine_->Apply(run).size());
    }
    batch.clear();
    if (changes_ != nullptr) {
      changes_->points.clear();
      RETURN_IF_ERROR(changes_->status);
    }
    if (machine_->store().applied_state().digest != entry.digest) return mismatch(at.index);
    if (has_hash) RETURN_IF_ERROR(CompareHash(plan_.hash.value, segment.Name()));
    while (!work_.empty()) {
      std::move(work_.front())();
      work_.pop_front();
    }
    RETURN_IF_ERROR(
        options_.progress("replaying the changes", at.index - first, plan_.end.index - first));
  }
  return absl::OkStatus();
}

absl::Status Replay::CompareHash(uint32_t recorded, const std::string& object) {
  if (!options_.verify) return absl::OkStatus();
  const View view = machine_->store().Latest();
  ASSIGN_OR_RETURN(const uint32_t hash, view.HashState());
  hashed_revision_ = view.revision();
  if (hash == recorded) return absl::OkStatus();
  return CorruptObject(planner_.repository().UrlOf(object),
                       fmt::format("produces different keys, leases or users than the cluster had "
                                   "at revision {}: their hash is {:08x} instead of {:08x}",
                                   view.revision(), hash, recorded));
}

// Reads every value to verify its checksum. HashState isn't enough, because for large values it
// hashes only the stored checksum.
absl::Status Replay::ReadValues() {
  constexpr uint64_t kKeysPerReport = 1024;
  const View view = machine_->store().Latest();
  const auto keys = static_cast<uint64_t>(view.applied_state().keys);
  KeyIterator iterator = view.NewIterator(KeyRange::Everything(), Direction::kAscending);
  for (uint64_t done = 0; iterator.Next() && iterator.ReadValue(); ++done) {
    if (done % kKeysPerReport != 0) continue;
    RETURN_IF_ERROR(options_.progress("reading the values", done, keys));
  }
  return iterator.status();
}

absl::Status Replay::RecordVerification(absl::Time now) const {
  const Verification verification{.serial = plan_.base.serial,
                                  .base = plan_.base.at.index,
                                  .through = plan_.end.index,
                                  .time = now};
  return planner_.repository().Put(verification.Name(), std::string());
}

}  // namespace kv::backup
