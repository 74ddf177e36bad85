// The service etcdserverpb.Watch: clients create watches on a stream and receive events on it.
//
// WatchHub selects the events for each watch; this service encodes and sends them. Each stream
// queues a limited number of bytes for its client. When the queue is full, the hub sends it no more
// events and the stream reads no more requests. If clients hold much of the server's memory, for
// example after a large value with many watchers, each stream may only queue one message.
#pragma once

#include "proto/etcd/rpc.pb.h"
#include "server/monitor/activity.h"
#include "server/rpc/call.h"
#include "server/services/common/context.h"
#include "server/services/common/waiting_calls.h"
#include "server/watch/watch_hub.h"

namespace kv::api {

class Authenticator;

// Thread-safe.
class WatchService {
 public:
  using Request = etcdserverpb::WatchRequest;
  using Response = Encoded<etcdserverpb::WatchResponse>;

  struct Parts {
    const Options& options;
    ServiceContext& context;
    Runtime& runtime;
    Activity& activity;
    WaitingCalls& waiting;
    WatchHub& hub;
    const Authenticator& authenticator;
    AuditLog& audit;
  };
  explicit WatchService(const Parts& parts) : parts_(parts) {}

  void Watch(const Call& call, Reader<Request>* reader, Writer<Response>* writer);

 private:
  class Stream;

  // Returns watch_progress_interval plus up to 10 % jitter, so that streams do not report at once.
  absl::Duration ProgressInterval() const;

  const Parts parts_;
};

}  // namespace kv::api
