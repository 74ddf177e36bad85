#include "server/api/limits/quota_reconciler.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "proto/internal/command.pb.h"
#include "proto/kvd/v1/quota.pb.h"
#include "server/kv/quota_commands.h"

namespace kv::api {
namespace {

// Pausing this many times longer than a measurement took limits measuring to 20% of a thread.
constexpr int kPauseToMeasurementRatio = 4;

// Whether any quota is new, or has not had its usage measured since the last compaction.
bool NeedsMeasurement(const View& view) {
  for (size_t i = 0; view.quotas() != nullptr && i < view.quotas()->size(); ++i) {
    if ((*view.quotas())[i].measured != view.applied_state().compacted) return true;
  }
  return false;
}

}  // namespace

QuotaReconciler::QuotaReconciler(const Parts& parts, std::vector<Quota> declared) : parts_(parts) {
  Declare(std::move(declared));
}

void QuotaReconciler::Declare(std::vector<Quota> declared) {
  std::ranges::sort(declared, {}, &Quota::prefix);
  const MutexLock lock(mutex_);
  declared_.swap(declared);
}

// Returns the changes that would make the replicated quotas match those declared in the
// configuration.
QuotaReconciler::Plan QuotaReconciler::PlanDeclared() const {
  const std::shared_ptr<const Quotas> current = parts_.store->quotas();
  Quotas quotas = current != nullptr ? *current : Quotas();
  Plan plan;
  const MutexLock lock(mutex_);
  for (size_t i = quotas.size(); i-- > 0;) {
    const Quotas::Entry& entry = quotas[i];
    if (!entry.declared || std::ranges::binary_search(declared_, entry.prefix, {}, &Quota::prefix))
      continue;
    plan.removed.push_back(entry.prefix);
    quotas.Erase(i);
  }
  for (const Quota& wanted : declared_) {
    const std::optional<size_t> index = quotas.FindPrefix(wanted.prefix);
    if (index && quotas[*index].declared && quotas[*index] == wanted) continue;
    const absl::Status room = CheckRoomForQuota(quotas, wanted.prefix);
    plan.conflict_error.Update(room);
    if (room.ok()) plan.set.push_back(wanted);
  }
  if (plan.conflict_error.ok() || plan.removed.empty()) return plan;
  // A declared quota is blocked by a conflict. Keep the quotas that are no longer declared, because
  // the blocked quota may be meant to replace them. Then set only the quotas that fit without those
  // removals.
  plan.removed.clear();
  std::erase_if(plan.set, [&current](const Quota& quota) {
    return !CheckRoomForQuota(*current, quota.prefix).ok();
  });
  return plan;
}

std::string QuotaReconciler::warning() const {
  if (PlanDeclared().conflict_error.ok()) return "";
  return "a declared quota is not in effect because it conflicts with quotas created by \"kvctl "
         "quota set\"; see the leader's log for details";
}

void QuotaReconciler::Tick() {
  if (!parts_.replica->leading() || parts_.store->health() != raft::Health::kHealthy) return;
  const Plan plan = PlanDeclared();
  for (const std::string& prefix : plan.removed) {
    spdlog::warn("removing the quota for {} because the leader's configuration does not declare it",
                 QuoteForLog(prefix));
    Propose(RemoveQuotaCommand(prefix));
  }
  if (!plan.set.empty()) spdlog::info("setting declared quotas: count={}", plan.set.size());
  for (const Quota& quota : plan.set) Propose(SetQuotaCommand(QuotaMessage(quota)));
  if (!plan.conflict_error.ok() && warnings_.Allow(parts_.runtime->Uptime())) {
    spdlog::warn("a declared quota is not in effect: {}", Message(plan.conflict_error));
  }
  if (!NeedsMeasurement(parts_.store->Latest())) return;
  const bool already_measuring = measuring_.exchange(true);
  if (already_measuring) return;
  loop_->Post([this] {
    const absl::Duration began = parts_.runtime->Uptime();
    Measure();
    loop_->PostAfter(kPauseToMeasurementRatio * (parts_.runtime->Uptime() - began),
                     [this] { measuring_ = false; });
  });
}

void QuotaReconciler::Measure() {
  const View view =
      parts_.store->Latest().WithCancel([this] { return !stopped_ && parts_.replica->leading(); });
  if (!NeedsMeasurement(view)) return;
  const absl::StatusOr<Quotas> measured = view.MeasureQuotas();
  if (absl::IsCancelled(measured.status())) return;
  if (!measured.ok()) {
    return spdlog::warn("cannot measure quota usage: {}", Message(measured.status()));
  }
  const Quotas& counted = *view.quotas();
  kvd::internal::QuotaCorrection correction;
  correction.set_compacted(view.applied_state().compacted);
  for (size_t i = 0; i < counted.size(); ++i) {
    if (counted[i].measured == correction.compacted()) continue;
    auto& difference = *correction.add_differences();
    difference.set_prefix(counted[i].prefix);
    difference.set_stamp(counted[i].correction_index);
    difference.set_live_bytes(measured->use(i).live_bytes - counted.use(i).live_bytes);
    difference.set_history_bytes(measured->use(i).history_bytes - counted.use(i).history_bytes);
  }
  Propose(EncodeCommand(kvd::internal::QUOTA_CORRECTION, correction.SerializeAsString(),
                        kQuotaVersion));
}

void QuotaReconciler::Propose(std::string command) {
  parts_.replica->Propose(
      std::move(command), absl::Seconds(5), [](const ProposalResult&) {},
      Replica::Route::kThisLeader);
}

void QuotaReconciler::Stop() {
  stopped_ = true;
  loop_->Stop();
}

}  // namespace kv::api
