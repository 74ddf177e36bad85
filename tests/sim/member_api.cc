#include "tests/sim/member_api.h"

namespace kv::sim {
namespace {

constexpr absl::Duration kRefreshEvery = absl::Seconds(1);

api::Options OptionsOf(absl::Duration election_timeout,
                       std::function<std::optional<DiskSpace>()> measure_disk) {
  api::Options options;
  options.election_timeout = election_timeout;
  options.measure_disk = std::move(measure_disk);
  options.learners_max = kLearnersMax;
  return options;
}

}  // namespace

MemberApi::MemberApi(Runtime* runtime, Node* node, absl::Duration election_timeout,
                     std::function<std::optional<DiskSpace>()> measure_disk)
    : readers_(runtime->NewWorkQueue("readers", 2)),
      context_(OptionsOf(election_timeout, std::move(measure_disk)),
               {.runtime = runtime,
                .replica = &node->replica(),
                .machine = &node->machine(),
                .metrics = nullptr,  // The simulation reads no metrics.
                .leases = &node->leases()},
               readers_.get(), /*reads=*/nullptr) {
  Beat();
}

MemberApi::~MemberApi() { readers_->Stop(); }

void MemberApi::Beat() {
  readers_->PostAfter(kRefreshEvery, [this] {
    context_.Refresh();
    context_.space().KeepAlarm();
    Beat();
  });
}

}  // namespace kv::sim
