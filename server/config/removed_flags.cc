#include "server/config/removed_flags.h"

#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "absl/strings/numbers.h"
#include "base/text.h"

namespace kv {
namespace {

// `advice` completes a message, so it names the replacement and the next step.
Flag Removed(std::string_view name, std::function<bool(std::string_view value)> is_harmless,
             std::string_view advice, cli::Type type = cli::Type::kString) {
  Flag flag(name, FlagStance::kRemoved, type, advice);
  flag.is_harmless = std::move(is_harmless);
  return flag;
}

bool AlwaysHarmless(std::string_view /*value*/) { return true; }

bool IsAtMost(std::string_view value, absl::Duration limit) {
  const std::optional<absl::Duration> duration = ParseDuration(value);
  return duration && *duration <= limit;
}

}  // namespace

Flags RemovedFlags(const Config& config) {
  // Waiting longer than the user asked is safe, but giving up on a member earlier is not.
  const auto replaces_no_earlier = [&config](std::string_view value) {
    return IsAtMost(value, config.node.reconciler.membership_timeout);
  };
  const auto removes_no_earlier = [&config](std::string_view value) {
    return IsAtMost(value, config.node.reconciler.removal_timeout());
  };
  // With more memory than the user allowed, the container could be killed.
  const auto uses_no_more_memory = [&config](std::string_view value) {
    if (config.memory_bytes != 0) return true;  // The fraction had no effect.
    double fraction = 0;
    return absl::SimpleAtod(std::string(value), &fraction) && fraction >= 0.5;
  };
  // Only the old ConfigMap shows that a cluster exists, which prevents bootstrapping a second one.
  const auto is_same_config_map = [&config](std::string_view value) {
    return !config.discovery.marker || value == config.discovery.MarkerName();
  };
  constexpr std::string_view kRemovalAdvice =
      "replace it with --membership-timeout; a surplus member is removed after 3 times that long";
  // All of these were removed in 0.4.0.
  return {
      Removed("lease-reads", AlwaysHarmless,
              "remove it, because linearizable reads always use ReadIndex", cli::Type::kBool),
      Removed("bootstrap-max-founders", AlwaysHarmless,
              "remove it, because up to 3 members bootstrap a cluster and the others join them"),
      Removed("bootstrap-marker-name", is_same_config_map,
              "remove it, and make sure that the ConfigMap is named <statefulset>-cluster; if it "
              "has another name, first copy it and let the members' Role get and patch the copy"),
      Removed("max-catching-up", AlwaysHarmless,
              "remove it, because up to 2 new members always copy the data at a time"),
      Removed("membership-replace-after-inactive", replaces_no_earlier,
              "replace it with --membership-timeout"),
      Removed("membership-stability-window", removes_no_earlier, kRemovalAdvice),
      Removed("membership-unreachable-before-remove", removes_no_earlier, kRemovalAdvice),
      Removed("desired-replicas-poll-interval", AlwaysHarmless,
              "remove it, because the leader polls once per --membership-timeout"),
      Removed("memory-limit-fraction", uses_no_more_memory,
              "replace it with --memory-bytes, which defaults to 50% of the container's limit"),
      Removed("shutdown-leave-timeout", AlwaysHarmless,
              "remove it, because a member that is scaled down waits 45s for its removal"),
  };
}

}  // namespace kv
