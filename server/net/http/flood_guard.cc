#include "server/net/http/flood_guard.h"

#include <algorithm>

namespace kv::api {
namespace {

constexpr int kPingStrikesMax = 2;
constexpr size_t kSettingBytes = 6;
// What one setting in a SETTINGS frame costs for each open stream.
constexpr double kStreamCost = 1.0 / 16;

}  // namespace

bool FloodGuard::AllowFrames(std::string_view bytes, size_t open_streams, absl::Duration now) {
  // Refill the token bucket for the time that has passed.
  frame_budget_ =
      std::min<double>(kFrameBudget, frame_budget_ + absl::ToDoubleSeconds(now - counted_at_) *
                                                         kFrameBudgetPerSecond);
  counted_at_ = now;
  while (!bytes.empty()) {
    const size_t skipped = std::min(bytes_to_skip_, bytes.size());
    bytes.remove_prefix(skipped);
    bytes_to_skip_ -= skipped;
    if (bytes.empty()) break;
    frame_header_[frame_header_bytes_++] = static_cast<uint8_t>(bytes.front());
    bytes.remove_prefix(1);
    if (frame_header_bytes_ < frame_header_.size()) continue;
    // The header is complete. Bytes 0 to 2 are the payload length, 3 is the type and 4 the flags.
    frame_header_bytes_ = 0;
    bytes_to_skip_ =
        size_t{frame_header_[0]} << 16 | size_t{frame_header_[1]} << 8 | frame_header_[2];
    frame_budget_ -= CostOf(frame_header_[3], frame_header_[4], bytes_to_skip_, open_streams);
    NoteStream(frame_header_[3], frame_header_[4]);
  }
  return frame_budget_ >= 0;
}

// Returns what a frame takes from `frame_budget_`. Frames that cost 0 are limited elsewhere.
double FloodGuard::CostOf(uint8_t type, uint8_t flags, size_t length, size_t open_streams) const {
  switch (type) {
    case NGHTTP2_HEADERS:
    case NGHTTP2_CONTINUATION:
    case NGHTTP2_PING:
    case NGHTTP2_GOAWAY:
      // These frames are normal on a client connection, but rare on a connection for a single RPC.
      return calls_ == Calls::kOne ? 1 : 0;
    case NGHTTP2_RST_STREAM: {
      // Only a "rapid reset" costs: one that hits the newest stream before the server has sent
      // anything, or that exceeds the allowance of one reset per stream.
      const bool is_free =
          calls_ == Calls::kMany && free_resets_ > 0 && StreamOfFrame() != newest_stream_;
      return is_free ? 0 : 1;
    }
    case NGHTTP2_WINDOW_UPDATE:
      return 0;
    case NGHTTP2_DATA:
      return length == 0 && (flags & NGHTTP2_FLAG_END_STREAM) == 0 ? 1 : 0;
    case NGHTTP2_SETTINGS:
      return 1 + kStreamCost * static_cast<double>(length * open_streams) / kSettingBytes;
    default:
      return 1;
  }
}

uint32_t FloodGuard::StreamOfFrame() const {
  uint32_t stream = 0;
  for (size_t i = 5; i < frame_header_.size(); ++i) stream = stream << 8 | frame_header_[i];
  return stream & INT32_MAX;  // The first bit is reserved.
}

// Tracks which streams the client has opened, skipped and ended, and detects frames that misuse
// them.
void FloodGuard::NoteStream(uint8_t type, uint8_t flags) {
  if (type == NGHTTP2_RST_STREAM && free_resets_ > 0) --free_resets_;
  if (type != NGHTTP2_DATA && type != NGHTTP2_HEADERS) return;
  const uint32_t stream = StreamOfFrame();
  if (type == NGHTTP2_HEADERS) {
    newest_stream_ = stream;
    ++free_resets_;
  }
  if (stream == 0) return;  // nghttp2 rejects such a frame.
  if (type == NGHTTP2_HEADERS && stream > highest_stream_) {
    if (stream > highest_stream_ + 2) {  // Client stream IDs are odd, so they go up by 2.
      skipped_after_ = highest_stream_;
      skipped_before_ = stream;
    }
    highest_stream_ = stream;
  }
  if (stream > skipped_after_ && stream < skipped_before_) {
    connection_error_ = NGHTTP2_PROTOCOL_ERROR;
  } else if (std::ranges::count(ended_streams_, stream) > 0) {
    connection_error_ = NGHTTP2_STREAM_CLOSED;
  }
  if ((flags & NGHTTP2_FLAG_END_STREAM) != 0) {
    ended_streams_[ended_count_++ % ended_streams_.size()] = stream;
  }
}

bool FloodGuard::AllowPing(absl::Duration interval, absl::Duration now) {
  if (now - last_ping_ < interval) ++ping_strikes_;
  last_ping_ = now;
  return ping_strikes_ <= kPingStrikesMax;
}

}  // namespace kv::api
