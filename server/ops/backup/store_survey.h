// Implements BackupSurvey for a real object store.
//
// Because the store may hang, reads run on a dedicated sequence and each caller has a timeout.
#pragma once

#include <cstdint>
#include <memory>

#include "server/member/context.h"
#include "server/member/restore_sources.h"
#include "server/ops/backup/options.h"

namespace kv::backup {

class StoreSurvey final : public BackupSurvey {
 public:
  // Both arguments must outlive the survey.
  StoreSurvey(NodeContext& context, const Options& options)
      : context_(context), options_(options) {}

  void Read(uint64_t cluster_id, absl::Duration timeout, Lineage own, Done done) override;

 private:
  struct Request;
  void ReadStore(const std::shared_ptr<Request>& request, uint64_t first);

  NodeContext& context_;
  const Options& options_;
  std::unique_ptr<Loop> reader_;  // Created on first use.
};

}  // namespace kv::backup
