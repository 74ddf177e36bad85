// A key change, shared by all watchers of that key so that its key and value aren't copied.
#pragma once

#include <cstddef>
#include <string>

#include "server/kv/encode.h"
#include "server/kv/range.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// Estimates the memory of an event: its key and values, plus the structs that hold them.
inline size_t MemoryOf(const KeyEvent& event) {
  const size_t records = event.previous == nullptr ? 1 : 2;
  return sizeof(KeyEvent) + records * sizeof(KeyRecord) + BytesOf(event);
}

// Not thread-safe. Used only on the loop of WatchHub.
class SharedEvent {
 public:
  SharedEvent(Revision revision, KeyEvent event) : revision_(revision), event_(std::move(event)) {}

  Revision revision() const { return revision_; }
  const std::string& key() const { return event_.key; }
  const KeyRecord& record() const { return *event_.record; }
  bool deletion() const { return event_.record->tombstone; }
  size_t bytes() const { return BytesOf(event_); }
  size_t memory() const { return sizeof(Revision) + MemoryOf(event_); }

  // Appends the event to an encoded WatchResponse. Includes prev_kv if `previous` is set and the
  // event has a previous version with its value.
  void AppendTo(std::string& response, bool previous) const {
    previous = previous && event_.previous != nullptr && event_.previous->has_value();
    AppendEvent(response, event_.key, *event_.record, previous ? event_.previous.get() : nullptr);
  }
  // Estimates the most that AppendTo appends.
  size_t EncodedBytesMax(bool previous) const {
    const size_t frame = event_.key.size() + kKeyValueFrameBytes;
    size_t bytes = frame + event_.record->value.size();
    if (previous && event_.previous != nullptr) bytes += frame + event_.previous->value.size();
    return bytes;
  }

 private:
  const Revision revision_;
  const KeyEvent event_;
};

}  // namespace kv
