// BackupSurvey finds out how far the backups under --backup-url reach, for a recovery.
//
// The store may hang, so it is read on a sequence of its own, and each caller has a timeout. Use
// this class on the node's loop.
#pragma once

#include <cstdint>
#include <memory>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "server/member/cluster/recovery_facts.h"
#include "server/member/context.h"
#include "storage/mvcc/lineage.h"

namespace kv {

class BackupSurvey {
 public:
  static constexpr absl::Duration kTimeout = absl::Seconds(10);

  explicit BackupSurvey(NodeContext& context) : context_(context) {}

  struct Found {
    // An entry for each cluster under the URL, or one with an error, or none without --backup-url.
    std::vector<cluster::BackupEnd> ends{};
    Revision highest = 0;  // The highest revision found, even in a backup that cannot be restored.
  };
  // Calls `done` once, within `timeout`, unless the node is destroyed first. The backup of
  // `cluster_id`, which may be 0, is read first. Timelines that diverge from `own` are foreign.
  using Done = absl::AnyInvocable<void(Found) &&>;
  void Read(uint64_t cluster_id, absl::Duration timeout, Done done, Lineage own = {});

 private:
  struct Request;
  void ReadStore(const std::shared_ptr<Request>& request, uint64_t first);

  NodeContext& context_;
  std::unique_ptr<Loop> reader_;  // Null until it is needed.
};

}  // namespace kv
