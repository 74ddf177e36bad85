// A change of a key in the form that watchers receive. It is encoded once for all watchers.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "storage/mvcc.h"

namespace kv {

// The approximate memory for an event. Small events need much more than their bytes.
size_t MemoryOf(const KeyEvent& event);

// Only for the hub's loop.
class SharedEvent {
 public:
  SharedEvent(Revision revision, KeyEvent event) : revision_(revision), event_(std::move(event)) {}

  Revision revision() const { return revision_; }
  const std::string& key() const { return event_.key; }
  bool deletion() const { return event_.record->tombstone; }
  size_t bytes() const { return BytesOf(event_); }
  // Approximate memory, including one encoded form.
  size_t memory() const { return sizeof(SharedEvent) + MemoryOf(event_) + bytes(); }

  // The encoded field `events` of a WatchResponse, with tag and length. Includes prev_kv if
  // `previous` is set and the event has a previous version with its value.
  std::string_view Field(bool previous) const;

 private:
  const Revision revision_;
  const KeyEvent event_;
  mutable std::string plain_;  // Both forms are empty until they are first needed.
  mutable std::string with_previous_;
};

}  // namespace kv
