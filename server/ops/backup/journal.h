// Buffers applied log entries, with their revisions and digests, until they are uploaded.
//
// The Raft log cannot serve this purpose, because log compaction must not wait for an unreachable
// object store. The newest entries stay in memory, and older ones spill to unsynced files. To never
// delay the apply loop, the journal drops entries if the files reach their size limit or the disk
// is too slow. Thread-safe.
#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <span>
#include <string>

#include "base/mutex.h"
#include "server/ops/backup/options.h"

namespace kv::backup {

class Journal {
 public:
  explicit Journal(const Parts& parts);

  // Adds `entries`, which were applied to the state `before`. Called on the apply loop.
  void Append(const AppliedState& before, std::span<const AppliedEntry> entries);

  struct Entries {
    Segment segment;
    uint64_t digest_before = 0;
    uint64_t digest = 0;  // The digest of the state after the last entry.
    std::string bytes = {};
  };
  // Returns one segment with the oldest entries after `index`, if any. A gap may precede them.
  // Blocks. Only one thread may call this function and DropThrough.
  std::optional<Entries> ReadAfter(Index index);
  void DropThrough(Index index);
  // Whether the journal still holds an entry at or below `index`. Also closes the open chunk if it
  // has such an entry, so that later entries don't prevent that chunk from being dropped.
  bool Keeps(Index index);

 private:
  struct Chunk {
    Entries range;                       // Describes the entries. `range.bytes` stays empty.
    std::shared_ptr<std::string> bytes;  // Constant once the chunk closes; null once it is on disk.
    bool open = true;
    size_t file_bytes = 0;
    uint32_t crc32c = 0;  // The checksum of the chunk's file.

    Index last() const { return range.segment.to.index; }
  };

  void CloseLastChunk() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Drop(Index through) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  Chunk* FindAfter(Index index) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void WriteFile(Index last);  // Runs on the loop.
  std::string PathOf(Index last) const;

  const Parts& parts_;

  Mutex mutex_;
  std::deque<Chunk> chunks_ ABSL_GUARDED_BY(mutex_);      // Only the last chunk may be open.
  uint64_t unwritten_bytes_ ABSL_GUARDED_BY(mutex_) = 0;  // The size of closed chunks in memory.
  uint64_t file_bytes_ ABSL_GUARDED_BY(mutex_) = 0;
  const std::unique_ptr<Loop> loop_;  // Writes and deletes the files.
};

}  // namespace kv::backup
