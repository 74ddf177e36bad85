#include "server/http/http1_session.h"

#include <fmt/format.h>

#include <algorithm>
#include <charconv>
#include <cstdint>
#include <optional>
#include <utility>

#include "server/http/loop.h"

namespace kv::api {
namespace {

constexpr size_t kHeadBytesMax = 16 << 10;  // Request line and headers.

std::string_view Reason(int code) {
  switch (code) {
    case 200:
      return "OK";
    case 400:
      return "Bad Request";
    case 404:
      return "Not Found";
    case 405:
      return "Method Not Allowed";
    case 431:
      return "Request Header Fields Too Large";
    default:
      return "Service Unavailable";
  }
}

std::string PercentDecode(std::string_view text) {
  std::string decoded;
  for (size_t i = 0; i < text.size(); ++i) {
    const std::string_view hex = text.substr(i + 1, 2);
    const char* const end = hex.data() + hex.size();
    uint8_t byte = 0;
    if (text[i] == '%' && hex.size() == 2 && std::from_chars(end - 2, end, byte, 16).ptr == end) {
      decoded += static_cast<char>(byte);
      i += 2;
    } else {
      decoded += text[i] == '+' ? ' ' : text[i];
    }
  }
  return decoded;
}

// Parses the request line. Nothing if it is not HTTP/1.
std::optional<HttpRequest> ParseRequest(std::string_view head) {
  const std::string_view line = head.substr(0, head.find_first_of("\r\n"));
  const size_t first = line.find(' ');
  const size_t last = line.rfind(' ');
  if (first == 0 || first == std::string_view::npos || last == first) return std::nullopt;
  const std::string_view target = line.substr(first + 1, last - first - 1);
  if (!line.substr(last + 1).starts_with("HTTP/1.") || !target.starts_with('/')) {
    return std::nullopt;
  }
  const size_t question = std::min(target.find('?'), target.size());
  HttpRequest request{.method = std::string(line.substr(0, first)),
                      .path = PercentDecode(target.substr(0, question)),
                      .query = {}};
  std::string_view query = target.substr(std::min(question + 1, target.size()));
  while (!query.empty()) {
    const std::string_view pair = query.substr(0, query.find('&'));
    query.remove_prefix(std::min(pair.size() + 1, query.size()));
    const size_t equals = std::min(pair.find('='), pair.size());
    request.query.emplace(PercentDecode(pair.substr(0, equals)),
                          PercentDecode(pair.substr(std::min(equals + 1, pair.size()))));
  }
  return request;
}

}  // namespace

bool Http1Session::Receive(std::string_view bytes) {
  if (stage_ != Stage::kReading) return true;
  input_ += bytes;
  const size_t end = input_.find("\r\n\r\n");
  if (end != std::string::npos && end + 4 <= kHeadBytesMax) {
    Handle(std::string_view(input_).substr(0, end));
  } else if (input_.size() >= kHeadBytesMax) {
    Respond(
        {431, fmt::format("request line and headers are limited to {} bytes\n", kHeadBytesMax)});
  }
  return true;
}

void Http1Session::Handle(std::string_view head) {
  const std::optional<HttpRequest> request = ParseRequest(head);
  if (!request) return Respond({400, "not an HTTP/1 request\n"});
  wants_body_ = request->method != "HEAD";
  if (request->method != "GET" && wants_body_) return Respond({405, "Method Not Allowed\n"});
  const HttpRoutes& routes = loop_->routes();
  auto route = routes.find(request->path);
  if (route == routes.end()) {
    route = routes.find(request->path.substr(0, request->path.rfind('/') + 1));
  }
  if (route == routes.end()) return Respond({404, "404 page not found\n"});
  stage_ = Stage::kHandling;
  respond_by_ = loop_->now() + loop_->options().handler_timeout;
  connection_->CloseAt(absl::InfiniteDuration());
  route->second(*request, [queue = loop_->queue(), self = weak_from_this()](HttpResponse response) {
    queue->Post([self, response = std::move(response)] {
      const std::shared_ptr<Http1Session> session = self.lock();
      if (session != nullptr && session->stage_ == Stage::kHandling) session->Respond(response);
    });
  });
}

void Http1Session::Respond(const HttpResponse& response) {
  stage_ = Stage::kWriting;
  output_ = fmt::format(
      "HTTP/1.1 {} {}\r\nContent-Type: {}\r\nX-Content-Type-Options: nosniff\r\n"
      "Content-Length: {}\r\nConnection: close\r\n{}\r\n",
      response.code, Reason(response.code), response.content_type, response.body.size(),
      response.code == 405 ? "Allow: GET, HEAD\r\n" : "");
  if (wants_body_) output_ += response.body;
  connection_->SendSoon();
}

bool Http1Session::FillOutput() {
  std::vector<uint8_t>& out = loop_->out_buffer();
  const std::string_view part = std::string_view(output_).substr(sent_, out.capacity());
  out.assign(part.begin(), part.end());
  sent_ += part.size();
  if (!part.empty()) connection_->CloseAt(loop_->now() + loop_->options().idle_call_timeout);
  return true;
}

bool Http1Session::Tick() {
  if (stage_ == Stage::kHandling && loop_->now() >= respond_by_) {
    Respond({503, fmt::format("no response within {}\n",
                              absl::FormatDuration(loop_->options().handler_timeout))});
  }
  return true;
}

void Http1Session::Drain() {
  if (stage_ == Stage::kReading) connection_->Close();
}

}  // namespace kv::api
