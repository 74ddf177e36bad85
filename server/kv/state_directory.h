// Manages the directories with the database of the state machine.
//
//     STATE           the name of the current state directory; replaced by rename
//     state-000007/   the database
//
// Only the directory that STATE names is valid. Others are left over from a crash; the next start
// removes them. Not thread-safe.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "storage/database.h"
#include "storage/snapshot.h"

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

  // Whether there is a state. Fails if STATE is unreadable or malformed.
  absl::StatusOr<bool> Exists() const;

  // Opens the current state and removes other state directories.
  absl::StatusOr<std::shared_ptr<Database>> Open();

  // Creates an empty database for a new state. Removes remains of an earlier attempt.
  absl::StatusOr<std::shared_ptr<Database>> Create();
  // Moves the snapshot's database to a new state directory. Call Switch to make it current.
  absl::StatusOr<std::shared_ptr<Database>> Place(const Snapshot& snapshot);
  // Copies the snapshot's database to a new state directory; the snapshot stays. Removes remains of
  // an earlier attempt.
  absl::StatusOr<std::shared_ptr<Database>> Link(const Snapshot& snapshot);
  // Makes the database of Create, Place or Link the current state, durably. The old directory is
  // removed when its database is closed.
  absl::Status Switch();

 private:
  // Shared with the deleter of an open database.
  struct State {
    std::string name;
    bool replaced = false;  // Remove the directory when the database is closed.
  };

  std::string PathOf(const std::string& name) const { return data_dir_ + "/" + name; }
  absl::StatusOr<std::string> ReadName() const;
  absl::Status RemoveOthers(const std::string& kept) const;
  absl::StatusOr<std::shared_ptr<Database>> OpenAt(const std::string& name, bool create = false);

  rocksdb::Env* const env_;
  const std::string data_dir_;
  const DatabaseOptions options_;
  const OpenDatabase open_;
  std::shared_ptr<State> current_;  // Null: none.
  std::shared_ptr<State> next_;
};

}  // namespace kv
