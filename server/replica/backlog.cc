#include "server/replica/backlog.h"

#include <rocksdb/env.h>

#include <algorithm>

#include "base/status.h"
#include "storage/disk/disk_space.h"

namespace kv {
namespace {

constexpr uint64_t kSeekPointSpacing = uint64_t{64} << 10;

void PutEntry(std::string& bytes, const Entry& entry) {
  PutU64(bytes, entry.term);
  PutU8(bytes, static_cast<uint8_t>(entry.kind));
  PutU32(bytes, entry.checksum);
  PutBytes(bytes, entry.data);
}

}  // namespace

absl::Status Backlog::Append(const raft::BacklogEntries& kept) {
  if (!file_) {
    RETURN_IF_ERROR(CreateDirectories(env_, ParentDirectory(path_)));
    ASSIGN_OR_RETURN(file_, OutputFile::Create(env_, path_));
    last_ = kept.after;
  } else if (kept.after != last_) {
    return InternalError("{} ends at entry {}, cannot append after {}", path_, last_.index,
                         kept.after.index);
  }
  // Leave most of the free space to the log and the state.
  if (const uint64_t free = FreeDiskBytes(env_, path_); bytes_ > free / 4) {
    return ResourceExhausted("{} uses {} bytes, more than 25% of the {} bytes free on its disk",
                             path_, bytes_, free);
  }
  std::string bytes;
  for (const EntryPtr& entry : kept.entries) {
    const uint64_t offset = bytes_ + bytes.size();
    if (seek_points_.empty() || offset >= seek_points_.back().offset + kSeekPointSpacing) {
      seek_points_.push_back({.before = last_, .offset = offset});
    }
    PutEntry(bytes, *entry);
    last_ = entry->position();
  }
  bytes_ += bytes.size();
  return file_->Append(bytes);
}

absl::StatusOr<Backlog::Part> Backlog::Read(Index after, uint64_t bytes_max) const {
  const auto from = std::upper_bound(
      seek_points_.begin(), seek_points_.end(), after,
      [](Index index, const SeekPoint& point) { return index < point.before.index; });
  if (from == seek_points_.begin() || after > last_.index) {
    return NotFound("{} does not contain entry {}", path_, after);
  }
  const SeekPoint& begin = *std::prev(from);
  // End the read at a seek point or at the end of the file, so that no entry is cut in half.
  const auto until = std::ranges::lower_bound(from, seek_points_.end(),
                                              begin.offset + kSeekPointSpacing + bytes_max, {},
                                              &SeekPoint::offset);
  const uint64_t size = (until == seek_points_.end() ? bytes_ : until->offset) - begin.offset;

  const std::string what = fmt::format("cannot read {}", path_);
  std::unique_ptr<rocksdb::RandomAccessFile> file;
  RETURN_IF_ERROR(FromRocks(env_->NewRandomAccessFile(path_, &file, rocksdb::EnvOptions()), what));
  std::string buffer(size, '\0');
  rocksdb::Slice read;
  RETURN_IF_ERROR(FromRocks(file->Read(begin.offset, size, &read, buffer.data()), what));

  Part part{.prev = begin.before, .entries = {}};
  uint64_t taken = 0;
  ByteReader reader(read.ToStringView());
  // Every `break` in this loop means that the file is corrupt.
  for (Index index = begin.before.index + 1;; ++index) {
    if (reader.AtEnd() && read.size() == size) return part;
    const Term term = reader.U64();
    const auto kind = static_cast<EntryKind>(reader.U8());
    const uint32_t checksum = reader.U32();
    const std::string_view data = reader.Bytes();
    if (!reader.ok()) break;
    // Verify the checksum of entry `after` too, because its term is returned in Part::prev. A
    // corrupt term would make the follower conclude that the logs have diverged.
    if (index == after && MakeEntry(index, term, kind, std::string(data))->checksum != checksum)
      break;
    if (index <= after) {
      part.prev = {.index = index, .term = term};
      continue;
    }
    taken += data.size() + sizeof(Entry);
    if (bytes_max == 0 || (!part.entries.empty() && taken > bytes_max)) return part;
    EntryPtr entry = MakeEntry(index, term, kind, std::string(data));
    if (entry->checksum != checksum) break;
    part.entries.push_back(std::move(entry));
  }
  return DataLoss("{} is corrupt after entry {}", path_, after);
}

void Backlog::Clear() {
  if (!file_) return;
  file_.reset();
  seek_points_.clear();
  bytes_ = 0;
  // If this fails, the next start deletes the file.
  env_->DeleteFile(path_).PermitUncheckedError();
}

}  // namespace kv
