// The table of all flags: name, default, help text and parser. backup.cc, discovery.cc and
// security.cc add the flags of their subjects.
//
// It also lists the flags of etcd that kvd ignores or refuses. Errors of `apply` only name the
// allowed values ("must be …"); the caller adds the setting and its value.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/flags/flags.h"
#include "server/config/config.h"
#include "server/config/values.h"

namespace kv {

enum class FlagKind {
  kValue,
  kList,      // Values separated by commas. In a YAML file also a sequence.
  kSwitch,    // true or false. On the command line, --flag alone means true.
  kDuration,  // A duration of etcd. In a YAML file, a whole number is nanoseconds.
  kOptional,  // A value, where etcd has a switch. On the command line, --flag alone means true.
};
enum class FlagStance {
  kUsed,
  kIgnored,  // Accepted with a warning; `help` is the reason.
  kRefused,  // Refused: kvd would otherwise do the wrong thing. `help` is the alternative. Empty
             // values and etcd's defaults, which `fallback` lists, are accepted.
};

// Parses the value of a flag and stores it in a field of a Config.
using FlagReader = std::function<absl::Status(std::string_view text)>;

// A reader that calls read(text, limits..., target).
template <typename Target, typename Read, typename... Limits>
FlagReader Into(Target& target, Read read, Limits... limits) {
  return
      [&target, read, limits...](std::string_view text) { return read(text, limits..., target); };
}
// For a string, and for a switch. The value of a switch is checked before its reader is called.
template <typename Target>
FlagReader Into(Target& target) {
  return [&target](std::string_view text) {
    if constexpr (std::is_same_v<Target, std::string>) {
      target = text;
    } else {
      target = ParseBool(text).value_or(false);
    }
    return absl::OkStatus();
  };
}
template <typename Number>
FlagReader IntoNumber(Number& target, std::type_identity_t<Number> low,
                      std::type_identity_t<Number> high, std::string_view unit = "") {
  return Into(target, ReadNumber<Number>, low, high, unit);
}
template <typename Number>
FlagReader IntoNearest(Number& target, std::type_identity_t<Number> low,
                       std::type_identity_t<Number> high, std::string_view unit = "") {
  return Into(target, ReadNearestNumber<Number>, low, high, unit);
}

struct Flag {
  std::string_view name;
  FlagStance stance = FlagStance::kUsed;
  FlagKind kind = FlagKind::kValue;
  std::string_view help;
  // The other fields are set for kUsed only, except `fallback`.
  std::string_view group = {};
  std::string_view fallback = {};  // The default, as help and errors show it.
  FlagReader apply = nullptr;      // Null for the flags that name the files with settings.
  // Allowed in --runtime-config-file: it can change while kvd runs, or only matters at the next
  // start.
  bool reloads = false;
  // kvd does not start if the name of this flag is misspelled, because a protection would be
  // missing. A short name such as "cors" is not marked as a security setting, because too many
  // other words resemble it.
  bool for_security = false;
};

inline Flag ForSecurity(Flag flag) {
  flag.for_security = true;
  return flag;
}

// A file with settings must not name another one.
inline bool NamesFile(const Flag& flag) { return flag.stance == FlagStance::kUsed && !flag.apply; }

using Flags = std::vector<Flag>;

// The flags that kvd uses, by group; then those that only etcd has. They write into `config`, which
// must outlive them.
Flags MakeFlags(Config& config);
// Removes one prefix "experimental-". Older releases of etcd had it in the names of many flags.
std::string_view WithoutExperimental(std::string_view name);
// Also finds a flag by a name of older releases of etcd, such as experimental-NAME. Null: unknown.
const Flag* FindFlag(const Flags& flags, std::string_view name);

// Interprets --auto-compaction-retention according to --auto-compaction-mode. Errors name both.
absl::Status ReadAutoCompaction(Config& config);

cli::Option OptionOf(const Flag& flag);
// The output of kvd --help.
std::string FlagsHelp(const Flags& flags);

}  // namespace kv
