// The service etcdserverpb.Watch: clients create watches on a stream and receive events on it.
//
// WatchHub selects the events for each watch; this service encodes and sends them. Each stream
// queues a limited number of bytes for its client. When the queue is full, the hub sends it no more
// events and the stream reads no more requests. Watchers that get the same large events
// share their encoding. If the clients' memory has no room for a response, its watcher falls
// behind.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "proto/etcd/rpc.pb.h"
#include "server/api/admin/activity_recorder.h"
#include "server/api/rpc/call.h"
#include "server/api/services/common/context.h"
#include "server/api/services/common/waiting_calls.h"
#include "server/kv/watch/watch_hub.h"

namespace kv::api {

class Authenticator;

// Thread-safe.
class WatchService {
 public:
  using Request = etcdserverpb::WatchRequest;
  using Response = PartlyShared<etcdserverpb::WatchResponse>;

  struct Parts {
    const Options& options;
    ServiceContext& context;
    Runtime& runtime;
    ActivityRecorder& activity;
    WaitingCalls& waiting;
    WatchHub& hub;
    const Authenticator& authenticator;
    AuditLog& audit;
  };
  explicit WatchService(const Parts& parts) : parts_(parts) {}

  void Watch(const Call& call, Reader<Request>* reader, Writer<Response>* writer);

 private:
  class Stream;
  // The last large batch of events that was encoded. The hub serves the watchers of a range in a
  // row.
  struct LastBatch {
    std::vector<std::pair<Revision, uint32_t>> changes;  // The revision and number of each event.
    std::weak_ptr<const std::string> encoded;
  };

  // Returns watch_progress_interval plus up to 10 % jitter, so that streams do not report at once.
  absl::Duration ProgressInterval() const;

  const Parts parts_;
  // Without and with previous values. Only the hub's loop uses them.
  std::array<LastBatch, 2> last_batches_;
};

}  // namespace kv::api
