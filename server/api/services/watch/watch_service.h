// Implements etcdserverpb.Watch, where clients create watches and receive events on a stream, and
// sends the changes for kvd.v1.KV/Watch.
//
// WatchHub selects the events for each watch, and this service encodes and sends them. Each stream
// has a bounded send queue for backpressure: while it is full, the hub delivers no events and the
// stream reads no requests. Watchers that receive the same large events share one encoded copy. If
// the client memory budget has no room for a response, its watcher falls behind.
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
  // An encoded WatchResponse of etcd's API or of kvd.v1.
  using Response = PartlyShared<google::protobuf::Message>;

  struct Parts : CommonParts {
    ActivityRecorder& activity;
    WaitingCalls& waiting;
    WatchHub& hub;
    const Authenticator& authenticator;
    AuditLog& audit;
  };
  explicit WatchService(const Parts& parts) : parts_(parts) {}

  void Watch(const Call& call, Reader<Request>* reader, Writer<Response>* writer);
  // Streams the changes to `range` as kvd.v1.WatchResponse, and finishes `writer` on an error.
  // This member must have applied the revision `after`.
  void SendChanges(const Call& call, KeyRange range, Revision after, bool allows_fragments,
                   Writer<Response>* writer);

 private:
  class Sender;
  class Stream;
  class NativeStream;
  // The most recently encoded large batch of events. One entry is enough, because the hub serves
  // the watchers of a range consecutively.
  struct LastBatch {
    // Identifies each event by its revision and its position within that revision.
    std::vector<std::pair<Revision, uint32_t>> changes;
    std::weak_ptr<const std::string> encoded;
  };

  // Returns `interval` plus up to 10%, so that streams don't all report progress at the same time.
  absl::Duration WithJitter(absl::Duration interval) const;

  const Parts parts_;
  // One batch encoded without previous values (prev_kv), and one with them. Only the hub's loop
  // uses them.
  std::array<LastBatch, 2> last_batches_;
};

}  // namespace kv::api
