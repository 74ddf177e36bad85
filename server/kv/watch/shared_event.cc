#include "server/kv/watch/shared_event.h"

#include "server/kv/encode.h"
#include "server/kv/range.h"

namespace kv {

size_t MemoryOf(const KeyEvent& event) {
  const size_t records = event.previous == nullptr ? 1 : 2;
  return sizeof(KeyEvent) + records * sizeof(KeyRecord) + BytesOf(event);
}

void SharedEvent::AppendTo(std::string& response, bool previous) const {
  previous = previous && event_.previous != nullptr && event_.previous->has_value();
  AppendEvent(response, event_.key, *event_.record, previous ? event_.previous.get() : nullptr);
}

size_t SharedEvent::EncodedBytesMax(bool previous) const {
  const size_t frame = event_.key.size() + kKeyValueFrameBytes;
  size_t bytes = frame + event_.record->value.size();
  if (previous && event_.previous != nullptr) bytes += frame + event_.previous->value.size();
  return bytes;
}

}  // namespace kv
