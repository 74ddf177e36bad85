// Parsing and formatting for gRPC over HTTP/2: timeouts, error texts, message framing. Source:
// PROTOCOL-HTTP2.md of the gRPC project.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/status_tag.h"

namespace kv::api {

inline constexpr std::string_view kGrpcEncodings = "identity,gzip";  // Accepted in requests.

// Parses the header `grpc-timeout`: up to eight digits and a unit. Returns nullopt if malformed.
std::optional<absl::Duration> ParseTimeout(std::string_view text);

// Whether the content type is gRPC with protobuf messages.
bool IsGrpc(std::string_view content_type);

// The error for a request that the transport rejects for its size, before a service sees it.
inline constexpr StatusTag kMessageTooLargeTag{"kvd/message-too-large"};
absl::Status MessageTooLarge(std::string_view text);

// Returns the error message to show to clients. The view is valid as long as `status` is. Disk
// errors (storage/disk/disk_error.h) contain local paths, so they are logged and the client gets a
// generic message.
std::string_view TextForClients(const absl::Status& status);

// Encodes the header `grpc-message`: '%' and each byte that is not printable ASCII become %XX.
std::string PercentEncode(std::string_view text);

// The prefix of each message: a compression flag, which is 0 in responses, and the length.
constexpr size_t kPrefixBytes = 5;
using MessagePrefix = std::array<uint8_t, kPrefixBytes>;
MessagePrefix PrefixOf(size_t message_bytes);

// Reassembles the messages of a stream from its bytes, in whatever pieces they arrive.
class MessageDeframer {
 public:
  // Allows compressed messages. Call it if the request has `grpc-encoding: gzip`.
  void AcceptGzip() { accepts_gzip_ = true; }

  // Consumes the next bytes of the stream. Fails if a message exceeds `bytes_max`, before or after
  // decompression, or is compressed although AcceptGzip was not called. Don't call Add again after
  // a failure.
  absl::Status Add(std::string_view bytes, size_t bytes_max);
  void AddWhole(std::string message);  // Adds a message that has arrived without gRPC's framing.

  // count() is the number of complete messages in the queue. Take removes and returns the oldest.
  size_t count() const { return messages_.size() - taken_; }
  std::string Take();
  // Whether a message is only partly received, in which case the stream must not end here.
  bool within_message() const { return prefix_bytes_ > 0; }
  size_t bytes() const;  // Memory in use.
  // The size of the largest message so far, including a partly received one.
  size_t largest() const { return largest_; }

 private:
  absl::Status BeginMessage(size_t bytes_max);

  bool accepts_gzip_ = false;
  MessagePrefix prefix_{};
  size_t prefix_bytes_ = 0;  // The received bytes of the prefix, or 0 between messages.
  size_t missing_ = 0;       // Bytes of `message_` that have not arrived.
  std::string message_;
  std::vector<std::string> messages_;
  size_t largest_ = 0;
  size_t taken_ = 0;  // How many of `messages_` were taken.
  size_t bytes_ = 0;  // The size of the complete messages that were not taken.
};

}  // namespace kv::api
