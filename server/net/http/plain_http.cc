#include "server/net/http/plain_http.h"

#include <fmt/format.h>

#include <google/protobuf/util/json_util.h>
#include <algorithm>
#include <array>
#include <cstdint>
#include <nlohmann/json.hpp>

#include "absl/strings/match.h"
#include "base/status.h"
#include "base/text.h"
#include "proto/error_details.h"

namespace kv::api {
namespace {

constexpr size_t kQueryParametersMax = 64;  // Further parameters are ignored.
// JSON nesting is limited here, because protobuf's JSON parser doesn't limit nested arrays.
constexpr int kJsonDepthMax = 200;

int HttpCodeOf(absl::StatusCode code) {
  constexpr std::array kByGrpcCode = {200, 499, 500, 400, 504, 404, 409, 403, 429,
                                      400, 409, 400, 501, 500, 503, 500, 401};
  const auto number = static_cast<size_t>(code);
  return number < kByGrpcCode.size() ? kByGrpcCode[number] : 500;
}

std::string PercentDecode(std::string_view text) {
  std::string decoded;
  for (size_t i = 0; i < text.size(); ++i) {
    const std::string_view hex = text.substr(i + 1, 2);
    const bool escapes = text[i] == '%' && hex.size() == 2;
    if (const auto byte = escapes ? ParseNumber<uint8_t>(hex, 16) : std::nullopt) {
      decoded += static_cast<char>(*byte);
      i += 2;
    } else {
      decoded += text[i] == '+' ? ' ' : text[i];
    }
  }
  return decoded;
}

std::string DetailsAsJson(const absl::Status& status) {
  google::protobuf::util::JsonPrintOptions options;
  options.preserve_proto_field_names = true;
  std::string json;
  const bool printed =
      google::protobuf::util::MessageToJsonString(DetailsOf(status), &json, options).ok();
  return printed ? json : "{}";
}

}  // namespace

absl::Status JsonSplitter::Add(std::string_view bytes, size_t bytes_max,
                               MessageDeframer& messages) {
  while (!bytes.empty()) {
    // Skip ignored input and the white space between objects. Skipped bytes count toward the limit.
    size_t skipped = 0;
    if (ignores_rest_) {
      skipped = bytes.size();
    } else if (depth_ == 0 && !keeps_whole_) {
      skipped = std::min(bytes.find_first_not_of(" \t\r\n"), bytes.size());
    }
    const bool ignored = skipped > 0;
    size_t size = skipped;
    if (!ignored) size = keeps_whole_ ? bytes.size() : Scan(bytes);
    received_ += size;
    if (received_ > bytes_max) {
      return MessageTooLarge(
          fmt::format("the JSON text of the request is larger than {} bytes", bytes_max));
    }
    if (!ignored) text_ += bytes.substr(0, size);
    if (!ignored && depth_ == 0 && !keeps_whole_) Emit(messages);
    bytes.remove_prefix(size);
  }
  return absl::OkStatus();
}

size_t JsonSplitter::Scan(std::string_view bytes) {
  const auto is_special = [](char c) { return c == '"' || c == '\\'; };
  for (auto at = bytes.begin(); at != bytes.end(); ++at) {
    if (escaped_) {
      escaped_ = false;
      continue;
    }
    if (in_string_) {
      at = std::find_if(at, bytes.end(), is_special);
      if (at == bytes.end()) break;
      escaped_ = *at == '\\';
      // `*at` is a backslash, which keeps us in the string, or else the closing quote.
      in_string_ = escaped_;
      continue;
    }
    // Give up on text that is not an object, is nested too deeply, or has single quotes. Protobuf
    // accepts single-quoted strings, which could hide brackets from the depth count.
    ignores_rest_ = (depth_ == 0 && *at != '{') || depth_ > kJsonDepthMax || *at == '\'';
    in_string_ = *at == '"';
    if (*at == '{' || *at == '[') ++depth_;
    if (*at == '}' || *at == ']') --depth_;
    if (ignores_rest_) depth_ = 0;
    if (depth_ == 0) return static_cast<size_t>(at - bytes.begin()) + 1;
  }
  return bytes.size();
}

void JsonSplitter::Finish(MessageDeframer& messages) {
  if (Trim(text_).empty() && !accepts_many_ && !ignores_rest_) text_.append("{}");
  if (!text_.empty()) Emit(messages);
}

void JsonSplitter::Emit(MessageDeframer& messages) {
  if (!accepts_many_) ignores_rest_ = true;
  received_ = 0;
  messages.AddWhole(std::exchange(text_, {}));
}

void PlainHttp::BeginJson(const absl::Status& status) {
  code = HttpCodeOf(status.code());
  headers.emplace_back("Content-Type", "application/json");
  if (status.ok()) headers.emplace_back("Grpc-Metadata-Content-Type", "application/grpc");
  if (!status.ok()) headers.emplace_back("Kvd-Error", DetailsAsJson(status));
  if (code == 401) headers.emplace_back("Www-Authenticate", PercentEncode(Message(status)));
}

std::string PlainHttp::ErrorBody(const absl::Status& status) const {
  // The body of etcd's methods stays as etcd sends it.
  const bool is_own = ParseTarget(target).path.find("/kvd/") != std::string::npos;
  const std::string error = fmt::format(R"({{"code":{},"message":{}{}}})", status.raw_code(),
                                        QuoteJson(TextForClients(status)),
                                        is_own ? R"(,"details":)" + DetailsAsJson(status) : "");
  return streams ? fmt::format("{{\"error\":{}}}\n", error) : error;
}

void PlainHttp::AddCors(const std::vector<std::string>& allowed) {
  auto found = std::ranges::find(allowed, "*");
  if (found == allowed.end() && !allowed.empty()) {
    headers.emplace_back("Vary", "Origin");
    found = std::ranges::find(allowed, origin);
  }
  if (found == allowed.end()) return;
  headers.emplace_back("Access-Control-Allow-Origin", *found);
  headers.emplace_back("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE");
  headers.emplace_back("Access-Control-Allow-Headers", "accept, content-type, authorization");
}

HttpRequest ParseTarget(std::string_view target) {
  const size_t question = std::min(target.find('?'), target.size());
  HttpRequest request{.path = PercentDecode(target.substr(0, question)), .query = {}};
  std::string_view query = target.substr(std::min(question + 1, target.size()));
  while (!query.empty() && request.query.size() < kQueryParametersMax) {
    const std::string_view pair = query.substr(0, query.find('&'));
    query.remove_prefix(std::min(pair.size() + 1, query.size()));
    const size_t equals = std::min(pair.find('='), pair.size());
    request.query.emplace(PercentDecode(pair.substr(0, equals)),
                          PercentDecode(pair.substr(std::min(equals + 1, pair.size()))));
  }
  return request;
}

std::string_view HostOfAuthority(std::string_view authority) {
  return authority.starts_with('[') ? authority.substr(1, authority.find(']') - 1)
                                    : authority.substr(0, authority.find(':'));
}

bool IsHostAllowed(const std::vector<std::string>& allowed, std::string_view authority) {
  const std::string_view host = HostOfAuthority(authority);
  return std::ranges::any_of(allowed, [host](const std::string& name) {
    return absl::EqualsIgnoreCase(name, {host.data(), host.size()});
  });
}

std::string QuoteJson(std::string_view text) {
  using nlohmann::json;
  return json(text).dump(/*indent=*/-1, ' ', /*ensure_ascii=*/false,
                         json::error_handler_t::replace);
}

}  // namespace kv::api
