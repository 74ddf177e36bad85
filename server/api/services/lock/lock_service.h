// Implements v3lockpb.Lock. The client at the head of the lock's queue (lock_queue.h) holds the
// lock, and releases it by deleting its key. Thread-safe.
#pragma once

#include "proto/etcd/lock.pb.h"
#include "server/api/rpc/call.h"
#include "server/api/services/lock/lock_queue.h"

namespace kv::api {

class LockService {
 public:
  explicit LockService(const LockParts& parts) : parts_(parts) {}

  void Lock(const Call& call, v3lockpb::LockRequest request,
            Writer<v3lockpb::LockResponse>* writer);
  Task<v3lockpb::UnlockResponse> Unlock(const Call& call, v3lockpb::UnlockRequest request);

 private:
  const LockParts& parts_;
};

}  // namespace kv::api
