// The settings from --enable-distributed-tracing and the --distributed-tracing-* flags.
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
  // LoadConfig supplies the defaults for `service_name` and `instance_id`.
  std::string service_name;
  std::string instance_id;
  // How many requests per million to trace. It applies only to requests without a trace context;
  // for the others, the client decides.
  uint32_t sampling_rate = 0;
};

}  // namespace kv::tracing
