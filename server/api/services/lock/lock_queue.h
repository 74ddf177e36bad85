// The wait queue behind locks and elections. Each waiting client has a key under the queue's name,
// attached to a lease. The client with the oldest key is at the head of the queue, and holds the
// lock or is the leader. Every other client watches only its predecessor's key, so a deletion wakes
// one client rather than all of them.
//
// A client may retry its request on another member, so several attempts can share one key. Each
// attempt claims the key with a put, and an abandoned attempt deletes the key only if its own put
// is still the latest. etcd lacks this rule, which lets it grant a lock to two clients.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "absl/functional/any_invocable.h"
#include "base/status_tag.h"
#include "proto/etcd/rpc.pb.h"
#include "server/api/rpc/call.h"
#include "server/api/services/common/context.h"
#include "server/api/services/common/in_process_client.h"
#include "server/kv/watch/watch_hub.h"

namespace kv::api {

struct QueueRequest {
  enum class Kind : uint8_t { kLock, kElection };
  Kind kind = Kind::kLock;
  std::string name;
  int64_t lease = 0;  // If this is 0, a new lease is granted.
  std::string value;  // The value of the client's key in an election.
  bool waits = true;  // If false, the call fails unless the client is first in the queue.
};

// Marks the error of a call whose key was deleted while it waited.
inline constexpr StatusTag kQueueKeyLostTag{"kvd/queue-key-lost"};

struct QueueEntry {
  std::string key;
  Revision revision = 0;  // The key's create_revision.
  int64_t lease = 0;
  etcdserverpb::ResponseHeader header;
};

// The dependencies of locks and elections. They must outlive every call.
struct LockParts : CommonParts {
  WaitingCalls& waiting;
  InProcessClient& inner;
  WatchHub& hub;
};

// Registers `gone` to be called if the client cancels or disconnects, like Writer::OnCancel.
using OnClientGone = std::function<void(absl::AnyInvocable<void() &&> gone)>;

// Enqueues the client and calls `done` when it reaches the head of the queue. A lease has at most
// one entry per queue. If the client disconnects while waiting, its key is deleted. If this member
// shuts down, the key stays, so the client keeps its position on another member. Thread-safe.
void WaitInQueue(const LockParts& parts, const Call& call, QueueRequest request,
                 const OnClientGone& on_gone, Done<QueueEntry> done);

}  // namespace kv::api
