// The table of all flags: name, default, help text and parser. backup.cc, discovery.cc and
// security.cc add the flags of their subjects.
//
// The table also lists the etcd flags that kvd ignores or rejects. A parser's error only describes
// the allowed values ("must be …"), and the caller adds the flag's name and the given value.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

#include "base/flags/flags.h"
#include "base/status.h"
#include "server/app/config/config.h"
#include "server/app/config/values.h"

namespace kv {

enum class FlagSupport {
  kUsed,
  kIgnored,      // kvd accepts the flag with a warning. `help` is the reason.
  kUnsupported,  // Accepted only if empty or set to an etcd default. `help` is the alternative.
};

// Binds a flag to a Config field. `read` parses a value and stores it in that field.
struct Binding {
  FlagReader read = nullptr;
  cli::Type type = cli::Type::kString;
  Binding As(cli::Type other) const { return {read, other}; }
  // For a number of bytes or of time units: also accepts 2Gi or 5s.
  Binding OrSize() const {
    return {[bytes = read](std::string_view text) { return ReadWithSizeUnit(text, bytes); }, type};
  }
  Binding OrDuration(absl::Duration unit) const {
    return {
        [=, count = read](std::string_view text) { return ReadWithTimeUnit(text, unit, count); },
        type};
  }
};

// Returns a binding that calls read(text, limits..., target). If `target` is a vector, the flag is
// a list.
template <typename Target, typename Read, typename... Limits>
Binding Into(Target& target, Read read, Limits... limits) {
  constexpr bool kIsList = requires { target.emplace_back(); };
  return {
      [&target, read, limits...](std::string_view text) { return read(text, limits..., target); },
      kIsList ? cli::Type::kList : cli::Type::kString};
}

// Binds a string or a boolean. The caller validates a boolean's text before it calls `read`.
template <typename Target>
Binding Into(Target& target) {
  constexpr bool kIsText = std::is_same_v<Target, std::string>;
  const auto read = [&target](std::string_view text) {
    if constexpr (kIsText) {
      target = text;
    } else {
      target = ParseBool(text).value_or(false);
    }
    return absl::OkStatus();
  };
  return {read, kIsText ? cli::Type::kString : cli::Type::kBool};
}
template <typename Number>
Binding IntoNumber(Number& target, std::type_identity_t<Number> low,
                   std::type_identity_t<Number> high, std::string_view unit = "") {
  return Into(target, ReadNumber<Number>, low, high, unit);
}
template <typename Number>
Binding IntoClamped(Number& target, std::type_identity_t<Number> low,
                    std::type_identity_t<Number> high, std::string_view unit = "") {
  return Into(target, ReadClampedNumber<Number>, low, high, unit);
}

// Binds a duration that is clamped to [low, one year]. As in etcd, a plain integer in a YAML file
// means nanoseconds.
inline Binding IntoClamped(absl::Duration& target, absl::Duration low) {
  return Into(target, ReadClampedDuration, low).As(cli::Type::kDuration);
}

// The definition of a flag. `default_text` is only for help and error messages. The actual default
// is the initial value of the Config field.
struct Flag : cli::Flag {
  Flag(std::string_view long_name, Binding binding, std::string_view description,
       std::string_view default_text, std::string_view heading, bool may_reload = false)
      : cli::Flag{long_name, binding.type, description, default_text, 0, heading},
        apply(std::move(binding.read)),
        reloadable(may_reload) {}
  // Describes a flag that kvd does not use.
  Flag(std::string_view long_name, FlagSupport treatment, cli::Type syntax, std::string_view reason,
       std::string_view etcd_default = {})
      : cli::Flag{long_name, syntax, reason, etcd_default}, support(treatment) {}

  FlagSupport support = FlagSupport::kUsed;
  // Parses and stores a value. Null for most flags that kvd does not use, and for --config-file and
  // --runtime-config-file.
  decltype(Binding::read) apply;
  // Whether the flag is allowed in --runtime-config-file.
  bool reloadable = false;
  // If true, a misspelling of this flag is an error even where etcd ignores it, or kvd would run
  // unprotected. It is not set for short names such as "cors", which resemble too many other words.
  bool for_security = false;
};

inline Flag ForSecurity(Flag flag) {
  flag.for_security = true;
  return flag;
}

// Whether the flag is --config-file or --runtime-config-file. Neither may be set in a file.
inline bool NamesFile(const Flag& flag) {
  return flag.support == FlagSupport::kUsed && !flag.apply;
}

using Flags = std::vector<Flag>;

inline constexpr uint16_t kDefaultClientPort = 2379;
inline constexpr char kAllAddresses[] = "0.0.0.0";

// Returns the flags that kvd uses, and then those that only etcd has. They write into `config`,
// which must outlive them.
Flags MakeFlags(Config& config);
// The parts of the table that are defined in other files.
Flags BackupFlags(Config& config);
Flags DiscoveryFlags(Config& config);
Flags SecurityFlags(Config& config);

// Whether etcd also has this flag and would accept `value` for it.
bool IsEtcdFlag(const Flag& flag, std::string_view value);
// Strips one "experimental-" prefix, which many flags had in older etcd releases.
std::string_view WithoutExperimental(std::string_view name);
// Looks up a flag by its current name or by an old etcd name, such as experimental-NAME. Returns
// null if there is no such flag.
const Flag* FindFlag(const Flags& flags, std::string_view name);

// Parses --auto-compaction-retention in the unit that --auto-compaction-mode selects. Error
// messages already include both flags.
absl::Status ReadAutoCompaction(Config& config);
// Rejects contradictory backup settings and warns about a missing encryption key. Reads no files.
absl::Status CheckBackup(const ConfigSources& sources, Config& config);
// Rejects TLS and auth settings that contradict each other or the URLs, and warns about risky ones.
// Call after the default URLs are filled in. Reads no files.
absl::Status CheckSecurity(Config& config);
// Finds this process's --join entry or pod, and derives the name and addresses that the user left
// unset. `config.name` must be empty unless the user set it. If discovery is off, this only rejects
// settings that require discovery.
absl::Status FillDiscovery(const ConfigSources& sources, Config& config);
// Whether every entry of --join is written as a loopback address.
bool ListsOnlyLoopback(const DiscoveryConfig& discovery);
// Fills the listen URLs that the user left unset, once this member's peer URL is known. Without TLS
// or a peer secret, the member listens only on its own address and loopback. Returns UNAVAILABLE if
// that address doesn't resolve or isn't on this machine, which may be temporary.
absl::Status FillJoinListenUrls(const ConfigSources& sources, Config& config);
// Fills `config.node` and `config.stop` from `config.discovery`.
void DeriveDiscovery(Config& config);

// The output of kvd --help, which fits on an 80x24 screen.
std::string ShortHelp();
// The output of kvd --help-all: the short help, followed by every flag.
std::string FullHelp(const Flags& flags);

}  // namespace kv
