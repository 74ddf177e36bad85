// Flags that earlier releases of kvd had.
//
// An upgrade often starts the new binary with the old settings, for example from the previous
// release's Helm chart or systemd unit. kvd therefore ignores a removed flag with a warning if that
// is harmless, and fails to start only if the user relies on the value's effect. Both messages say
// what replaces the flag.
#pragma once

#include "server/app/config/config.h"
#include "server/app/config/flags.h"

namespace kv {

// These flags must be applied last, because whether a value is harmless can depend on `config`.
Flags RemovedFlags(Config& config);

}  // namespace kv
