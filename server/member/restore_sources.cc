#include "server/member/restore_sources.h"

#include <utility>

namespace kv {
namespace {

class NoBackups final : public BackupSurvey {
 public:
  void Read(uint64_t, absl::Duration, Lineage, Done done) override { std::move(done)(Found()); }
};

}  // namespace

std::unique_ptr<BackupSurvey> NewBackupSurvey(const RestoreSettings& settings,
                                              NodeContext& context) {
  if (settings.source == nullptr) return std::make_unique<NoBackups>();
  return settings.source->NewSurvey(context);
}

}  // namespace kv
