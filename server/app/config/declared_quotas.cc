#include "server/app/config/declared_quotas.h"

#include <yaml-cpp/yaml.h>

#include <algorithm>

#include "base/byte_size.h"
#include "server/kv/quota_commands.h"

namespace kv {
namespace {

absl::Status ReadQuotaLimits(const YAML::Node& limits, Quota& quota) {
  if (!limits.IsMap()) return InvalidArgument("must be a map such as {bytes: 1GiB}");
  for (const auto& entry : limits) {
    const std::string name = entry.first.Scalar();
    const std::string text = entry.second.Scalar();
    const bool is_size = name == "bytes";
    if (!is_size && name != "keys" && name != "writes-per-second") {
      return InvalidArgument("\"{}\" must be bytes, keys or writes-per-second", name);
    }
    const int64_t limit = (is_size ? ParseBytes(text) : ParseNumber<int64_t>(text)).value_or(-1);
    if (limit < 0) {
      return InvalidArgument("{} must be a whole number such as 500{}", name, is_size ? "MiB" : "");
    }
    if (is_size) {
      quota.bytes = limit;
    } else if (name == "keys") {
      quota.keys = limit;
    } else {
      quota.writes_per_second = limit;
    }
  }
  return CheckQuota(quota);
}

}  // namespace

absl::Status ReadDeclaredQuotas(std::string_view text, std::vector<Quota>& target) {
  target.clear();
  try {
    const YAML::Node map = YAML::Load(std::string(text));
    if (!map.IsNull() && !map.IsMap()) {
      return InvalidArgument("must be a map such as {/shop/: {bytes: 1GiB}}");
    }
    if (map.size() > kQuotasMax) return InvalidArgument("must have at most {} quotas", kQuotasMax);
    for (const auto& entry : map) {
      Quota& quota = target.emplace_back(Quota{.prefix = entry.first.Scalar()});
      const absl::Status read = ReadQuotaLimits(entry.second, quota);
      if (!read.ok()) return InvalidArgument("quota for {}: {}", quota.prefix, Message(read));
    }
  } catch (const YAML::Exception& error) {
    return InvalidArgument("not valid YAML: {}", error.msg);
  }
  std::ranges::sort(target, {}, &Quota::prefix);
  // After sorting, any overlap shows up as a prefix directly followed by a longer form of itself.
  const auto outer = std::ranges::adjacent_find(
      target, [](const Quota& a, const Quota& b) { return b.prefix.starts_with(a.prefix); });
  if (outer == target.end()) return absl::OkStatus();
  return InvalidArgument("the prefixes {} and {} overlap", outer[0].prefix, outer[1].prefix);
}

}  // namespace kv
