// Detects clients that flood a connection with cheap frames or pings, or send on an ended stream.
#pragma once

#include <nghttp2/nghttp2.h>

#include <array>
#include <cstddef>
#include <cstdint>
#include <string_view>

#include "absl/time/time.h"

namespace kv::api {

class FloodGuard {
 public:
  // A token bucket for frames that cost the server work and the client nothing: rapid resets,
  // SETTINGS, PRIORITY, empty DATA and unknown types. Floods consist of millions of frames.
  // SETTINGS cost more if many streams are open, because each change of the initial window size
  // changes all their windows. A reset is rapid unless the client has had reason to give up: it has
  // got a response since, or has waited long enough to open another stream. So a client may cancel
  // all its calls at once, or each stream after its first message.
  static constexpr int kFrameBudget = 4096;
  static constexpr int kFrameBudgetPerSecond = 512;

  // With kOne (a connection for one RPC), HEADERS and PING frames also use up kFrameBudget.
  enum class Calls { kMany, kOne };
  explicit FloodGuard(Calls calls) : calls_(calls) {}

  // Inspects all input of the connection, and returns false if the budget is exhausted. It parses
  // the frame headers itself because nghttp2 does not report all of these frames.
  bool AllowFrames(std::string_view bytes, size_t open_streams, absl::Duration now);
  // Whether the client sent DATA or HEADERS after END_STREAM on one of its last 16 ended streams.
  // nghttp2 misses this error once the response is sent, because it then forgets the stream.
  bool continued_ended_stream() const { return continued_ended_stream_; }

  // As in etcd, returns false for the third ping that comes within `interval` of the previous one.
  bool AllowPing(absl::Duration interval, absl::Duration now);
  // Call it when the server sends headers or data.
  void OnResponse() {
    ping_strikes_ = 0;
    newest_stream_ = 0;
  }

 private:
  double CostOf(uint8_t type, uint8_t flags, size_t length, size_t open_streams) const;
  uint32_t StreamOfFrame() const;
  void NoteStream(uint8_t type, uint8_t flags);

  const Calls calls_;
  double frame_budget_ = kFrameBudget;
  absl::Duration counted_at_;
  std::array<uint8_t, 9> frame_header_{};
  size_t frame_header_bytes_ = 0;
  // The bytes before the next frame header: the rest of the connection preface or of a payload.
  size_t bytes_to_skip_ = NGHTTP2_CLIENT_MAGIC_LEN;

  std::array<uint32_t, 16> ended_streams_{};  // A ring buffer of stream ids.
  size_t ended_count_ = 0;
  bool continued_ended_stream_ = false;
  uint32_t newest_stream_ = 0;  // The stream of the last HEADERS. 0 after a response.
  size_t free_resets_ = 0;      // Each stream pays for one reset.

  absl::Duration last_ping_ = -absl::InfiniteDuration();
  int ping_strikes_ = 0;
};

}  // namespace kv::api
