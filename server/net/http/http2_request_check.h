// Checks that one HTTP/2 request is not malformed (RFC 9113, sections 8.1 to 8.3 and 8.5).
//
// nghttp2 has the same checks, but they also require :authority to be a valid host and port, and no
// option turns off only that rule. It would reject version 3.5.0 of etcd's Go client, which sends
// "#initially=[127.0.0.1:2379]". Here, as in etcd, :authority may be any valid header value.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string_view>

namespace kv::api {

// Each function returns false if it finds the request malformed.
class Http2RequestCheck {
 public:
  bool AddHeader(std::string_view name, std::string_view value);  // Also takes trailers.
  bool EndHeaders();                                              // Do not call it for trailers.
  bool AddData(size_t bytes);
  bool EndStream() const { return data_left_.value_or(0) == 0; }

  bool has_authority() const { return (seen_ & kAuthority) != 0; }

 private:
  // The bits of `seen_`, one for each header that may appear only once.
  static constexpr unsigned kMethod = 1, kScheme = 2, kPath = 4, kAuthority = 8, kHost = 16;

  bool AddPseudoHeader(std::string_view name, std::string_view value);
  bool AddOnce(unsigned header);

  unsigned seen_ = 0;
  bool pseudo_headers_ended_ = false;
  bool is_connect_ = false;
  bool is_options_ = false;
  bool path_is_asterisk_ = false;
  std::optional<uint64_t> data_left_;  // The bytes of content-length that have not arrived.
};

}  // namespace kv::api
