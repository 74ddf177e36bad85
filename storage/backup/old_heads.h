// Infers how backups are related if their heads have no Relations, which kvd 0.3.0 and earlier did
// not write. Each function stands in for one recorded fact.
#pragma once

#include "storage/backup/succession.h"

namespace kv::backup {

// Whether the last write or heartbeat of `old` is no later than the oldest state of `next`. Without
// Relations::seen, these timestamps are the only evidence that it stopped before `next` started.
bool EndsBefore(const ClusterBackup& old, const ClusterBackup& next);

// Without Relations::sources, guesses from the revisions and timestamps whether `next` was restored
// from the last state of `old`.
bool SeemsRestoredFromEnd(const ClusterBackup& old, const ClusterBackup& next);

// Whether a cluster at `revision` seems to have been restored, because only a restore's jump
// reaches such a revision.
bool SeemsRestored(Revision revision);

}  // namespace kv::backup
