// Queues for locks and elections. Each waiting client has a key under the queue's name, attached to
// a lease. The client with the oldest key is the first in the queue: it holds the lock or is the
// leader. Every other client watches the next older key only, so that a deleted key wakes one
// client, not all.
//
// A client may repeat its request at another member, so several attempts can share one key. Each
// attempt claims the key with a put. An attempt that is given up deletes the key only if its own
// put is still the newest. etcd lacks this rule, and can then give a lock to two clients.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "absl/functional/any_invocable.h"
#include "proto/etcd/rpc.pb.h"
#include "server/api/rpc/call.h"
#include "server/api/services/common/context.h"
#include "server/api/services/common/inner_calls.h"
#include "server/kv/watch/watch_hub.h"

namespace kv::api {

struct PlaceRequest {
  enum class Kind : uint8_t { kLock, kElection };
  Kind kind = Kind::kLock;
  std::string name;
  int64_t lease = 0;  // If this is 0, a new lease is granted.
  std::string value;  // The value of the client's key in an election.
};

struct Place {
  std::string key;
  Revision revision = 0;  // The key's create_revision.
  int64_t lease = 0;
  etcdserverpb::ResponseHeader header;
};

// What locks and elections depend on. It must outlive every call.
struct LockParts {
  ServiceContext& context;
  WaitingCalls& waiting;
  InnerCalls& inner;
  WatchHub& hub;
};

// See Writer::OnCancel.
using OnClientGone = std::function<void(absl::AnyInvocable<void() &&> gone)>;

// Responds when the client is first in the queue. A lease has at most one place per queue. If the
// client disconnects while it waits, its key is deleted. If this member shuts down, the key
// stays, so that the client can keep its place and wait on another member. Thread-safe.
void AcquirePlace(const LockParts& parts, const Call& call, PlaceRequest request,
                  const OnClientGone& on_gone, Done<Place> done);

}  // namespace kv::api
