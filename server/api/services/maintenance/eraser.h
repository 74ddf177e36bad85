// Implements Admin.Erase, which physically removes compacted values from this member's live files.
//
// An erasure rewrites the files of the log and the state (see PurgePass), then waits until the
// member's temporary copies are deleted. While the state machine, another member or the backup
// still needs the old data, the erasure waits and tells the client why. Only one erasure runs at a
// time, and it is canceled when its client disconnects. Thread-safe.
#pragma once

#include <functional>
#include <memory>

#include "proto/kvd/v1/admin.pb.h"
#include "server/api/services/common/context.h"

namespace kv::api {

class Eraser {
 public:
  struct Parts : CommonParts {
    KvBackend& backend;
    // Whether the continuous backup still holds an entry at or below this index. May be empty.
    std::function<bool(Index)> journal_keeps;
  };
  explicit Eraser(Parts parts);

  void Erase(const Call& call, const kvd::v1::EraseRequest& request,
             Writer<kvd::v1::EraseResponse>* writer);
  void Stop() { loop_->Stop(); }  // Waits for the running step, and ends all calls.

 private:
  class Erasure;

  const Parts parts_;
  std::weak_ptr<void> running_;  // The erasure in progress. Only `loop_` uses it.
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::api
