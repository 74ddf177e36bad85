// Serves Admin.Erase: removes all compacted values from the files that this member uses.
//
// It purges the log and the state (PurgePass), and waits until the member has deleted its temporary
// copies. It never drops what the state, another member or the backup still needs; it waits for
// them, and tells the client why. One erasure runs at a time. It ends when its client leaves.
#pragma once

#include <functional>
#include <memory>

#include "proto/kvd/v1/admin.pb.h"
#include "server/api/services/common/context.h"

namespace kv::api {

// Thread-safe.
class Eraser {
 public:
  struct Parts {
    const Options& options;
    ServiceContext& context;
    Runtime& runtime;
    Replica& replica;
    const KvStore& store;
    KvBackend& backend;
    std::function<bool(Index)> journal_keeps;  // Optional. See backup::Journal::Keeps.
  };
  explicit Eraser(Parts parts);

  void Erase(const Call& call, const kvd::v1::EraseRequest& request,
             Writer<kvd::v1::EraseResponse>* writer);
  void Stop() { loop_->Stop(); }  // Waits for the running step, and ends all calls.

 private:
  class Erasure;

  const Parts parts_;
  std::weak_ptr<void> running_;  // Only the loop uses it.
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::api
