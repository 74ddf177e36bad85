// Streams snapshot files to clients. Each call copies the state, sends the copy, and deletes it.
//
// One loop does all this work, so it occupies at most one thread. At most kStreamsMax copies exist
// at a time; further requests are refused. A call whose client takes no data for kIdleTimeout is
// ended, because its copy keeps files on the disk that the store no longer needs.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "proto/etcd/rpc.pb.h"
#include "server/rpc/call.h"
#include "server/runtime/runtime.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::api {

// Thread-safe.
class SnapshotStreams {
 public:
  static constexpr size_t kStreamsMax = 4;
  static constexpr absl::Duration kIdleTimeout = absl::Minutes(5);

  // Takes a snapshot of the state and opens it for streaming. May block on the disk.
  using Open = std::function<absl::StatusOr<std::unique_ptr<SnapshotFileSource>>()>;
  SnapshotStreams(Runtime* runtime, Open open);
  ~SnapshotStreams();

  // Streams a snapshot to `writer`. `check` rechecks the permission after the snapshot is taken.
  using Check = std::function<absl::Status()>;
  void Send(Writer<etcdserverpb::SnapshotResponse>* writer, Check check);
  // Ends all streams and refuses new ones. May be called twice.
  void Stop();

 private:
  class Stream;

  const Open open_;
  const std::shared_ptr<std::atomic<size_t>> streams_ = std::make_shared<std::atomic<size_t>>(0);
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::api
