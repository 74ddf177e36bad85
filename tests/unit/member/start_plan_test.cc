// Runs DecideStart on all combinations of facts. node_test.cc does the same with real files.
#include "server/member/start_plan.h"

#include <catch2/catch_test_macros.hpp>
#include <set>

#include "server/replica/forward.h"

namespace kv::test {
namespace {

using Step = StartPlan::Step;

// Visits each path through a function that makes choices.
class Choices {
 public:
  template <typename T>
  T Among(std::initializer_list<T> values) {
    if (depth_ == path_.size()) path_.push_back(values.size() - 1);
    return values.begin()[path_[depth_++]];
  }
  bool Either() { return Among({false, true}); }
  bool Next() {
    depth_ = 0;
    while (!path_.empty() && path_.back()-- == 0) path_.pop_back();
    return !path_.empty();
  }

 private:
  std::vector<size_t> path_;
  size_t depth_ = 0;
};

constexpr char kSupplied[] = "of an operator";

DiskFacts ChooseFacts(Choices& choose) {
  using enum cluster::State;
  static const absl::Status sound,
      io = DiskError(absl::DataLossError("unreadable"), DiskErrorType::kTransient),
      corrupt = absl::DataLossError("damaged"), foreign = absl::FailedPreconditionError("foreign");
  DiskFacts facts;
  facts.error = choose.Among({sound, io, foreign});
  facts.has_etcd_data = choose.Either();
  facts.cluster_version = choose.Among({kMaxClusterVersion, kMaxClusterVersion + 1});
  if (!facts.error.ok() || facts.has_etcd_data || facts.cluster_version > kMaxClusterVersion)
    return facts;
  facts.restore_interrupted = choose.Either();
  facts.restore_error = choose.Among({sound, io, corrupt});
  if (facts.restore_error.ok() && choose.Either()) {
    const std::string sha256 = choose.Among<const char*>({"", "used", kSupplied});
    facts.restore = {.revision = sha256 == kSupplied ? 9 : 5, .sha256 = sha256};
  }
  cluster::Identity& identity = facts.identity;
  identity.state = choose.Among({kBlank, kPromised, kMember, kRemoved, kStale});
  facts.has_member = choose.Either();
  if (identity.state == kBlank) return facts;
  identity.name = "a";
  if (identity.state == kPromised || choose.Either())
    identity.record.emplace().add_initial_members()->set_name("a");
  if (identity.state == kPromised) return facts;
  identity.cluster_id = identity.member_id = 1;
  identity.initialized = identity.state != kMember || choose.Either();
  facts.moved_aside = !facts.has_member && choose.Either();
  if (!identity.initialized || identity.state == kRemoved) return facts;
  identity.superseded_by = choose.Among({0U, 2U});
  if (identity.state == kMember && !identity.record && facts.has_member)
    facts.identity_error = choose.Among({sound, io, corrupt});
  facts.log_error = facts.has_member ? choose.Among({sound, io, corrupt, foreign}) : corrupt;
  facts.state_error = facts.has_member ? choose.Among({sound, io, corrupt}) : corrupt;
  if (choose.Either())
    facts.repair_record = {.log_corruption = {"earlier"}, .suspect = choose.Either()};
  if (!facts.state_error.ok()) return facts;
  facts.was_written = choose.Either();
  const raft::Members members{.voters = {1}, .records = {{1, Encode(MemberRecord())}}};
  facts.holds =
      cluster::MakeLogSummary(0, {.index = facts.was_written ? 7U : 2U, .term = 1}, 0, members);
  facts.holds->set_revision(5);
  return facts;
}

StartOptions ChooseSettings(Choices& choose, DiskFacts& facts) {
  StartOptions config;
  config.member.name = "a";
  config.member.initial_cluster = {{"a", {}}, {"b", {}}};
  if (choose.Either()) {
    config.member.discovery.emplace().join_list = std::exchange(config.member.initial_cluster, {});
    if (!facts.identity.initialized)
      config.restore.from = choose.Among<const char*>({"", "-", "/file"});
  }
  config.force.cluster_id = choose.Among({0U, 1U, 2U});
  if (config.force.cluster_id != 0 && choose.Either())
    facts.rejected_force_requests = {config.force.request};
  return config;
}

// Returns the first property that the plan violates, or "".
std::string_view Violation(const DiskFacts& facts, const StartPlan& plan,
                           absl::Duration failing_for) {
  const bool stops = plan.step == Step::kRefuse || plan.step == Step::kHalt;
  const bool supplied =
      !facts.restore_error.ok() || (facts.restore && facts.restore->sha256 == kSupplied);
  const bool is_io = IsTransientDiskError(facts.voting_error());
  if (plan.reason.empty()) return "the plan has no reason";
  if (stops && plan.removes_restore) return "a refused start changes data";
  if (supplied && plan.removes_restore) return "an operator's backup is deleted";
  if (supplied && !stops && plan.step != Step::kBootstrap && plan.step != Step::kGiveUp)
    return "an operator's backup is ignored";
  if (!facts.error.ok() && !stops) return "a start acts on incomplete facts";
  if (plan.step == Step::kBootstrap &&
      (facts.identity.initialized || (facts.has_member && facts.identity.cluster_id == 0)))
    return "new files replace a member";
  if (plan.step == Step::kGiveUp && facts.has_member && facts.identity.initialized &&
      (facts.was_written || !facts.log_error.ok() || !facts.state_error.ok()))
    return "a cluster is given up that may have data";
  if (plan.step == Step::kResume &&
      (!facts.voting_error().ok() || facts.identity.state != cluster::State::kMember))
    return "a member votes with a damaged or outdated log";
  if (plan.step == Step::kForce && (!facts.rejected_force_requests.empty() || is_io))
    return "a refused order acts, or an unreadable disk is forced";
  const bool too_early = failing_for < absl::Seconds(is_io ? 30 : 1);
  if (too_early && facts.has_member && IsCorruption(facts.voting_error()) &&
      (!stops || plan.corruption_confirmed))
    return "a verdict follows from one observation";
  return "";
}

TEST_CASE("no combination of facts makes a start do harm") {
  Choices choose;
  std::set<Step> steps;
  size_t combinations = 0;
  do {
    DiskFacts facts = ChooseFacts(choose);
    const StartOptions config = ChooseSettings(choose, facts);
    for (const int seconds : {0, 5, 60}) {
      const StartPlan plan = DecideStart(facts, config, absl::Seconds(seconds));
      const std::string_view violation = Violation(facts, plan, absl::Seconds(seconds));
      if (!violation.empty())
        FAIL(violation << " in combination " << combinations << ": " << plan.reason);
      steps.insert(plan.step);
    }
    ++combinations;
  } while (choose.Next());
  CAPTURE(combinations);
  CHECK(steps.size() == 8);
}

TEST_CASE("a backup is restored only if it is quiet and continues all others") {
  StartOptions config;
  config.restore.on_total_loss = OnTotalLoss::kRestore;
  const uint64_t first = 0x1111111111111111, second = 0x2222222222222222;
  std::vector<cluster::BackupEnd> ends = {
      {.url = "u", .cluster_id = first, .revision = 7, .complete = true, .continued_by = second},
      {.url = "u", .cluster_id = second, .revision = 1'000'000'007, .complete = true}};
  DiskFacts facts;
  facts.restore = {.revision = 1'000'000'006};
  absl::Duration quiet = absl::Seconds(30);
  CHECK(DecideFromBackup(facts, {{}, ends}, config, quiet).restore == second);
  SECTION("it has grown lately") { quiet = absl::Seconds(29); }
  SECTION("the setting is missing") { config.restore.on_total_loss = OnTotalLoss::kHalt; }
  SECTION("there are two histories") { ends[0].continued_by = 0; }
  SECTION("an earlier automatic restore is outdated") { facts.automatic_restore.emplace(); }
  SECTION("objects are missing") { ends[1].complete = false; }
  SECTION("another cluster cannot be read") { ends[0].error = "denied"; }
  const cluster::BackupVerdict verdict = DecideFromBackup(facts, {{}, ends}, config, quiet);
  CHECK(verdict.restore == 0);
  CHECK(!verdict.wait.empty());
}

TEST_CASE("--restore-from waits only if it may be a leftover") {
  StartOptions config;
  config.restore.from = "s3://bucket";
  std::vector<cluster::BackupEnd> ends = {{.url = "u", .cluster_id = 1, .error = "another key"},
                                          {.url = "u", .cluster_id = 2, .complete = true}};
  const auto waits = [&] { return !DecideFromBackup({}, {{}, ends}, config, {}).wait.empty(); };
  CHECK(!waits());
  ends[1].used_restore_setting = true;
  CHECK(waits());
  config.restore.from_cluster_id = 2;
  CHECK(!waits());
  ends = {{.url = "u", .error = "the store cannot be listed"}};
  CHECK(waits());
}

}  // namespace
}  // namespace kv::test
