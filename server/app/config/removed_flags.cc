// Flags that earlier releases of kvd had.
//
// An upgrade often starts the new binary with the old settings, for example from the previous
// release's Helm chart or systemd unit. kvd therefore ignores a removed flag with a warning if that
// is harmless, and fails to start only if the user relies on the value's effect. Both messages say
// what replaces the flag.
#include <fmt/format.h>

#include <algorithm>
#include <functional>
#include <string>
#include <string_view>
#include <utility>

#include "absl/strings/numbers.h"
#include "base/text.h"
#include "server/app/config/flags.h"

namespace kv {
namespace {

// Defines a removed flag. `advice` is appended to the warning or error, and tells the user what to
// do instead.
Flag Removed(std::string_view name, std::function<bool(std::string_view value)> is_harmless,
             std::string_view advice, cli::Type type = cli::Type::kString) {
  Flag flag(name, FlagSupport::kRemoved, type, advice);
  flag.is_harmless = std::move(is_harmless);
  return flag;
}

bool AlwaysHarmless(std::string_view /*value*/) { return true; }

// Defines a removed duration flag. kvd now uses `multiple` times `timeout` (--membership-timeout)
// in its place. If the flag asks for more than that, `timeout` is raised to match, because giving
// up on a member early would be unsafe. Rejecting the flag instead would break the 0.3.0 Helm
// chart, which cannot set --membership-timeout.
Flag RemovedTimer(std::string_view name, int multiple, absl::Duration& timeout) {
  Flag flag(name, FlagSupport::kRemoved, cli::Type::kString, "");
  flag.apply = [multiple, &timeout](std::string_view value) {
    timeout = std::max(timeout, ParseDuration(value).value_or(absl::ZeroDuration()) / multiple);
    return Adjusted(
        fmt::format("this flag no longer exists; replace it with --membership-timeout={}",
                    absl::FormatDuration(timeout)));
  };
  return flag;
}

}  // namespace

Flags RemovedFlags(Config& config) {
  // A --memory-limit-fraction below today's default of 50% can't be ignored: kvd would use more
  // memory than the user allowed, and the container could be killed.
  const auto uses_no_more_memory = [&config](std::string_view value) {
    if (config.memory_bytes != 0 || config.memory_limit_bytes == 0) {
      return true;  // The fraction had no effect with --memory-bytes or without a memory limit.
    }
    double fraction = 0;
    return absl::SimpleAtod(std::string(value), &fraction) && fraction >= 0.5;
  };
  // A custom --bootstrap-marker-name can't be ignored: kvd would miss the ConfigMap that records
  // that the cluster exists, and could bootstrap a second cluster.
  const auto is_same_config_map = [&config](std::string_view value) {
    const DiscoveryConfig& discovery = config.discovery;
    return discovery.statefulset.empty() || !discovery.marker || value == discovery.MarkerName();
  };
  absl::Duration& timeout = config.node.membership.reconciler.membership_timeout;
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
      RemovedTimer("membership-replace-after-inactive", 1, timeout),
      RemovedTimer("membership-stability-window", 3, timeout),
      RemovedTimer("membership-unreachable-before-remove", 3, timeout),
      Removed("desired-replicas-poll-interval", AlwaysHarmless,
              "remove it, because the leader polls once per --membership-timeout"),
      Removed("memory-limit-fraction", uses_no_more_memory,
              "replace it with --memory-bytes, which defaults to 50% of the container's limit"),
      Removed("shutdown-leave-timeout", AlwaysHarmless,
              "remove it, because a member that is scaled down waits 45s for its removal"),
  };
}

}  // namespace kv
