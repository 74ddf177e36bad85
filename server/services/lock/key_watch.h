// Watches one range of keys, for services of this member that wait for a change.
#pragma once

#include <memory>

#include "absl/status/status.h"
#include "server/watch/watch_hub.h"

namespace kv::api {

// Receives the events of a watch. Its methods run on the hub's loop and must not block.
class KeyListener {
 public:
  virtual ~KeyListener() = default;
  virtual bool full() const { return false; }  // See WatchSink::full.
  // Returns false to end the watch.
  virtual bool OnEvent(Revision store, const SharedEvent& event) = 0;
  // The watch has ended. `why` is OK after a compaction; the current state can still be read.
  virtual void OnLost(absl::Status why) = 0;
};

// The watch ends when the listener returns false, or with hub->Close(). An event that is under way
// at Close still reaches the listener.
WatchHub::StreamId WatchKeys(WatchHub* hub, const Principal& principal, WatchSpec spec,
                             std::shared_ptr<KeyListener> listener);

}  // namespace kv::api
