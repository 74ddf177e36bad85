#include "server/net/http/http2_request_check.h"

#include <nghttp2/nghttp2.h>

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "base/text.h"

namespace kv::api {
namespace {

bool Passes(int (*check)(const uint8_t*, size_t), std::string_view text) {
  return check(reinterpret_cast<const uint8_t*>(text.data()), text.size()) != 0;
}

bool IsScheme(std::string_view text) {
  return !text.empty() && absl::ascii_isalpha(static_cast<unsigned char>(text.front())) &&
         std::ranges::all_of(text, [](char c) {
           return absl::ascii_isalnum(static_cast<unsigned char>(c)) || c == '+' || c == '-' ||
                  c == '.';
         });
}

}  // namespace

bool Http2RequestCheck::AddHeader(std::string_view name, std::string_view value) {
  // Allow white space around a value, as gRPC and etcd do, although RFC 9113 forbids it.
  if (!Passes(nghttp2_check_header_value, value)) return false;
  if (name.starts_with(':')) return !pseudo_headers_ended_ && AddPseudoHeader(name, value);
  pseudo_headers_ended_ = true;
  if (name == "te") return absl::EqualsIgnoreCase({value.data(), value.size()}, "trailers");
  if (name == "host") return AddOnce(kHost);
  if (name == "content-length") {
    const std::optional<uint64_t> length = ParseNumber<uint64_t>(value);
    if (!length) return false;
    const bool is_duplicate = data_left_.has_value();
    data_left_ = length;
    return !is_duplicate;
  }
  // HTTP/2 forbids connection-specific headers.
  return Passes(nghttp2_check_header_name, name) && name != "connection" && name != "keep-alive" &&
         name != "proxy-connection" && name != "transfer-encoding" && name != "upgrade";
}

bool Http2RequestCheck::AddPseudoHeader(std::string_view name, std::string_view value) {
  if (name == ":method") {
    is_connect_ = value == "CONNECT";
    is_options_ = value == "OPTIONS";
    return AddOnce(kMethod) && Passes(nghttp2_check_method, value);
  }
  if (name == ":path") {
    path_is_asterisk_ = value == "*";
    return AddOnce(kPath) && (value.starts_with('/') || path_is_asterisk_) &&
           Passes(nghttp2_check_path, value);
  }
  if (name == ":scheme") return AddOnce(kScheme) && IsScheme(value);
  return name == ":authority" && AddOnce(kAuthority);
}

bool Http2RequestCheck::AddOnce(unsigned header) {
  const bool is_duplicate = (seen_ & header) != 0;
  seen_ |= header;
  return !is_duplicate;
}

bool Http2RequestCheck::EndHeaders() {
  pseudo_headers_ended_ = true;
  // CONNECT must have exactly the pseudo-headers :method and :authority.
  if (is_connect_) return (seen_ & ~kHost) == (kMethod | kAuthority);
  constexpr unsigned kRequired = kMethod | kScheme | kPath;
  return (seen_ & kRequired) == kRequired && (!path_is_asterisk_ || is_options_);
}

bool Http2RequestCheck::AddData(size_t bytes) {
  if (!data_left_) return true;
  if (bytes > *data_left_) return false;
  *data_left_ -= bytes;
  return true;
}

}  // namespace kv::api
