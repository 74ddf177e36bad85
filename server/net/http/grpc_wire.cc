#include "server/net/http/grpc_wire.h"

#include <fmt/format.h>
#include <spdlog/spdlog.h>
#include <zlib.h>

#include <algorithm>
#include <atomic>
#include <bit>
#include <memory>
#include <utility>

#include "base/status.h"
#include "base/text.h"
#include "proto/error_details.h"
#include "storage/disk/disk_error.h"

namespace kv::api {
namespace {

// At most this much is reserved up front for a message. Beyond that, the buffer grows only as bytes
// arrive, because a client could announce a long message and then send nothing.
constexpr size_t kReservedMax = 16 << 10;

// Decompresses gzip data. Fails if it is invalid, or if the result exceeds `bytes_max`.
absl::StatusOr<std::string> Gunzip(std::string_view compressed, size_t bytes_max) {
  constexpr int kGzipFormat = 16 + MAX_WBITS;
  constexpr size_t kPartBytes = 16 << 10;
  z_stream stream{};
  if (inflateInit2(&stream, kGzipFormat) != Z_OK) {
    return WithReason(ErrorDetails::REASON_OVERLOADED,
                      ResourceExhausted("cannot decompress a message: out of memory"));
  }
  const std::unique_ptr<z_stream, int (*)(z_stream*)> end(&stream, inflateEnd);
  stream.next_in = reinterpret_cast<Bytef*>(const_cast<char*>(compressed.data()));
  stream.avail_in = static_cast<uInt>(compressed.size());
  std::string message;
  int result = Z_OK;
  while (result == Z_OK && message.size() <= bytes_max) {
    const size_t before = message.size();
    message.resize(before + kPartBytes);
    stream.next_out = reinterpret_cast<Bytef*>(message.data() + before);
    stream.avail_out = static_cast<uInt>(kPartBytes);
    result = inflate(&stream, Z_NO_FLUSH);
    message.resize(message.size() - stream.avail_out);
  }
  if (message.size() > bytes_max) {
    return MessageTooLarge(
        fmt::format("grpc: received message after decompression larger than max {}", bytes_max));
  }
  if (result != Z_STREAM_END) {
    return InternalError("cannot decompress a message: its {} bytes are not valid gzip data",
                         compressed.size());
  }
  message.shrink_to_fit();  // The memory budget counts the size, not the capacity.
  return message;
}

}  // namespace

std::optional<absl::Duration> ParseTimeout(std::string_view text) {
  constexpr size_t kDigitsMax = 8;
  if (text.size() < 2 || text.size() > kDigitsMax + 1) return std::nullopt;
  constexpr std::string_view kNames = "HMSmun";
  static constexpr std::array kUnits = {absl::Hours(1),        absl::Minutes(1),
                                        absl::Seconds(1),      absl::Milliseconds(1),
                                        absl::Microseconds(1), absl::Nanoseconds(1)};
  const size_t unit = kNames.find(text.back());
  const auto count = ParseNumber<uint32_t>(text.substr(0, text.size() - 1));
  if (unit == kNames.npos || !count) return std::nullopt;
  return kUnits[unit] * int64_t{*count};
}

bool IsGrpc(std::string_view content_type) {
  constexpr std::string_view kGrpc = "application/grpc";
  constexpr std::string_view kProto = "+proto";
  if (!content_type.starts_with(kGrpc)) return false;
  content_type.remove_prefix(kGrpc.size());
  if (content_type.starts_with(kProto)) content_type.remove_prefix(kProto.size());
  return content_type.empty() || content_type.front() == ';';
}

absl::Status MessageTooLarge(std::string_view text) {
  return kMessageTooLargeTag.AddTo(
      WithReason(ErrorDetails::REASON_REQUEST_TOO_LARGE, ResourceExhausted(text)));
}

std::string_view TextForClients(const absl::Status& status) {
  if (!IsDiskError(status)) return Message(status);
  // Clients retry, so log only the 1st, 2nd, 4th, 8th … error.
  static std::atomic<uint64_t> errors = 0;
  const uint64_t number = ++errors;
  if (std::has_single_bit(number)) {
    spdlog::error("client request failed with a disk error ({} so far): {}", number,
                  Message(status));
  }
  // Mention data loss in the text, because a cancelled watch reports no status code.
  return absl::IsDataLoss(status)
             ? "this member has an error of its disk: the requested data is corrupt; see its log"
             : "this member has an error of its disk; see its log";
}

std::string PercentEncode(std::string_view text) {
  std::string encoded;
  for (const char c : text) {
    if (c >= ' ' && c <= '~' && c != '%') {
      encoded += c;
    } else {
      encoded += fmt::format("%{:02X}", static_cast<uint8_t>(c));
    }
  }
  return encoded;
}

MessagePrefix PrefixOf(size_t message_bytes) {
  return {0, static_cast<uint8_t>(message_bytes >> 24), static_cast<uint8_t>(message_bytes >> 16),
          static_cast<uint8_t>(message_bytes >> 8), static_cast<uint8_t>(message_bytes)};
}

absl::Status MessageDeframer::Add(std::string_view bytes, size_t bytes_max) {
  while (!bytes.empty()) {
    if (prefix_bytes_ < kPrefixBytes) {
      prefix_[prefix_bytes_++] = static_cast<uint8_t>(bytes.front());
      bytes.remove_prefix(1);
      if (prefix_bytes_ < kPrefixBytes) continue;
      RETURN_IF_ERROR(BeginMessage(bytes_max));
    }
    const size_t part = std::min(missing_, bytes.size());
    message_.append(bytes.substr(0, part));
    bytes.remove_prefix(part);
    missing_ -= part;
    if (missing_ > 0) continue;
    // The first byte of the prefix is the compression flag.
    if (prefix_[0] != 0) {
      ASSIGN_OR_RETURN(message_, Gunzip(message_, bytes_max));
    }
    AddWhole(std::exchange(message_, {}));
    prefix_bytes_ = 0;
  }
  return absl::OkStatus();
}

void MessageDeframer::AddWhole(std::string message) {
  largest_ = std::max(largest_, message.size());
  bytes_ += message.size() + sizeof(std::string);
  messages_.push_back(std::move(message));
}

size_t MessageDeframer::bytes() const {
  // For a partly received message, count at least what BeginMessage has reserved.
  const size_t capacity = std::min(message_.size() + missing_, kReservedMax);
  return bytes_ + std::max(message_.size(), capacity);
}

std::string MessageDeframer::Take() {
  std::string message = std::move(messages_[taken_]);
  bytes_ -= message.size() + sizeof(std::string);
  ++taken_;
  if (taken_ == messages_.size()) {
    messages_.clear();
    taken_ = 0;
  }
  return message;
}

absl::Status MessageDeframer::BeginMessage(size_t bytes_max) {
  if (prefix_[0] != 0 && !accepts_gzip_) {
    return InternalError("received a compressed message without a grpc-encoding header");
  }
  for (size_t i = 1; i < kPrefixBytes; ++i) missing_ = missing_ << 8 | prefix_[i];
  if (missing_ > bytes_max) {
    return MessageTooLarge(
        fmt::format("grpc: received message larger than max ({} vs. {})", missing_, bytes_max));
  }
  largest_ = std::max(largest_, missing_);
  message_.reserve(std::min(missing_, kReservedMax));
  return absl::OkStatus();
}

}  // namespace kv::api
