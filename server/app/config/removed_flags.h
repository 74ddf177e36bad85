// Flags that earlier releases of kvd had.
//
// An upgrade often starts the new program with the old settings: the Helm chart of the previous
// release renders them, and a package restarts its unit. So wherever a removed flag is set, kvd
// ignores it with a warning if that is harmless, and refuses to start only if ignoring the value
// would take away something that the user relies on. Both messages say what replaces the flag.
#pragma once

#include "server/app/config/config.h"
#include "server/app/config/flags.h"

namespace kv {

// These flags must be applied last, because whether a value is harmless can depend on `config`.
Flags RemovedFlags(Config& config);

}  // namespace kv
