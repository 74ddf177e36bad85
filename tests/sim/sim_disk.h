// The disk of one simulated machine. Small files are on a FaultDisk. Databases are in memory and
// lose exactly what was not synced or flushed.
//
// The directory of a SimDatabase holds two ordinary files: IMAGE has the rows of the checkpoint
// from which the database was opened, if there was one; STORE says which of the disk's stores has
// the rows since then. So a database directory is renamed, removed and sent like any other, and a
// power loss can undo its renaming like any other.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/entry.h"
#include "server/kv/state_directory.h"
#include "storage/db/database.h"
#include "tests/sim/scheduler.h"
#include "tests/support/fault_disk.h"

namespace kv::sim {

class SimStore;  // The rows of one database, with their history.

// How the next synced write to a database fails.
enum class SyncFault : uint8_t {
  kNone,
  kLost,     // It reports an error, and nothing was written.
  kUnheard,  // It reports an error, but everything was written.
};

// Damage of a database that its checksums reveal.
enum class Rot : uint8_t {
  kRows,      // Some neighbouring rows cannot be read.
  kUnused,    // Only the scrubber and checkpoints notice it.
  kManifest,  // The next start notices it too.
  kMissing,   // The same, and the check of the files sees it.
};

// I/O errors that change no byte.
struct PassingErrors {
  uint64_t permille = 0;  // The share of the reads that fail in the parts below.
  bool log = true;
  bool state = true;
  bool files = true;
  bool writes = false;  // All writes fail too.
};

class SimDisk {
 public:
  // `scheduler` draws what survives a power loss. `real_rocksdb`: use RocksDB on the FaultDisk.
  SimDisk(Scheduler* scheduler, bool real_rocksdb);
  ~SimDisk();

  rocksdb::Env* env() { return files_->env(); }
  OpenDatabase opener();  // For StorageOptions.

  // End the current process's access to the disk; the next process finds what survived. The old
  // process may still be destroyed afterwards, but changes nothing any more.
  void CutPower();
  void KillProcess();
  // Call when the old process has been destroyed: frees the files that it had open.
  void Forget() { replaced_.clear(); }
  // A copy of the present contents. No process may be running on the disk.
  std::unique_ptr<SimDisk> Copy() const;

  void SetPassingErrors(const PassingErrors& errors);
  const PassingErrors& passing_errors() const { return errors_; }
  void FailStateRead();  // Fails one read right now, as if another thread had made it.
  void SetFull(bool full);
  bool full() const { return full_; }
  void FailNextSync(SyncFault fault) { next_sync_ = fault; }
  void FailFlushes(bool fail) { flushes_fail_ = fail; }
  // Makes one of `one_in` unsynced writes durable, as RocksDB does when a memtable is full.
  void FlushByItself(uint64_t one_in) { flush_one_in_ = one_in; }
  // Gives checkpoints a second file that changes rarely, so that they share files as RocksDB's do.
  void AddLastingFile() { lasting_file_ = true; }

  // Flips a bit in a randomly chosen entry of the log. False: the log is empty.
  bool RotLog();

  // Flips a bit in the value of a live key, unnoticed by the database. False: there is no such key.
  bool RotKey(std::string_view key);

  // Damages the database of the log or of the state.
  void RotDatabase(bool log, Rot rot);
  bool HasRottenDatabase() const;
  // Flips a bit of an ordinary file, cuts it or deletes it.
  void RotFile(const std::string& path);
  std::vector<std::string> Files() const { return files_->image().Files(); }

  // What the durable log holds. Read directly, without the code under test.
  struct Held {
    Position base;
    std::optional<Term> term;  // Of the requested entry. Empty: the log does not hold it.
  };
  std::optional<Held> DurableEntry(Index index) const;
  std::optional<HardState> DurableHardState() const;
  // All configuration entries of the durable log.
  std::vector<std::string> DurableConfigurations() const;

  uint64_t syncs() const { return syncs_; }

 private:
  friend class SimDatabase;
  absl::StatusOr<std::unique_ptr<Database>> Open(const std::string& path,
                                                 const DatabaseOptions& options);
  SimStore* LogStoreHere() const;
  bool FailsRead(bool part) const;

  Scheduler* const scheduler_;
  const bool real_rocksdb_;
  std::unique_ptr<test::FaultDisk> files_;
  std::vector<std::unique_ptr<test::FaultDisk>> replaced_;  // Still used by open files.
  std::map<uint64_t, std::shared_ptr<SimStore>> stores_;
  uint64_t log_store_ = 0;    // The store that was last opened with a write-ahead log.
  uint64_t state_store_ = 0;  // The store that was last opened without one.
  uint64_t life_ = 1;         // Number of the current process; databases of earlier ones fail.
  PassingErrors errors_;
  bool full_ = false;
  bool flushes_fail_ = false;
  bool lasting_file_ = false;
  SyncFault next_sync_ = SyncFault::kNone;
  uint64_t flush_one_in_ = 0;
  uint64_t syncs_ = 0;
};

}  // namespace kv::sim
