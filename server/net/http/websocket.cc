#include "server/net/http/websocket.h"

#include <fmt/format.h>
#include <openssl/sha.h>

#include <algorithm>
#include <array>
#include <utility>

#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "base/text.h"

namespace kv::api::websocket {
namespace {

constexpr uint8_t kFinalBit = 0x80;
constexpr uint8_t kReservedBits = 0x70;
constexpr uint8_t kMaskBit = 0x80;
constexpr size_t kMaskBytes = 4;
// The values 126 and 127 mean that the real length follows in 2 or 8 bytes, respectively.
constexpr uint8_t kShortLengthMax = 125;
constexpr size_t kCharacterBytesMax = 4;
constexpr std::string_view kNotUtf8 = "text must be UTF-8";

std::string ToBigEndian(uint64_t number, size_t bytes) {
  std::string encoded;
  while (bytes-- > 0) encoded += static_cast<char>(number >> (8 * bytes));
  return encoded;
}

uint64_t FromBigEndian(std::string_view bytes) {
  uint64_t number = 0;
  for (const char byte : bytes) number = number << 8 | static_cast<uint8_t>(byte);
  return number;
}

// Whether `code` is valid in a close frame, according to RFC 6455 §7.4 and later IANA additions.
bool IsValidCloseCode(uint64_t code) {
  return (code >= 1000 && code <= 1003) || (code >= 1007 && code <= 1014) ||
         (code >= 3000 && code <= 4999);
}

}  // namespace

std::string FrameHeader(Opcode opcode, size_t payload_bytes) {
  const std::string first = ToBigEndian(kFinalBit | static_cast<uint8_t>(opcode), 1);
  if (payload_bytes <= kShortLengthMax) return first + ToBigEndian(payload_bytes, 1);
  if (payload_bytes <= UINT16_MAX) return first + '\x7e' + ToBigEndian(payload_bytes, 2);
  return first + '\x7f' + ToBigEndian(payload_bytes, 8);
}

std::string CloseFrame(uint16_t code, std::string_view reason) {
  return FrameHeader(Opcode::kClose, 2 + reason.size()).append(ToBigEndian(code, 2)).append(reason);
}

std::string_view Handshake::OnHeader(std::string_view name, std::string_view value) {
  constexpr std::string_view kBearer = "Bearer,";
  const absl::string_view text(value.data(), value.size());
  if (name == "upgrade") requested_ = absl::EqualsIgnoreCase(text, "websocket");
  if (name == "sec-websocket-version") has_version_ = value == "13";
  if (name == "sec-websocket-key") {
    std::string nonce;
    const bool valid =
        value.size() == 24 && absl::Base64Unescape(text, &nonce) && nonce.size() == 16;
    key_ = valid ? value : "";
  }
  if (name != "sec-websocket-protocol" || !value.starts_with(kBearer)) return {};
  has_token_ = true;
  return Trim(value.substr(kBearer.size()));
}

std::optional<HttpResponse> Handshake::Rejection() const {
  if (!has_version_) {
    HttpResponse response{426, "Sec-WebSocket-Version must be 13\n"};
    response.headers.emplace_back("Sec-WebSocket-Version", "13");
    return response;
  }
  if (key_.empty()) return HttpResponse{400, "Sec-WebSocket-Key must be 16 bytes in base64\n"};
  return std::nullopt;
}

std::string Handshake::Response() const {
  // RFC 6455 §1.3 prescribes this GUID.
  const std::string text = key_ + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
  std::array<unsigned char, SHA_DIGEST_LENGTH> digest{};
  SHA1(reinterpret_cast<const unsigned char*>(text.data()), text.size(), digest.data());
  return fmt::format(
      "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
      "Sec-WebSocket-Accept: {}\r\n{}\r\n",
      absl::Base64Escape(std::string(digest.begin(), digest.end())),
      has_token_ ? "Sec-WebSocket-Protocol: Bearer\r\n" : "");
}

void Parser::Parse(std::string_view bytes) {
  while (!bytes.empty() && !closed_) {
    // Consume a payload in bulk, but a header one byte at a time.
    const std::string_view taken = bytes.substr(0, std::max<uint64_t>(payload_left_, 1));
    bytes.remove_prefix(taken.size());
    if (payload_left_ > 0) {
      ReadPayload(std::string(taken));
    } else {
      header_.append(taken);
      if (header_.size() >= 2) ReadHeader();
    }
  }
}

// Validates the header bytes received so far (RFC 6455 §5.2), and begins the frame once the header
// is complete.
void Parser::ReadHeader() {
  // Byte 0 holds the final bit and the opcode; byte 1 holds the mask bit and the length.
  const auto first = static_cast<uint8_t>(header_[0]), second = static_cast<uint8_t>(header_[1]);
  const uint8_t length = second & 0x7f;
  opcode_ = static_cast<Opcode>(first & 0x0f);
  is_final_ = (first & kFinalBit) != 0;
  const bool is_control = opcode_ >= Opcode::kClose;
  if ((second & kMaskBit) == 0) return Close(kProtocolError, "a client must mask its frames");
  if ((first & kReservedBits) != 0 || opcode_ > (is_control ? Opcode::kPong : Opcode::kBinary)) {
    return Close(kProtocolError, "the frame has a reserved bit or opcode");
  }
  if (is_control && (!is_final_ || length > kShortLengthMax)) {
    return Close(kProtocolError, "a control frame must be one fragment of at most 125 bytes");
  }
  // A data frame must be a continuation frame exactly when a message is in progress.
  if (!is_control && message_type_.has_value() != (opcode_ == Opcode::kContinuation)) {
    return Close(kProtocolError, "unexpected or missing continuation frame");
  }
  size_t length_bytes = 0;
  if (length > kShortLengthMax) length_bytes = length == 126 ? 2 : 8;
  if (header_.size() < 2 + length_bytes + kMaskBytes) return;
  payload_left_ = length_bytes == 0 ? length : FromBigEndian(header_.substr(2, length_bytes));
  mask_offset_ = 0;
  if (!is_control) {
    if (payload_left_ > message_bytes_max_ - message_bytes_) {
      return Close(kMessageTooBig,
                   fmt::format("message exceeds the limit of {} bytes", message_bytes_max_));
    }
    message_bytes_ += payload_left_;
    message_type_ = message_type_.value_or(opcode_);
  }
  if (payload_left_ == 0) EndFrame();
}

void Parser::ReadPayload(std::string payload) {
  const std::string_view mask = std::string_view(header_).substr(header_.size() - kMaskBytes);
  for (char& byte : payload) byte = static_cast<char>(byte ^ mask[mask_offset_++ % kMaskBytes]);
  payload_left_ -= payload.size();
  if (opcode_ >= Opcode::kClose) {
    control_payload_ += payload;
  } else {
    // A UTF-8 character may be split across reads or frames, so hold back the trailing bytes that
    // are not valid yet. If there are too many for a partial character, the text is invalid.
    payload.insert(0, partial_utf8_);
    const size_t valid = message_type_ == Opcode::kText ? Utf8Bytes(payload) : payload.size();
    listener_->OnMessageData(std::string_view(payload).substr(0, valid));
    if (payload.size() - valid >= kCharacterBytesMax) return Close(kInvalidPayload, kNotUtf8);
    partial_utf8_ = payload.substr(valid);
  }
  if (payload_left_ == 0) EndFrame();
}

void Parser::EndFrame() {
  header_.clear();
  const std::string control = std::exchange(control_payload_, {});
  if (opcode_ == Opcode::kPing) return listener_->OnPing(control);
  if (opcode_ == Opcode::kClose) {
    if (control.empty()) return Close(kNormalClosure, "");
    const uint64_t code = FromBigEndian(control.substr(0, 2));
    if (!IsValidCloseCode(code)) {
      return Close(kProtocolError, "the close frame has an invalid code");
    }
    if (Utf8Bytes(control.substr(2)) < control.size() - 2) return Close(kInvalidPayload, kNotUtf8);
    return Close(static_cast<uint16_t>(code), "");
  }
  if (opcode_ == Opcode::kPong || !is_final_) return;
  if (!partial_utf8_.empty()) return Close(kInvalidPayload, kNotUtf8);
  message_type_.reset();
  message_bytes_ = 0;
  listener_->OnMessageEnd();
}

void Parser::Close(uint16_t code, std::string_view reason) {
  closed_ = true;
  listener_->OnCloseFrame(code, reason);
}

}  // namespace kv::api::websocket
