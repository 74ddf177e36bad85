// `kvctl import --tree`, which makes the keys under a prefix match a YAML or JSON file.
#pragma once

#include <cstdio>
#include <string>

#include "client/kvctl/remote/session.h"

namespace kv::kvctl {

struct TreeImportOptions {
  std::string file;  // The name of the input in messages.
  std::string prefix;
  bool dry_run = false;
  bool prune = false;
  absl::Duration timeout;  // How long to retry one transaction.
};

Outcome ImportTree(const Arguments& arguments, const Session& session,
                   const TreeImportOptions& options, std::FILE* file);

}  // namespace kv::kvctl
