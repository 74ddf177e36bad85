// StateDirectory manages the directories that hold the state machine's database.
//
//     STATE           the name of the current state directory, and its cluster version
//     state-000007/   the database
//     placeholder/    an empty database, while the current one cannot be opened
//
// Only the directory named in STATE is valid; any others are left over from a crash and are removed
// at the next start. STATE is replaced atomically by rename, and the version written to it is never
// lower than the database's version or kMinClusterVersion. Not thread-safe.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "storage/db/database.h"
#include "storage/snapshot/snapshot.h"

namespace rocksdb {
class Env;
}

namespace kv {

using OpenDatabase = std::function<absl::StatusOr<std::unique_ptr<Database>>(
    const std::string& path, const DatabaseOptions& options)>;

class StateDirectory {
 public:
  // `open` opens the databases. If it is empty, they are RocksDB databases under `env`.
  StateDirectory(rocksdb::Env* env, std::string data_dir, DatabaseOptions options,
                 OpenDatabase open);

  // Returns the cluster version in `data_dir`'s STATE file, or nullopt if the file doesn't exist.
  // Opens no database and changes nothing. Fails if STATE is unreadable or malformed.
  static absl::StatusOr<std::optional<uint32_t>> ReadClusterVersion(rocksdb::Env* env,
                                                                    const std::string& data_dir);
  // Durably raises the version in the STATE file to at least `cluster_version`. Call it before
  // writing that version to the database.
  absl::Status RaiseClusterVersion(uint32_t cluster_version);

  // Opens the current state and removes other state directories.
  absl::StatusOr<std::shared_ptr<Database>> Open();

  // Creates an empty database for a new state. Removes remains of an earlier attempt.
  absl::StatusOr<std::shared_ptr<Database>> Create();
  // Creates an empty database in placeholder/, for use while the real one cannot be opened. Leaves
  // the STATE file and the state directories unchanged.
  absl::StatusOr<std::shared_ptr<Database>> CreatePlaceholder();
  // Moves the snapshot's database to a new state directory. Call Switch to make it current.
  absl::StatusOr<std::shared_ptr<Database>> Place(const Snapshot& snapshot);
  // Copies the snapshot's database to a new state directory; the snapshot stays. Removes remains of
  // an earlier attempt.
  absl::StatusOr<std::shared_ptr<Database>> Link(const Snapshot& snapshot);
  // Durably makes the database from Create, Place or Link the current state. The old directory is
  // removed when its database is closed.
  absl::Status Switch(uint32_t cluster_version);
  // Moves the older states into the directory `path`, replacing its content. Call it after Switch.
  absl::Status KeepOlderIn(const std::string& path);
  // Returns DataLoss unless STATE in `data_dir` names a state directory. Thread-safe.
  static absl::Status CheckStateFile(rocksdb::Env* env, const std::string& data_dir);

 private:
  struct State {
    std::string name;
    uint32_t cluster_version = 1;
    // Set once Switch has replaced this state. The database's errors are then ignored, and its
    // directory is deleted when it is closed.
    std::shared_ptr<std::atomic<bool>> replaced = std::make_shared<std::atomic<bool>>(false);
  };

  std::string PathOf(const std::string& name) const { return data_dir_ + "/" + name; }
  // Returns the content of STATE. The name is empty if there is no such file.
  static absl::StatusOr<State> ReadStateFile(rocksdb::Env* env, const std::string& data_dir);
  absl::Status WriteStateFile(State& state, uint32_t cluster_version);
  absl::Status RemoveOthers(const std::string& kept) const;
  absl::StatusOr<std::shared_ptr<Database>> OpenAt(const std::string& name, bool create = false);

  rocksdb::Env* const env_;
  const std::string data_dir_;
  const DatabaseOptions options_;
  const OpenDatabase open_;
  std::shared_ptr<State> current_;  // Null until a state is opened or switched to.
  std::shared_ptr<State> next_;     // Opened by OpenAt, but not yet current.
};

}  // namespace kv
