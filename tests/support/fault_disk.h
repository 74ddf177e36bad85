// A disk in memory that simulates power losses and failed operations, for the crash tests.
//
// DiskImage is the content of the disk as a value. It knows which bytes of each file and which
// names in each directory are synced, and which are pending. A power loss is a function: from an
// image, a policy and a seed it computes the image that a restarting machine finds. FaultDisk
// provides a rocksdb::Env on top of an image. It records every operation that changes the image,
// and fails operations on request. The recorded operations can be replayed onto an image. So one
// run of a workload is enough to test a power loss after each operation, regardless of the order in
// which RocksDB's threads ran.
//
// FaultDisk is thread-safe. DiskImage is a value type.
#pragma once

#include <rocksdb/env.h>
#include <rocksdb/file_system.h>

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace kv::test {

// The splitmix64 generator: the same numbers with every compiler.
class Dice {
 public:
  explicit Dice(uint64_t seed) : state_(seed) {}
  uint64_t Next();
  uint64_t Below(uint64_t limit) { return limit == 0 ? 0 : Next() % limit; }
  bool Coin() { return (Next() >> 17) % 2 == 0; }

 private:
  uint64_t state_;
};

enum class PowerLoss {
  kDropAll,      // Only synced bytes and names survive.
  kPrefix,       // A prefix of each file's pending bytes and of the pending names survives.
  kTorn,         // As kPrefix, and some 512-byte sectors of the first lost write survive.
  kScatter,      // Any sectors of pending writes survive, and a prefix of each directory's names.
  kEmptyFiles,   // All names survive, but no pending bytes.
  kLostNames,    // All bytes survive, but no pending names.
  kProcessOnly,  // Only the process died: everything is there, and pending data is still pending.
};
inline constexpr PowerLoss kPowerLosses[] = {
    PowerLoss::kDropAll,    PowerLoss::kPrefix,    PowerLoss::kTorn,       PowerLoss::kScatter,
    PowerLoss::kEmptyFiles, PowerLoss::kLostNames, PowerLoss::kProcessOnly};
const char* Name(PowerLoss policy);

using InodeId = uint64_t;
inline constexpr InodeId kRoot = 1;

// An operation that changes the disk.
struct DiskOperation {
  enum class Kind { kCreate, kWrite, kTruncate, kSync, kNames, kSyncDirectory };
  // A name that is added to or removed from a directory. A rename consists of two edits.
  struct Edit {
    InodeId directory = 0;
    std::string name;
    InodeId inode = 0;  // 0: the name is removed.
  };
  Kind kind = Kind::kWrite;
  InodeId inode = 0;       // The file that is created, written, truncated or synced.
  bool directory = false;  // Whether kCreate creates a directory.
  uint64_t offset = 0;     // Of kWrite. The new size for kTruncate.
  std::shared_ptr<const std::string> bytes;
  std::vector<Edit> edits;
  std::string path;  // For error messages.

  std::string ToString() const;
};

class DiskImage {
 public:
  DiskImage();

  void Apply(const DiskOperation& operation);
  DiskImage AfterPowerLoss(PowerLoss policy, uint64_t seed) const;

  struct File {
    std::string bytes;    // The content as reads see it.
    std::string durable;  // The content as of the last sync.
    std::vector<DiskOperation> pending;
    bool forgot = false;  // After a failed sync: the disk will never have all of `bytes`.
  };
  // Returns nothing if the path does not exist.
  std::optional<InodeId> Find(std::string_view path) const;
  bool IsDirectory(InodeId inode) const { return directories_.contains(inode); }
  const File& file(InodeId inode) const { return *files_.at(inode); }
  const std::map<std::string, InodeId>& names(InodeId directory) const {
    return directories_.at(directory).names;
  }
  // The paths of all files, sorted.
  std::vector<std::string> Files() const;
  uint64_t links(InodeId inode) const;
  // Flips one bit, on the disk and in memory.
  void FlipBit(InodeId inode, uint64_t offset, int bit);
  // Simulates a failed sync: the pending bytes never reach the disk, but reads still show them.
  void ForgetPending(InodeId inode);
  InodeId NextInode() const;  // Higher than all existing ones.

 private:
  struct Directory {
    std::map<std::string, InodeId> names;
    std::map<std::string, InodeId> durable;
  };
  File& Mutable(InodeId inode);
  void Collect(InodeId directory, const std::string& path, std::vector<std::string>& found) const;
  static void ApplyEdit(std::map<std::string, InodeId>& names, const DiskOperation::Edit& edit);

  std::map<InodeId, std::shared_ptr<File>> files_;  // Shared between images until one changes.
  std::map<InodeId, Directory> directories_;
  std::vector<DiskOperation> pending_names_;
};

class FaultDisk {
 public:
  // Without a trace the disk uses no memory for it, and FailAt still counts operations.
  enum class Trace { kAll, kNone };
  explicit FaultDisk(DiskImage image = DiskImage(), Trace trace = Trace::kAll);
  ~FaultDisk();

  rocksdb::Env* env() { return env_.get(); }

  DiskImage image() const;
  size_t operations() const;  // Number of operations so far, as in the trace.
  std::vector<DiskOperation> trace() const;

  enum class Fault {
    kIoError,  // The operation fails and changes nothing. A failed sync loses the pending bytes,
               // although reads still show them and later syncs succeed.
    kNoSpace,
    kCut,  // The power is cut: this operation and all later ones fail.
  };
  enum class Repeat { kOnce, kEver };
  // Makes the operation with this number fail; the first one is 0. Reads fail only after kCut.
  void FailAt(size_t ordinal, Fault fault, Repeat repeat);
  bool failed() const;  // Whether a fault has occurred.
  void Heal();          // Ends the faults. The content of the disk stays.
  // A read of a file fails with EIO whenever `fails` returns true. No byte changes.
  void FailReads(std::function<bool()> fails);

 private:
  class System;
  std::shared_ptr<System> system_;
  std::unique_ptr<rocksdb::Env> env_;
};

// Waits for the flushes and file deletions that RocksDB has scheduled in this process. Opening a
// database schedules a deletion. A test that counts or predicts disk operations must wait for it.
void AwaitFlushesAndDeletions();

}  // namespace kv::test
