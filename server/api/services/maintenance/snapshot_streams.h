// Streams snapshot files to clients. Each call copies the state, sends the copy, and deletes it.
//
// Copying and sending run on separate loops, because a copy in etcd's format is slow to make. At
// most kStreamsMax calls run at a time, and the rest wait. Since a copy occupies disk space, a call
// is canceled if its client reads nothing for kIdleTimeout after the copy is ready. Thread-safe.
#pragma once

#include <functional>
#include <memory>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/runtime/actor.h"
#include "base/runtime/runtime.h"
#include "proto/etcd/rpc.pb.h"
#include "server/api/limits/throttle.h"
#include "server/api/rpc/call.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::api {

class SnapshotStreams {
 public:
  static constexpr size_t kStreamsMax = 4;
  static constexpr absl::Duration kIdleTimeout = absl::Minutes(5);

  // Fails if the call must end, for example because the client has lost its permission.
  using Check = std::function<absl::Status()>;
  // Creates a snapshot of the state and opens it for streaming. May block on the disk. A slow
  // implementation calls the Check periodically, and aborts with its error.
  using Open = std::function<absl::StatusOr<std::unique_ptr<SnapshotFileSource>>(const Check&)>;
  SnapshotStreams(Runtime* runtime, Open open);

  // Streams a snapshot to `writer`. `check` is passed to Open, and runs once more before sending.
  void Send(const Call& call, Writer<etcdserverpb::SnapshotResponse>* writer, Check check);
  // Ends all streams and rejects new ones. Waits for a running Open. Idempotent.
  void Stop();

 private:
  class Stream;

  const Open open_;
  // Shared with the streams, which may outlive this object.
  const std::shared_ptr<Throttle> slots_ = std::make_shared<Throttle>();
  const std::unique_ptr<Loop> loop_;
  Actor copier_;
};

}  // namespace kv::api
