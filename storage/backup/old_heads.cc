#include "storage/backup/old_heads.h"

#include "storage/snapshot/restore.h"

namespace kv::backup {
namespace {

constexpr auto kBump = static_cast<Revision>(kRevisionBump);

}  // namespace

bool EndsBefore(const ClusterBackup& old, const ClusterBackup& next) {
  return old.head.last.time <= next.head.first.time;
}

// Those releases add a multiple of kBump to the revision when they restore, so the gap from the
// last revision of `old` to the first of `next` should be at or slightly above such a multiple. If
// it is slightly below, `old` accepted more writes after the restored state.
bool SeemsRestoredFromEnd(const ClusterBackup& old, const ClusterBackup& next) {
  const Revision first = next.head.first.revision;
  const Revision last = old.head.last.revision;
  return last > 0 && first > last && first - last >= kBump && (first - last) % kBump < kBump / 2 &&
         EndsBefore(old, next);
}

bool SeemsRestored(Revision revision) { return revision > kBump; }

}  // namespace kv::backup
