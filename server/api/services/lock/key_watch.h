// An in-process watch on a key range, for services that need to wait for a change.
#pragma once

#include <memory>

#include "absl/status/status.h"
#include "server/kv/watch/watch_hub.h"

namespace kv::api {

// Receives the events of a watch. Its methods run on the hub's loop and must not block.
class KeyListener {
 public:
  virtual ~KeyListener() = default;
  virtual bool full() const { return false; }  // True pauses the delivery of events.
  virtual bool HasRoom(size_t /*bytes*/) const { return true; }  // See WatchSink.
  // `store` is the revision to put in a response header. Returns false to end the watch.
  virtual bool OnEvent(Revision store, const SharedEvent& event) = 0;
  // Called when the watch ends early. If a compaction ended it, `why` is OK, and the listener
  // should read the keys again and start a new watch.
  virtual void OnLost(absl::Status why) = 0;
};

// Starts a watch and returns its stream id. The watch ends when OnEvent returns false, or with
// hub->Close(id). An event in flight may still reach the listener after Close.
WatchHub::StreamId WatchKeys(WatchHub* hub, const Principal& principal, WatchSpec spec,
                             std::shared_ptr<KeyListener> listener);

}  // namespace kv::api
