// The rules for starting on a data directory that an earlier release left behind.
#pragma once

#include "absl/status/status.h"
#include "server/member/disk_facts.h"
#include "server/member/start_plan.h"

namespace kv {

// Under the name etcd, kvd 0.2.0 obeyed flags beside --config-file, which later releases ignore.
// Fails if the directory is from that release and such a flag protects the member, because starting
// would then open a port.
absl::Status CheckProtectionIsKept(const DiskFacts& facts, const StartOptions& config);

// kvd 0.3.0 and earlier recorded their membership before they fetched the backup of --restore-from.
// Returns whether they crashed in between. Such a member has sent no Raft message, so it is safe to
// start over.
bool CrashedBeforeFetchingBackup(const DiskFacts& facts, const StartOptions& config);

// kvd 0.3.0 and earlier did not record the source of a restore. Returns whether a directory without
// that record may nevertheless hold a restored cluster.
bool MayHaveUnrecordedRestore(const DiskFacts& facts);

}  // namespace kv
