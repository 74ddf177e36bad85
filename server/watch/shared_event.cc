#include "server/watch/shared_event.h"

#include "proto/etcd/kv.pb.h"
#include "server/kv/range.h"

namespace kv {
namespace {

// The tag of WatchResponse.events: field 11, length-delimited.
constexpr char kEventsTag = 11 << 3 | 2;

std::string Encode(const KeyEvent& event, bool previous) {
  mvccpb::Event message;
  if (event.record->tombstone) message.set_type(mvccpb::Event::DELETE);
  FillKeyValue(event.key, ViewOf(*event.record), *message.mutable_kv());
  if (previous) FillKeyValue(event.key, ViewOf(*event.previous), *message.mutable_prev_kv());
  std::string field{kEventsTag};
  size_t length = message.ByteSizeLong();
  field.reserve(length + 6);
  for (; length >= 0x80; length >>= 7) field += static_cast<char>(length | 0x80);
  field += static_cast<char>(length);
  message.AppendToString(&field);
  return field;
}

}  // namespace

size_t MemoryOf(const KeyEvent& event) {
  const size_t records = event.previous == nullptr ? 1 : 2;
  return sizeof(KeyEvent) + records * sizeof(KeyRecord) + BytesOf(event);
}

std::string_view SharedEvent::Field(bool previous) const {
  previous = previous && event_.previous != nullptr && event_.previous->has_value();
  std::string& field = previous ? with_previous_ : plain_;
  if (field.empty()) field = Encode(event_, previous);
  return field;
}

}  // namespace kv
