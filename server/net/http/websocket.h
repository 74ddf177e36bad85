// The server's side of WebSocket (RFC 6455), without sockets and without extensions.
//
// We don't use a library, because Beast's WebSocket stream needs Asio and conda-forge lacks wslay.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "server/net/http/routes.h"

namespace kv::api::websocket {

enum class Opcode : uint8_t { kContinuation, kText, kBinary, kClose = 8, kPing, kPong };

// The status codes of close frames (section 7.4.1).
inline constexpr uint16_t kNormalClosure = 1000;
inline constexpr uint16_t kGoingAway = 1001;
inline constexpr uint16_t kProtocolError = 1002;
inline constexpr uint16_t kInvalidPayload = 1007;
inline constexpr uint16_t kPolicyViolation = 1008;
inline constexpr uint16_t kMessageTooBig = 1009;

std::string FrameHeader(Opcode opcode, size_t payload_bytes);    // For an unfragmented message.
std::string CloseFrame(uint16_t code, std::string_view reason);  // `reason` has at most 123 bytes.

// The opening handshake (section 4.2).
class Handshake {
 public:
  // Records a request header; `name` must be lowercase. For `Sec-WebSocket-Protocol: Bearer,
  // TOKEN`, which is how a browser authenticates, it returns the token. Otherwise it returns "".
  std::string_view OnHeader(std::string_view name, std::string_view value);
  bool requested() const { return requested_; }
  std::optional<HttpResponse> Rejection() const;
  std::string Response() const;  // The whole response with the status 101.

 private:
  bool requested_ = false;
  bool has_version_ = false;
  bool has_token_ = false;
  std::string key_;  // The Sec-WebSocket-Key, or empty if it is missing or invalid.
};

// Parses the frames of a client. It passes data on as it arrives, and stores at most one control
// frame. The result does not depend on how the bytes are split.
class Parser {
 public:
  class Listener {
   public:
    virtual ~Listener() = default;
    virtual void OnMessageData(std::string_view bytes) = 0;
    virtual void OnMessageEnd() = 0;
    virtual void OnPing(std::string_view payload) = 0;
    // The client has sent a close frame or violated the protocol. The server should reply with a
    // close frame that has this code and reason. The parser ignores all later input.
    virtual void OnCloseFrame(uint16_t code, std::string_view reason) = 0;
  };

  Parser(Listener* listener, size_t message_bytes_max)
      : listener_(listener), message_bytes_max_(message_bytes_max) {}
  void Parse(std::string_view bytes);

 private:
  void ReadHeader();
  void ReadPayload(std::string payload);
  void EndFrame();
  void Close(uint16_t code, std::string_view reason);

  Listener* const listener_;
  const size_t message_bytes_max_;
  bool closed_ = false;

  std::string header_;  // The current frame's header. When complete, it ends with the mask.
  Opcode opcode_ = Opcode::kContinuation;
  bool is_final_ = false;
  uint64_t payload_left_ = 0;
  size_t mask_offset_ = 0;
  std::string control_payload_;  // The payload of a control frame.

  std::optional<Opcode> message_type_;  // Set while a message is in progress.
  uint64_t message_bytes_ = 0;
  std::string partial_utf8_;  // An incomplete UTF-8 sequence at the end of the text so far.
};

}  // namespace kv::api::websocket
