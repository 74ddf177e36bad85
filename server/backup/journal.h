// The entries that this member has applied, with their results, until the archive has them.
//
// The Raft log cannot do this, because it must not wait for a store that is away. The
// newest entries are in memory, the others in files that are never synced. If the files reach their
// limit or the disk is too slow, the journal drops entries. So it never delays the apply loop.
// Thread-safe.
#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <span>
#include <string>

#include "base/mutex.h"
#include "server/backup/options.h"

namespace kv::backup {

class Journal {
 public:
  explicit Journal(const Parts& parts);

  void Append(const AppliedState& before,
              std::span<const AppliedEntry> entries);  // On the apply loop.

  struct Entries {
    Segment segment;
    uint64_t digest_before = 0;
    uint64_t digest = 0;  // After the last entry.
    std::string bytes = {};
  };
  // One segment with the oldest entries after `index`, if there are any. They may begin with a gap.
  // Blocks. Only one thread may call this and DropThrough.
  std::optional<Entries> ReadAfter(Index index);
  void DropThrough(Index index);

 private:
  struct Chunk {
    Entries range;                       // Without its bytes.
    std::shared_ptr<std::string> bytes;  // Constant once it is closed. Null: they are in the file.
    bool open = true;
    size_t file_bytes = 0;
    uint32_t crc32c = 0;  // Of the file.

    Index last() const { return range.segment.to.index; }
  };

  void Close() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Drop(Index through) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  Chunk* FindAfter(Index index) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void WriteFile(Index last);  // On the loop.
  std::string PathOf(Index last) const;

  const Parts& parts_;

  Mutex mutex_;
  std::deque<Chunk> chunks_ ABSL_GUARDED_BY(mutex_);      // Only the last one may be open.
  uint64_t unwritten_bytes_ ABSL_GUARDED_BY(mutex_) = 0;  // Of closed chunks.
  uint64_t file_bytes_ ABSL_GUARDED_BY(mutex_) = 0;
  const std::unique_ptr<Loop> loop_;  // Writes and deletes the files.
};

}  // namespace kv::backup
