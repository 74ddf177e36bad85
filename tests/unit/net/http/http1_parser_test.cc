// tests/system/hostile/malformed_test.py has the table of valid and invalid requests. A socket may
// join small pieces, so only this test controls how a request is split.
#include "server/net/http/http1_parser.h"

#include <fmt/format.h>

#include <catch2/catch_test_macros.hpp>
#include <memory>
#include <string>
#include <string_view>

namespace kv::api {
namespace {

struct RequestParts final : Http1Parser::Listener {
  void OnRequestBegin() override { text += "<"; }
  void OnRequestLine(std::string_view method, std::string_view target) override {
    text += fmt::format("{} {}|", method, target);
  }
  void OnRequestHeader(std::string_view name, std::string_view value) override {
    if (name == "host") text += fmt::format("{}|", value);
  }
  void OnRequestHead(const Http1Parser::Head& head) override {
    text += head.keep_alive ? "keep|" : "close|";
  }
  void OnRequestData(std::string_view bytes) override { text += bytes; }
  void OnRequestEnd() override { text += ">"; }
  void OnRequestRejected(int code, std::string_view reason) override {
    text = fmt::format("{} {}", code, reason);
  }

  std::string text;
};

// Checks the reported parts for all sizes of pieces. A valid request must leave the next one alone.
void CheckParts(const std::string& request, const std::string& expected) {
  const std::string input = expected.ends_with('>') ? request + "GET" : request;
  for (size_t size = 1; size <= input.size(); ++size) {
    RequestParts parts;
    const std::unique_ptr<Http1Parser> parser = Http1Parser::Make(&parts);
    size_t used = 0;
    for (size_t at = 0; at < input.size(); at += size)
      used += parser->Parse(input.substr(at, size));
    INFO("pieces of " << size << " bytes");
    REQUIRE(parts.text == expected);
    if (expected.ends_with('>')) REQUIRE(used == request.size());
  }
}

constexpr char kChunkedHead[] = "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n";

TEST_CASE("a valid HTTP/1 request may arrive in any pieces") {
  CheckParts("\r\nGET /a?b HTTP/1.0\r\n\r\n", "<GET /a?b|close|>");
  CheckParts("POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\n \n\r",
             "<POST /|h|keep| \n\r>");
  CheckParts(std::string(kChunkedHead) + "0\r\n\r\n", "<POST /|h|keep|>");
  CheckParts(std::string(kChunkedHead) + "1;a=\"b\"\r\nx\r\n2\r\nyz\r\n0\r\nHost: other\r\n\r\n",
             "<POST /|h|keep|xyz>");
}

TEST_CASE("the host of a URL replaces the header Host") {
  CheckParts("GET http://u:1?a HTTP/1.1\r\nHost: h\r\n\r\n", "<GET /?a|u:1|keep|>");
  CheckParts("GET http://u/a HTTP/1.0\r\n\r\n", "<GET /a|u|close|>");
}

TEST_CASE("an invalid HTTP/1 request is refused without further input") {
  CheckParts("GET / HTTP/1.0\n", "400 a line must end with CRLF");
  CheckParts("GET / H\r\n\r\n", "400 incomplete line");
  CheckParts("GET / HTTP/1.1\r\n\r\n", "400 missing required Host header");
  CheckParts(std::string(kChunkedHead) + "0;a=\"\r\n\r\n", "400 incomplete line");
}

}  // namespace
}  // namespace kv::api
