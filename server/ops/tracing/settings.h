// --enable-distributed-tracing and its flags.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/url.h"

namespace kv::tracing {

inline constexpr uint32_t kSampleAll = 1'000'000;

struct Settings {
  bool enabled = false;
  std::optional<Url> collector = Url{"localhost", 4317};  // Unset if the address is unusable.
  std::string service_name;                               // LoadConfig fills in both defaults.
  std::string instance_id;
  uint32_t sampling_rate = 0;  // Sampled requests per million, among those without a parent.
};

}  // namespace kv::tracing
