// Detects clients that flood a connection with cheap frames or pings, or that misuse stream IDs.
#pragma once

#include <nghttp2/nghttp2.h>

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string_view>

#include "absl/time/time.h"

namespace kv::api {

class FloodGuard {
 public:
  // The size and refill rate of a token bucket for frames that are cheap to send but cost the
  // server work: rapid resets, SETTINGS, PRIORITY, empty DATA and unknown types. The budget can be
  // generous, because a real flood has millions of frames. SETTINGS cost more when many streams are
  // open, because a new initial window size updates every stream. Resetting a stream is free if,
  // since it was opened, the server has responded or the client has opened another stream. So a
  // client can cancel all its calls at once, or cancel each stream after its first message.
  static constexpr int kFrameBudget = 4096;
  static constexpr int kFrameBudgetPerSecond = 512;

  // With kOne (a connection for one RPC), HEADERS and PING frames also use up kFrameBudget.
  enum class Calls { kMany, kOne };
  explicit FloodGuard(Calls calls) : calls_(calls) {}

  // Inspects all input of the connection, and returns false if the budget is exhausted. It parses
  // the frame headers itself because nghttp2 does not report all of these frames.
  bool AllowFrames(std::string_view bytes, size_t open_streams, absl::Duration now);
  // Returns an HTTP/2 error code if the client has sent DATA or HEADERS on a dead stream: one of
  // the last 16 that it ended, or an ID in the last range that it skipped (RFC 9113, section
  // 5.1.1). nghttp2 misses these errors, because it ignores frames on old streams that it has
  // forgotten.
  std::optional<uint32_t> connection_error() const { return connection_error_; }

  // A ping that comes within `interval` of the previous one is a strike. As in etcd, this returns
  // false from the third strike on. OnResponse clears the strikes.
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
  uint32_t highest_stream_ = 0;
  uint32_t skipped_after_ = 0;  // The exclusive bounds of the last range of skipped stream IDs.
  uint32_t skipped_before_ = 0;
  std::optional<uint32_t> connection_error_;
  // The stream of the last HEADERS frame, or 0 if the server has responded since.
  uint32_t newest_stream_ = 0;
  size_t free_resets_ = 0;  // Each new stream earns one free reset.

  absl::Duration last_ping_ = -absl::InfiniteDuration();
  int ping_strikes_ = 0;
};

}  // namespace kv::api
