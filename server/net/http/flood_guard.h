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
  // A token bucket for frames that are free to send but cost the server work: rapid resets,
  // SETTINGS, PRIORITY, empty DATA and unknown types. The budget can be generous, because a real
  // flood has millions of frames. SETTINGS cost more when many streams are open, because a new
  // initial window size updates every stream. A reset is free if the server has sent a response or
  // the client has opened another stream in the meantime, so a client can cancel all its calls at
  // once, or cancel each stream after its first message.
  static constexpr int kFrameBudget = 4096;
  static constexpr int kFrameBudgetPerSecond = 512;

  // With kOne (a connection for one RPC), HEADERS and PING frames also use up kFrameBudget.
  enum class Calls { kMany, kOne };
  explicit FloodGuard(Calls calls) : calls_(calls) {}

  // Inspects all input of the connection, and returns false if the budget is exhausted. It parses
  // the frame headers itself because nghttp2 does not report all of these frames.
  bool AllowFrames(std::string_view bytes, size_t open_streams, absl::Duration now);
  // Reports a connection error that nghttp2 misses, because it ignores frames on old streams it has
  // no state for: DATA or HEADERS on one of the last 16 streams that the client ended, or on an ID
  // in the last range that the client skipped (RFC 9113, section 5.1.1).
  std::optional<uint32_t> connection_error() const { return connection_error_; }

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
  uint32_t highest_stream_ = 0;
  uint32_t skipped_after_ = 0;  // The client has skipped the IDs between these two.
  uint32_t skipped_before_ = 0;
  std::optional<uint32_t> connection_error_;
  // The stream of the last HEADERS frame, or 0 if the server has responded since.
  uint32_t newest_stream_ = 0;
  size_t free_resets_ = 0;  // Each new stream earns one free reset.

  absl::Duration last_ping_ = -absl::InfiniteDuration();
  int ping_strikes_ = 0;
};

}  // namespace kv::api
