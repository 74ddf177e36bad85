// Boost.Beast parses the syntax. This file adds the rules of RFC 9112 that Beast leaves to its
// caller (Host, the target), and those that Boost 1.74 and 1.83 do not check (Transfer-Encoding,
// control characters in chunk extensions, the size of chunk extensions and trailers).
#include "server/net/http/http1_parser.h"

#include <arpa/inet.h>
#include <fmt/format.h>
#include <netinet/in.h>

#include <algorithm>
#include <boost/beast/core/string.hpp>
#include <boost/beast/http/basic_parser.hpp>
#include <boost/beast/http/error.hpp>
#include <boost/beast/http/status.hpp>
#include <boost/version.hpp>
#include <cstdint>
#include <string>
#include <utility>

#include "absl/strings/ascii.h"

namespace kv::api {
namespace {

namespace beast = boost::beast;

// The size limit for the chunk framing between two pieces of body data. It also covers the last
// chunk and its trailers.
constexpr size_t kChunkLinesBytesMax = 4 << 10;
constexpr std::string_view kCrlf = "\r\n";

std::string_view StdView(beast::string_view text) { return {text.data(), text.size()}; }

bool IsDigit(char c) { return c >= '0' && c <= '9'; }
bool IsControl(char c) { return c != '\t' && absl::ascii_iscntrl(static_cast<unsigned char>(c)); }

// Whether each character of `text` is either allowed in a host name (RFC 3986) or listed in `more`.
bool IsUriText(std::string_view text, std::string_view more) {
  constexpr std::string_view kPunctuation = "-._~!$&'()*+,;=";
  const auto is_hex = [text](size_t at) {
    return at < text.size() && absl::ascii_isxdigit(static_cast<unsigned char>(text[at]));
  };
  for (size_t i = 0; i < text.size(); ++i) {
    const char c = text[i];
    if (absl::ascii_isalnum(static_cast<unsigned char>(c))) continue;
    if (kPunctuation.find(c) != text.npos || more.find(c) != text.npos) continue;
    const bool is_escape = c == '%' && is_hex(i + 1) && is_hex(i + 2);
    if (!is_escape) return false;
  }
  return true;
}

// Whether `text` is HOST or HOST:PORT. An IPv6 address is in brackets.
bool IsHostAndPort(std::string_view text) {
  // Strip the port, if there is one.
  const size_t colon = text.find_last_not_of("0123456789");
  if (colon != text.npos && text[colon] == ':') text = text.substr(0, colon);
  if (!text.starts_with('[') || !text.ends_with(']')) return IsUriText(text, "");
  text = text.substr(1, text.size() - 2);
  // An IPv6 address may be followed by a zone ID, as in [fe80::1%eth0].
  const size_t zone = std::min(text.find('%'), text.size());
  in6_addr address{};
  return inet_pton(AF_INET6, std::string(text.substr(0, zone)).c_str(), &address) == 1 &&
         IsUriText(text.substr(zone), "%");
}

class BeastParser final : public Http1Parser, private beast::http::basic_parser<true> {
 public:
  explicit BeastParser(Listener* listener) : listener_(listener) {
    header_limit(UINT32_MAX);  // TakeLine enforces the limits.
    // A streamed body may be endless, so the session limits each message instead.
    body_limit(UINT64_MAX);
  }

  size_t Parse(std::string_view input) override {
    size_t used = 0;
    while (used < input.size() && !is_done() && error_code_ == 0) {
      if (data_left_ > 0) {
        used += Put(input.substr(used));
      } else {
        used += TakeLine(input.substr(used));
      }
      if (error_code_ != 0) listener_->OnRequestRejected(error_code_, error_reason_);
    }
    return used;
  }

  size_t bytes() const override { return sizeof *this + lines_.capacity() + url_host_.capacity(); }

 private:
  using Error = beast::error_code;
  using Text = beast::string_view;

  // Consumes up to one line of headers or chunk framing, and returns the number of bytes consumed.
  // Beast is given only whole lines. With partial lines, it would detect some errors only at the
  // next empty line, which may never come, and Boost before 1.86 would fail an assertion if the
  // last chunk arrived byte by byte.
  size_t TakeLine(std::string_view input) {
    const size_t newline = input.find('\n');
    const std::string_view part = newline == input.npos ? input : input.substr(0, newline + 1);
    lines_ += part;
    line_bytes_ += part.size();
    const bool too_long = line_bytes_ > (in_body_ ? kChunkLinesBytesMax : kHeadBytesMax);
    // Skip empty lines before the request line (RFC 9112, section 2.2).
    if (!begun_ && !too_long && kCrlf.starts_with(lines_)) {
      if (lines_ == kCrlf) lines_.clear();
      return part.size();
    }
    if (!begun_) {
      begun_ = true;
      listener_->OnRequestBegin();
    }
    const bool begins_line = at_line_start_;
    const bool ends_line = part.ends_with('\n');
    at_line_start_ = ends_line;
    if (too_long && in_body_) {
      Reject(400, fmt::format("chunk extensions and trailers are limited to {} bytes",
                              kChunkLinesBytesMax));
    } else if (too_long) {
      Reject(431, fmt::format("request line and headers are limited to {} bytes", kHeadBytesMax));
    } else if (begins_line && (part.front() == ' ' || part.front() == '\t')) {
      Reject(400, "a line must not begin with whitespace");
    } else if (ends_line && !lines_.ends_with(kCrlf)) {
      Reject(400, "a line must end with CRLF");
    } else if (ends_line) {
      lines_.erase(0, Put(lines_));
      if (lines_.empty()) lines_.shrink_to_fit();
      // If Beast wants more input even after an empty line, an earlier line was malformed, for
      // example by an unclosed quoted string.
      if (lines_.ends_with("\r\n\r\n")) Reject(400, "incomplete line");
    }
    return part.size();
  }

  size_t Put(std::string_view input) {
    Error error;
    const size_t used = put(boost::asio::const_buffer(input.data(), input.size()), error);
    if (error && error != beast::http::error::need_more) Reject(400, error.message());
    return used;
  }

  // Records the first error. Beast keeps parsing, but the listener gets no more of the request.
  void Reject(int code, std::string reason) {
    if (error_code_ != 0) return;
    error_code_ = code;
    error_reason_ = std::move(reason);
  }

  // Validates the request target, and reduces a URL to its path and query (RFC 9112, section 3.2).
  void on_request_impl(beast::http::verb verb, Text method, Text sent_target, int version,
                       Error&) override {
    head_.is_http11 = version == 11;
    std::string target(StdView(sent_target));
    const std::string scheme = absl::AsciiStrToLower(target.substr(0, target.find("://")));
    if (scheme.size() < target.size() && (scheme == "http" || scheme == "https")) {
      target.erase(0, scheme.size() + 3);
      url_host_ = target.substr(0, target.find_first_of("/?"));
      target.erase(0, url_host_.size());
      if (!target.starts_with('/')) target.insert(target.begin(), '/');
      if (url_host_.empty() || url_host_.starts_with(':') || !IsHostAndPort(url_host_)) {
        return Reject(400, "invalid host in the URL");
      }
    }
    if (verb == beast::http::verb::connect) return Reject(400, "CONNECT is not supported");
    if (!target.starts_with('/') && (target != "*" || verb != beast::http::verb::options)) {
      return Reject(400, "the target must be a path that begins with /, or a URL");
    }
    if (!IsUriText(target, ":@/?")) {
      return Reject(400, "the target contains a character that must be percent-encoded");
    }
    listener_->OnRequestLine(StdView(method), target);
  }

  void on_field_impl(beast::http::field field, Text name, Text sent_value, Error&) override {
    if (in_body_) return;  // Trailers are ignored.
    std::string_view value = StdView(sent_value);
    if (field == beast::http::field::host) {
      if (has_host_) Reject(400, "duplicate Host header");
      has_host_ = true;
      if (!IsHostAndPort(value)) Reject(400, "the Host header must be HOST or HOST:PORT");
      if (!url_host_.empty()) value = url_host_;
    } else if (field == beast::http::field::content_length) {
      if (!std::ranges::all_of(value, IsDigit)) {
        Reject(400, "Content-Length must be a single number");
      }
    } else if (field == beast::http::field::transfer_encoding) {
      CheckTransferEncoding(absl::AsciiStrToLower(std::string(value)));
    } else if (field == beast::http::field::expect) {
      head_.expects_continue = head_.is_http11 && beast::iequals(sent_value, "100-continue");
    }
    if (error_code_ != 0) return;
    listener_->OnRequestHeader(absl::AsciiStrToLower(std::string(StdView(name))), value);
  }

  // Allows only "chunked" (RFC 9112, sections 6.1 and 6.3). Beast itself rejects a repeated
  // "chunked", and "chunked" together with Content-Length.
  void CheckTransferEncoding(std::string_view value) {
    if (!head_.is_http11) return Reject(400, "Transfer-Encoding is not allowed in HTTP/1.0");
    // A list such as "gzip, chunked" is valid but unsupported (501). Anything else gets 400.
    if (value != "chunked") Reject(chunked() ? 501 : 400, "Transfer-Encoding must be \"chunked\"");
  }

  void on_header_impl(Error&) override {
    if (!has_host_ && head_.is_http11) Reject(400, "missing required Host header");
    if (error_code_ != 0) return;
    if (!has_host_ && !url_host_.empty()) listener_->OnRequestHeader("host", url_host_);
    in_body_ = true;
    line_bytes_ = 0;
    data_left_ = content_length().value_or(0);
    head_.keep_alive = keep_alive();
    head_.upgrades = head_.is_http11 && upgrade() && data_left_ == 0 && !chunked();
    listener_->OnRequestHead(head_);
  }

  void on_chunk_header_impl(uint64_t size, Text extensions, Error&) override {
    if (std::ranges::any_of(StdView(extensions), IsControl)) {
      Reject(400, "control character in a chunk extension");
    }
    data_left_ = size;
  }

  size_t on_body_impl(Text data, Error&) override {
    data_left_ -= data.size();
    line_bytes_ = 0;
    listener_->OnRequestData(StdView(data));
    return data.size();
  }
  size_t on_chunk_body_impl(uint64_t, Text data, Error& error) override {
    return on_body_impl(data, error);
  }

  void on_finish_impl(Error&) override {
    if (error_code_ == 0) listener_->OnRequestEnd();
  }

  void on_response_impl(int, Text, int, Error&) override {}
  void on_body_init_impl(const boost::optional<uint64_t>&, Error&) override {}
#if BOOST_VERSION >= 109000
  void on_trailer_field_impl(beast::http::field, Text, Text, Error&) override {}
#endif

  Listener* const listener_;
  bool begun_ = false;
  bool in_body_ = false;
  bool at_line_start_ = true;
  std::string lines_;  // The input that Beast has not taken yet.
  // Non-body bytes read so far in the headers, or since the last body data.
  size_t line_bytes_ = 0;
  uint64_t data_left_ = 0;  // The remaining bytes of the body or the chunk.

  Head head_;
  bool has_host_ = false;
  std::string url_host_;  // The host from an absolute URL. It overrides the Host header.

  int error_code_ = 0;  // The HTTP error status, or 0 if the request is valid so far.
  std::string error_reason_;
};

}  // namespace

std::unique_ptr<Http1Parser> Http1Parser::Make(Listener* listener) {
  return std::make_unique<BeastParser>(listener);
}

std::string_view ReasonPhrase(int code) {
  return StdView(beast::http::obsolete_reason(static_cast<beast::http::status>(code)));
}

}  // namespace kv::api
