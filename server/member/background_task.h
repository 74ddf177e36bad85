// A BackgroundTask is optional work that runs as long as the member's replica does, such as
// uploading the continuous backup (server/ops/backup). Node starts and stops the tasks in
// NodeConfig::tasks without knowing what they do.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "base/entry.h"
#include "base/runtime/runtime.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/kv/kv_backend.h"
#include "server/kv/kv_store.h"
#include "server/replica/replica.h"

namespace kv {

// Thread-safe. Only Close may block.
class BackgroundTask {
 public:
  // The components that a task may use. They stay valid until its Close returns.
  struct Parts {
    Runtime& runtime;
    Replica& replica;
    KvStore& store;
    KvBackend& backend;
    rocksdb::Env* env = nullptr;
    std::string scratch_dir;  // An existing directory for temporary files, emptied at each start.
  };
  // Creates a running task. Node calls it on its loop, before the replica applies any entry.
  using Factory = std::function<std::unique_ptr<BackgroundTask>(const Parts&)>;

  virtual ~BackgroundTask() = default;

  virtual void OnBecameLeader() = 0;  // Called on the raft loop.
  // Called before an orderly stop. If the task has work to finish, it returns true and later calls
  // `done` on any thread. The node waits only briefly for that.
  virtual bool Finish(Loop::Task done) = 0;
  // Stops the task. The replica may still call its methods afterwards, so the node destroys the
  // task only after the replica.
  virtual void Close() = 0;

  virtual void Describe(kvd::v1::MemberStatus& status) const = 0;  // Adds the task's own status.
  // Returns whether the task still holds a copy of any log entry up to `index`. The node asks this
  // while erasing data, which is complete only when all such copies are gone. The call also tells
  // the task to store later entries separately, so that it can delete the old ones on their own.
  virtual bool KeepsEntriesThrough(Index index) = 0;
};

}  // namespace kv
