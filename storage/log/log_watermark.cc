#include "storage/log/log_watermark.h"

#include <rocksdb/env.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/coverage.h"
#include "base/status.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr std::string_view kWatermarkKind = "kvd floor";
constexpr size_t kSlotBytes = 4096;
constexpr size_t kRecordBytes = 16 + 3 * 4 + 8 * 8 + 4;  // Record framing plus 8 uint64 fields.
constexpr uint32_t kWatermarkFormat = 2;

// The file holds two copies of the watermark, called slots. The one with the higher sequence number
// is current.
struct Slot {
  uint64_t sequence = 0;
  LogWatermark::Owner owner;
  LogWatermark::Mark mark;
};

absl::StatusOr<Slot> DecodeSlot(std::string_view bytes, std::string_view origin) {
  ASSIGN_OR_RETURN(const Record record,
                   DecodeRecord(bytes.substr(0, kRecordBytes), kWatermarkKind, origin));
  ByteReader reader(record.body);
  Slot slot;
  slot.sequence = reader.U64();
  slot.owner.cluster_id = reader.U64();
  slot.owner.member_id = reader.U64();
  slot.mark.term = reader.U64();
  slot.mark.vote = reader.U64();
  slot.mark.commit = reader.U64();
  slot.mark.last.index = reader.U64();
  slot.mark.last.term = reader.U64();
  // In format 1 (kvd 0.1.0), the commit index could include entries that were later overwritten.
  if (record.format == 1) slot.mark.commit = 0;
  return slot;
}

absl::StatusOr<Slot> ReadNewestSlot(rocksdb::Env* env, const std::string& path) {
  ASSIGN_OR_RETURN(const std::optional<std::string> bytes, ReadFile(env, path));
  if (!bytes || bytes->size() != 2 * kSlotBytes) {
    return DataLoss("{} is corrupt: size mismatch: got {} bytes, expected {}", path,
                    bytes ? bytes->size() : 0, 2 * kSlotBytes);
  }
  std::optional<Slot> newest;
  for (size_t i = 0; i < 2; ++i) {
    const absl::StatusOr<Slot> slot =
        DecodeSlot(std::string_view(*bytes).substr(i * kSlotBytes, kSlotBytes), path);
    if (slot.ok()) {
      if (!newest || slot->sequence > newest->sequence) newest = *slot;
    } else if (slot.status().code() == absl::StatusCode::kFailedPrecondition) {
      return slot.status();
    }  // Ignore other errors: they may come from a torn write, which leaves the other slot valid.
  }
  if (!newest) return DataLoss("{} is corrupt: checksum mismatch in both slots", path);
  return *newest;
}

}  // namespace

absl::StatusOr<LogWatermark::Owner> LogWatermark::ReadOwner(rocksdb::Env* env,
                                                            const std::string& path) {
  ASSIGN_OR_RETURN(const Slot newest, ReadNewestSlot(env, path));
  return newest.owner;
}

LogWatermark::LogWatermark(rocksdb::Env* env, std::string path, Owner owner)
    : env_(env), path_(std::move(path)), owner_(owner) {}
LogWatermark::~LogWatermark() = default;

absl::StatusOr<std::unique_ptr<LogWatermark>> LogWatermark::Open(rocksdb::Env* env,
                                                                 const std::string& path,
                                                                 Owner owner,
                                                                 const LogStore::Contents& contents,
                                                                 bool read_only) {
  std::unique_ptr<LogWatermark> watermark(new LogWatermark(env, path, owner));
  ASSIGN_OR_RETURN(const bool exists, FileExists(env, path));
  if (exists) {
    // If the last process died in Write, the newest slot may be visible but not durable. Sync it,
    // so that a power loss cannot undo it after it was used.
    if (!read_only) RETURN_IF_ERROR(SyncFile(env, path));
    RETURN_IF_ERROR(watermark->Read());
    RETURN_IF_ERROR(watermark->Check(contents));
  } else if (contents.empty() && !read_only) {
    RETURN_IF_ERROR(watermark->Create());
  } else {
    return DataLoss(
        "{} is missing, but the Raft log in the same directory ends at index {} (term {})", path,
        contents.last().index, contents.last().term);
  }
  if (read_only) return watermark;
  RETURN_IF_ERROR(FromRocks(env->NewRandomRWFile(path, &watermark->file_, rocksdb::EnvOptions()),
                            fmt::format("cannot open {}", path)));
  return watermark;
}

absl::Status LogWatermark::Raise(Index commit, const LogStore& log) {
  const Mark next{.term = log.hard_state().term,
                  .vote = log.hard_state().vote,
                  .commit = std::max(mark_.commit, std::min(commit, log.last().index)),
                  .last = log.last()};
  if (next == mark_) return absl::OkStatus();
  return Write(next);
}

absl::Status LogWatermark::LowerFor(std::span<const LogUpdate> updates) {
  Mark next = mark_;
  const auto lower_to = [&next](Index index) {
    next.commit = std::min(next.commit, index);
    next.last = {.index = index, .term = 0};
  };
  for (const LogUpdate& update : updates) {
    if (update.reset) {
      const bool replaces_last =
          update.reset->index == next.last.index && update.reset->term != next.last.term;
      if (update.reset->index < next.last.index || replaces_last) lower_to(update.reset->index);
    }
    if (!update.entries.empty() && update.entries.front()->index <= next.last.index) {
      lower_to(update.entries.front()->index - 1);
    }
  }
  if (next == mark_) return absl::OkStatus();
  COVER("storage.floor_lowered");
  return Write(next);
}

absl::Status LogWatermark::Read() {
  ASSIGN_OR_RETURN(const Slot newest, ReadNewestSlot(env_, path_));
  if (newest.owner != owner_) {
    return FailedPrecondition(
        "{} belongs to member {:016x} of cluster {:016x}, but this is member {:016x} of cluster "
        "{:016x}; use a separate data directory for each member",
        path_, newest.owner.member_id, newest.owner.cluster_id, owner_.member_id,
        owner_.cluster_id);
  }
  sequence_ = newest.sequence;
  mark_ = newest.mark;
  return absl::OkStatus();
}

absl::Status LogWatermark::Create() {
  // Fill both slots. As in Write, sequence number n goes to slot n % 2.
  sequence_ = 2;
  return WriteFileAtomically(env_, path_, EncodeSlot(mark_, 2) + EncodeSlot(mark_, 1));
}

absl::Status LogWatermark::Check(const LogStore::Contents& contents) const {
  const Position last = contents.last();
  if (last.index < mark_.commit || last.index < mark_.last.index) {
    return DataLoss(
        "the Raft log is corrupt: it ends at index {} (term {}), but {} records that it reached "
        "index {} (term {}) and that index {} was committed",
        last.index, last.term, path_, mark_.last.index, mark_.last.term, mark_.commit);
  }
  if (contents.hard_state.term < mark_.term) {
    return DataLoss(
        "the Raft log is corrupt: its hard state has term {}, but {} records that it reached term "
        "{}",
        contents.hard_state.term, path_, mark_.term);
  }
  if (contents.hard_state.term == mark_.term && mark_.vote != 0 &&
      contents.hard_state.vote != mark_.vote) {
    return DataLoss(
        "the Raft log is corrupt: its hard state has a vote for member {:016x} in term {}, but {} "
        "records a vote for member {:016x}",
        contents.hard_state.vote, mark_.term, path_, mark_.vote);
  }
  // Skip this check if the watermark's last term is unknown (0), or if the log has dropped that
  // entry.
  const bool comparable = mark_.last.term != 0 && mark_.last.index >= contents.base.index;
  if (comparable && !contents.Holds(mark_.last)) {
    return DataLoss(
        "the Raft log is corrupt: it covers index {} (term {}) to index {} (term {}), but not "
        "index {} of term {}, which {} records as written",
        contents.base.index, contents.base.term, last.index, last.term, mark_.last.index,
        mark_.last.term, path_);
  }
  return absl::OkStatus();
}

absl::Status LogWatermark::Write(const Mark& mark) {
  if (file_ == nullptr) return absl::OkStatus();  // Opened read-only.
  const uint64_t sequence = sequence_ + 1;
  const std::string slot = EncodeSlot(mark, sequence);
  const std::string what = fmt::format("cannot write {}", path_);
  // Alternate between the two slots, so that a torn write corrupts only the older one.
  RETURN_IF_ERROR(FromRocks(file_->Write((sequence % 2) * kSlotBytes, slot), what));
  RETURN_IF_ERROR(FromRocks(file_->Fsync(), what));
  sequence_ = sequence;
  mark_ = mark;
  return absl::OkStatus();
}

std::string LogWatermark::EncodeSlot(const Mark& mark, uint64_t sequence) const {
  Record record{.kind = std::string(kWatermarkKind), .format = kWatermarkFormat};
  for (const uint64_t field : {sequence, owner_.cluster_id, owner_.member_id, mark.term, mark.vote,
                               mark.commit, mark.last.index, mark.last.term}) {
    PutU64(record.body, field);
  }
  std::string bytes = EncodeRecord(record);
  KV_CHECK(bytes.size() == kRecordBytes);
  bytes.resize(kSlotBytes, '\0');
  return bytes;
}

}  // namespace kv
