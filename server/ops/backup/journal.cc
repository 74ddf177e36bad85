#include "server/ops/backup/journal.h"

#include <rocksdb/env.h>

#include <algorithm>

#include "base/coverage.h"
#include "storage/disk/files.h"

namespace kv::backup {
namespace {

constexpr uint64_t kUnwrittenBytesMax = uint64_t{32} << 20;
// The journal's files may use 1/4 of the spare disk space.
constexpr uint64_t kShareOfSpareBytes = 4;

// Removes the entries up to and including `index`.
void SkipThrough(Index index, Journal::Entries& entries) {
  std::string_view rest = entries.bytes;
  while (entries.segment.from.index < index) {
    const LoggedEntry skipped = *TakeEntry(rest);
    entries.segment.from = skipped.at;
    entries.digest_before = skipped.digest;
  }
  entries.bytes.erase(0, entries.bytes.size() - rest.size());
}

}  // namespace

Journal::Journal(const Parts& parts) : parts_(parts), loop_(parts.runtime.NewSequence("journal")) {}

std::string Journal::PathOf(Index last) const {
  return fmt::format("{}/journal-{}", parts_.directory, last);
}

void Journal::Append(const AppliedState& before, std::span<const AppliedEntry> entries) {
  Point at{before.applied.index, before.revision};
  uint64_t digest = before.digest;
  const MutexLock lock(mutex_);
  const bool follows_snapshot = !chunks_.empty() && chunks_.back().last() != at.index;
  if (follows_snapshot) CloseLastChunk();
  for (const AppliedEntry& applied : entries) {
    const Entry& entry = *applied.entry;
    at.time = parts_.TimeOrNow(applied.time_ms);
    if (!chunks_.empty() && at.time < chunks_.back().range.segment.to.time) {
      COVER("backup.clock_goes_back");
      CloseLastChunk();
    }
    if (chunks_.empty() || !chunks_.back().open) {
      chunks_.push_back({.range = {.segment = {.from = at, .to = at}, .digest_before = digest},
                         .bytes = std::make_shared<std::string>()});
    }
    Chunk& chunk = chunks_.back();
    at = {entry.index, applied.revision, at.time};
    digest = applied.digest;
    chunk.range.segment.to = at;
    chunk.range.digest = digest;
    AppendEntry({at, digest, entry.term, entry.kind, entry.data}, *chunk.bytes);
    if (chunk.bytes->size() >= parts_.options.segment_bytes) CloseLastChunk();
  }
}

void Journal::CloseLastChunk() {
  Chunk& chunk = chunks_.back();
  if (!chunk.open) return;
  // If the disk can't keep up, drop all older chunks to bound the memory use.
  if (unwritten_bytes_ > kUnwrittenBytesMax) Drop(chunk.range.segment.from.index);
  chunk.open = false;
  unwritten_bytes_ += chunk.bytes->size();
  loop_->Post([this, last = chunk.last()] { WriteFile(last); });
}

Journal::Chunk* Journal::FindAfter(Index index) {
  const auto chunk = std::ranges::upper_bound(chunks_, index, {}, &Chunk::last);
  return chunk == chunks_.end() ? nullptr : &*chunk;
}

// Moves the chunk that ends at index `last` from memory to a file. If the disk has no room, the
// chunk stays in memory and counts towards kUnwrittenBytesMax.
void Journal::WriteFile(Index last) {
  const uint64_t spare = parts_.options.spare_bytes();
  std::shared_ptr<const std::string> bytes;
  {
    const MutexLock lock(mutex_);
    const Chunk* chunk = FindAfter(last - 1);
    if (chunk == nullptr || chunk->last() != last) return;
    bytes = chunk->bytes;
    const uint64_t limit =
        std::min(parts_.options.journal_bytes_max, (spare + file_bytes_) / kShareOfSpareBytes);
    // At the limit, drop all older chunks: dropping one leaves a gap that makes the rest useless.
    if (file_bytes_ > 0 && file_bytes_ + bytes->size() > limit) {
      COVER("backup.journal_overflows");
      Drop(last - 1);
    }
    if (bytes->size() > limit) return;
  }
  if (!CreateDirectories(parts_.env, parts_.directory).ok()) return;
  if (!rocksdb::WriteStringToFile(parts_.env, *bytes, PathOf(last)).ok()) return;
  const uint32_t crc32c = Crc32c(*bytes);
  const MutexLock lock(mutex_);
  Chunk* chunk = FindAfter(last - 1);
  if (chunk == nullptr || chunk->last() != last) return;
  chunk->bytes = nullptr;
  chunk->file_bytes = bytes->size();
  chunk->crc32c = crc32c;
  unwritten_bytes_ -= bytes->size();
  file_bytes_ += bytes->size();
}

void Journal::DropThrough(Index index) {
  const MutexLock lock(mutex_);
  Drop(index);
}

bool Journal::Keeps(Index index) {
  const MutexLock lock(mutex_);
  if (chunks_.empty()) return false;
  if (chunks_.back().range.segment.from.index < index) CloseLastChunk();
  return chunks_.front().range.segment.from.index < index;
}

void Journal::Drop(Index through) {
  for (; !chunks_.empty() && chunks_.front().last() <= through; chunks_.pop_front()) {
    const Chunk& chunk = chunks_.front();
    if (chunk.open) continue;
    if (chunk.bytes) unwritten_bytes_ -= chunk.bytes->size();
    file_bytes_ -= chunk.file_bytes;
    loop_->Post([this, last = chunk.last()] { parts_.env->DeleteFile(PathOf(last)); });
  }
}

std::optional<Journal::Entries> Journal::ReadAfter(Index index) {
  Chunk chunk;
  {
    const MutexLock lock(mutex_);
    const Chunk* found = FindAfter(index);
    if (found == nullptr) return std::nullopt;
    if (found->open) CloseLastChunk();
    chunk = *found;
  }
  Entries entries = chunk.range;
  if (chunk.bytes) {
    entries.bytes = *chunk.bytes;
  } else {
    entries.bytes = InputFile(parts_.env, PathOf(chunk.last())).Take(chunk.file_bytes).value_or("");
    if (entries.bytes.size() != chunk.file_bytes || Crc32c(entries.bytes) != chunk.crc32c) {
      // The file is corrupt, so skip this chunk, which leaves a gap.
      DropThrough(chunk.last());
      return ReadAfter(index);
    }
  }
  SkipThrough(index, entries);
  return entries;
}

}  // namespace kv::backup
