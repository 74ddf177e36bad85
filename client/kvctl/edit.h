// The command `kvctl edit`: opens a value in an editor and writes it back with compare-and-swap.
#pragma once

#include "client/kvctl/arguments.h"

namespace kv::kvctl {

Outcome Edit(const Arguments& arguments);

}  // namespace kv::kvctl
