// Parses kvd's command line.
#pragma once

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "server/app/config/flags.h"
#include "server/app/config/sources.h"

namespace kv {

struct Arguments {
  Settings settings;
  bool help = false;
  bool help_all = false;
  bool version = false;
  bool dry_run = false;
  std::vector<std::string> warnings = {};
};

// Accepts `--flag=value` and `--flag value`, also with a single dash as Go programs do. Values
// arrive byte for byte. If a flag has different values, the last one wins with a warning, but kvd's
// own lists of names or prefixes are refused. Unlike Go, it never takes a known flag as the value
// of the previous one, which would silently drop a setting. With --help, --help-all or --version,
// errors in the other arguments are ignored.
absl::StatusOr<Arguments> ReadArguments(const Flags& flags,
                                        const std::vector<std::string>& arguments);

}  // namespace kv
