// The table of all flags: name, default, help text and parser.
//
// It also lists the flags of etcd that kvd ignores or refuses. Errors of `apply` only name the
// allowed values ("must be …"); the caller adds the setting and its value.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "server/config/config.h"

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

struct Flag {
  std::string_view name;
  FlagStance stance = FlagStance::kUsed;
  FlagKind kind = FlagKind::kValue;
  std::string_view help;
  // The other fields are set for kUsed only, except `fallback`.
  std::string_view group = {};
  std::string_view fallback = {};  // The default, as help and errors show it.
  absl::Status (*apply)(std::string_view, Config&) = nullptr;
  // Allowed in --runtime-config-file: it can change while kvd runs, or only matters at the next
  // start.
  bool reloads = false;
};

// The flags that kvd uses, by group; then those that only etcd has.
const std::vector<Flag>& Flags();
// Also finds a flag by a name of older releases of etcd, such as experimental-NAME. Null: unknown.
const Flag* FindFlag(std::string_view name);

// Interprets --auto-compaction-retention according to --auto-compaction-mode. Errors name both.
absl::Status ReadAutoCompaction(Config& config);

// The environment variable of a flag: KVD_DATA_DIR for data-dir.
std::string VariableOf(std::string_view flag);
// The output of kvd --help.
std::string FlagsHelp();

}  // namespace kv
