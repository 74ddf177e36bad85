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
};

// Accepts `--flag=value` and `--flag value`, also with a single dash as Go programs do. Values
// arrive byte for byte, and the last one wins if a flag is repeated. Unlike Go, it never takes a
// known flag as the value of the previous one, which would silently drop a setting. With --help,
// --help-all or --version, errors in the other arguments are ignored.
absl::StatusOr<Arguments> ReadArguments(const Flags& flags,
                                        const std::vector<std::string>& arguments);

}  // namespace kv
