// Parses one HTTP/1 request and rejects anything that RFC 9112 forbids, so that a proxy in front of
// kvd can't split the same bytes into different requests (request smuggling).
//
// The result is the same no matter how the input is divided among calls to Parse. Only
// http1_parser.cc includes Boost.Beast, because its headers are slow to compile.
#pragma once

#include <cstddef>
#include <memory>
#include <string_view>

namespace kv::api {

class Http1Parser {
 public:
  static constexpr size_t kHeadBytesMax = 64 << 10;  // The limit for request line and headers.

  struct Head {
    bool is_http11 = false;  // False for HTTP/1.0.
    bool keep_alive = false;
    bool expects_continue = false;
    bool upgrades = false;  // An HTTP/1.1 protocol upgrade request without a body.
  };

  // Receives the parts of the request in this order. Callbacks must not destroy the parser.
  class Listener {
   public:
    virtual ~Listener() = default;
    virtual void OnRequestBegin() = 0;  // Called at the first byte after any leading empty lines.
    // `target` is the path and query, even if the client sent an absolute URL.
    virtual void OnRequestLine(std::string_view method, std::string_view target) = 0;
    // `name` is in lower case. Trailers are not reported.
    virtual void OnRequestHeader(std::string_view name, std::string_view value) = 0;
    virtual void OnRequestHead(const Head& head) = 0;  // The headers are complete and valid.
    virtual void OnRequestData(std::string_view bytes) = 0;
    virtual void OnRequestEnd() = 0;
    // Ends an invalid request, at any time after OnRequestBegin. `code` is an HTTP status code.
    virtual void OnRequestRejected(int code, std::string_view reason) = 0;
  };

  static std::unique_ptr<Http1Parser> Make(Listener* listener);
  virtual ~Http1Parser() = default;

  // Returns the bytes consumed, which is all of them unless the request has ended or was rejected.
  virtual size_t Parse(std::string_view bytes) = 0;
  virtual size_t bytes() const = 0;  // Memory in use.
};

std::string_view ReasonPhrase(int code);  // For example, returns "Not Found" for 404.

}  // namespace kv::api
