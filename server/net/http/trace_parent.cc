#include "server/net/http/trace_parent.h"

#include <algorithm>

#include "base/text.h"

namespace kv::api {

TraceParent ParseTraceParent(std::string_view text) {
  // The header consists of a version, a trace ID, a span ID and flags, all in lowercase hex.
  constexpr std::string_view kForm = "vv-tttttttttttttttttttttttttttttttt-ssssssssssssssss-ff";
  const auto fits = [](char form, char c) {
    if (form == '-') return c == '-';
    return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'f');
  };
  if (!std::ranges::equal(kForm, text.substr(0, kForm.size()), fits)) return {};
  // Version ff is forbidden. Versions after 00 may append fields.
  if (text.starts_with("ff")) return {};
  if (text.size() > kForm.size() && (text.starts_with("00") || text[kForm.size()] != '-'))
    return {};
  const auto hex = [&](size_t at) { return *ParseNumber<uint64_t>(text.substr(at, 16), 16); };
  return {.trace_high = hex(3),
          .trace_low = hex(19),
          .span = hex(36),
          .sampled = (*ParseNumber<int>(text.substr(53, 2), 16) & 1) != 0};
}

}  // namespace kv::api
