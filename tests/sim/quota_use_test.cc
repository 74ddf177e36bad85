// Random runs in which clients write, compact and change quotas through all members, while members
// crash, fall behind and need snapshots. Then a backup founds the next cluster, and the run goes
// on. After every event, each member must count the use that QuotaModel has at the same log index.
#include <array>
#include <catch2/catch_test_macros.hpp>

#include "base/coverage.h"
#include "base/status.h"
#include "tests/sim/quota_model.h"
#include "tests/sim/story.h"
#include "tests/support/seed.h"

namespace kv::sim {
namespace {

std::string CountedUse(const View& view) {
  std::string text = fmt::format("revision {}", view.revision());
  for (size_t i = 0; view.quotas() != nullptr && i < view.quotas()->size(); ++i) {
    const Quotas::Entry& quota = (*view.quotas())[i];
    const QuotaUsage& use = view.quotas()->use(i);
    text += TrueUse{use.keys, use.bytes(), quota.measured ? use.history_bytes : 0, use.writes}.Text(
        quota.prefix);
  }
  return text;
}

// The state that one cluster passes on to the next.
struct QuotaRunState {
  QuotaModel model;
  std::string backup;
  int64_t requests = 0;
  int64_t last_lease = 0;
};

class QuotaRun {
 public:
  QuotaRun(uint64_t seed, QuotaRunState* state, std::set<std::string>* marks)
      : state_(*state), cluster_(OptionsFor(seed)) {
    TheCheckHook() = [](std::string_view text) { throw InvariantViolated(std::string(text)); };
    CoverageHook() = [marks](std::string_view name) { marks->emplace(name); };
    if (!state_.backup.empty()) {
      const bool bumps = Below(2) == 0;
      cluster_.Restore(cluster_.host(1), state_.backup, bumps ? 1000 : 0);
      if (bumps) model_.Bump(1000);
    }
    for (Host& host : cluster_.hosts()) cluster_.Start(host);
    cluster_.Await("a member to serve", [this] { return cluster_.id() != 0; }, 120 * kSecond);
    expected_[cluster_.invariants().last_committed()] = model_.Text();
    cluster_.Await(
        "all members to serve",
        [this] { return std::ranges::all_of(cluster_.hosts(), &Host::serving); }, 120 * kSecond);
  }
  ~QuotaRun() {
    TheCheckHook() = nullptr;
    CoverageHook() = nullptr;
  }

  void Step() {
    const auto check = [this] {
      Check();
      return false;
    };
    cluster_.scheduler().RunUntil(check, Below(2) == 0 ? 0 : Below(100) * kMillisecond);
    Host& host = cluster_.host(static_cast<int>(1 + Below(3)));
    if (!host.up() && Below(25) == 0) cluster_.Start(host);
    if (Below(40) == 0) cluster_.wire().Heal();
    if (!host.serving()) return;
    const int64_t choice = Below(300);
    if (choice == 0) return cluster_.LosePower(host);
    if (choice == 1) return cluster_.Crash(host);
    if (choice < 4) return cluster_.Isolate(host);
    if (choice < 20) return ChangeQuota(host);
    if (choice < 28) {
      etcdserverpb::CompactionRequest request;
      request.set_revision(std::max<int64_t>(1, model_.revision() - Below(8)));
      return Send(host, "/etcdserverpb.KV/Compact", request);
    }
    if (choice < 34) {
      etcdserverpb::LeaseGrantRequest request;
      request.set_id(++state_.last_lease);
      request.set_ttl(2);
      return Send(host, "/etcdserverpb.Lease/LeaseGrant", request);
    }
    Write(host);
  }

  // Ends the faults, checks the responses, and takes the backup. If `measured` is false, the backup
  // may have quotas that still need a measurement.
  void Finish(bool measured) {
    cluster_.wire().Heal();
    const auto is_current = [this](Host& host) {
      if (!host.up()) cluster_.Start(host);
      return host.serving() && host.machine().applied().index == expected_.rbegin()->first;
    };
    const auto rests = [&] {
      Check();
      return std::ranges::count_if(cluster_.hosts(), is_current) == 3 &&
             (!measured || model_.IsMeasured());
    };
    cluster_.Await("all members to have the true use", rests, 60 * kSecond);
    for (const auto& [value, written] : outcomes_) REQUIRE(model_.WasWritten(value) == written);
    state_.backup = cluster_.TakeBackup(cluster_.host(2));
  }

 private:
  static ClusterOptions OptionsFor(uint64_t seed) {
    ClusterOptions options;
    options.seed = seed;
    options.raft.max_log_bytes = 32 << 10;  // A member that was away needs a snapshot.
    options.flush_log_bytes = 8 << 10;
    options.flush_by_itself_one_in = 4;
    return options;
  }
  int64_t Below(uint64_t bound) { return static_cast<int64_t>(cluster_.scheduler().Below(bound)); }

  void Check() {
    const InvariantChecker& log = cluster_.invariants();
    for (Index index = expected_.rbegin()->first + 1; index <= log.last_committed(); ++index) {
      model_.Apply(*log.Committed(index));
      expected_[index] = model_.Text();
    }
    for (Host& host : cluster_.hosts()) {
      if (!host.serving()) continue;
      const Index index = host.machine().applied().index;
      if (std::exchange(checked_[host.process->number], index) == index) continue;
      if (index < expected_.begin()->first) continue;  // It waits for its first snapshot.
      CAPTURE(host.name, index);
      REQUIRE(CountedUse(host.store().Latest()) == expected_.at(index));
    }
  }

  std::string DrawPrefix() {
    static constexpr std::array kPrefixes = {"a", "a/", "a0", "b\xff", "\xff"};
    return kPrefixes[cluster_.scheduler().Below(kPrefixes.size())];
  }
  std::string DrawKey() {
    const std::string prefix = DrawPrefix();
    return prefix + std::string(cluster_.scheduler().Below(6), 'k');
  }
  // The depth limits the nesting of transactions.
  etcdserverpb::RequestOp DrawOp(const std::string& value, int depth) {
    etcdserverpb::RequestOp op;
    const int64_t choice = Below(depth < 2 ? 9 : 6);
    if (choice < 4) {
      etcdserverpb::PutRequest& put = *op.mutable_request_put();
      put.set_key(DrawKey());
      Below(10) == 0 ? put.set_ignore_value(true) : put.set_value(value);
      if (Below(8) == 0) put.set_lease(state_.last_lease);
    } else if (choice < 6) {
      op.mutable_request_delete_range()->set_key(DrawKey());
      if (Below(8) == 0) op.mutable_request_delete_range()->set_range_end(DrawKey());
    } else {
      etcdserverpb::TxnRequest& txn = *op.mutable_request_txn();
      txn.add_compare()->set_key(DrawKey());
      txn.mutable_compare(0)->set_version(0);
      for (int64_t i = Below(4); i > 0; --i) *txn.add_success() = DrawOp(value, depth + 1);
      if (Below(2) == 0) *txn.add_failure() = DrawOp(value, depth + 1);
    }
    return op;
  }

  void Write(Host& host) {
    // The value identifies the request. From 1 KiB on, it is stored apart from its key.
    std::string value = std::to_string(++state_.requests);
    value.append(cluster_.scheduler().Below(Below(8) == 0 ? 1500 : 100), '.');
    const etcdserverpb::RequestOp op = DrawOp(value, 0);
    const auto ended = [this, op, value](const absl::Status& status) {
      if (status.ok() && op.request_put().value() == value) outcomes_[value] = true;
      if (!Message(status).starts_with("quota exceeded")) return;
      if (op.has_request_delete_range()) FailRun("a quota refused a deletion");
      outcomes_[value] = false;
    };
    if (op.has_request_put())
      return Send(host, "/etcdserverpb.KV/Put", op.request_put(), {.ended = ended});
    if (op.has_request_txn())
      return Send(host, "/etcdserverpb.KV/Txn", op.request_txn(), {.ended = ended});
    Send(host, "/etcdserverpb.KV/DeleteRange", op.request_delete_range(), {.ended = ended});
  }
  void ChangeQuota(Host& host) {
    kvd::v1::Quota quota;
    quota.set_prefix(DrawPrefix());
    if (Below(4) == 0) return Send(host, "/kvd.v1.Quotas/Remove", quota);
    if (Below(2) == 0) quota.set_bytes(Below(6000));
    if (Below(2) == 0) quota.set_keys(Below(6));
    if (Below(4) == 0) quota.set_writes_per_second(Below(5));
    Send(host, "/kvd.v1.Quotas/Set", quota);
  }
  static void Send(Host& host, std::string_view path, const google::protobuf::MessageLite& request,
                   Receiver receiver = {}) {
    host.port().Open(path, AsRoot(absl::Seconds(3)), request.SerializeAsString(),
                     std::move(receiver));
  }

  QuotaRunState& state_;
  QuotaModel& model_ = state_.model;
  std::map<Index, std::string> expected_;
  std::map<uint64_t, Index> checked_;     // By process.
  std::map<std::string, bool> outcomes_;  // Whether the response says that the value was written.
  Cluster cluster_;
};

TEST_CASE("all members count the true use of quotas, and refuse the same writes") {
  int refusals = 0;
  std::set<std::string> marks;
  for (const uint64_t seed : test::Seeds(4)) {
    QuotaRunState state;
    for (uint64_t restores = 0; restores < 3; ++restores) {
      CAPTURE(seed, restores);
      QuotaRun run(3 * seed + restores, &state, &marks);
      for (int step = 0; step < 800; ++step) run.Step();
      run.Finish(restores > 0);
    }
    refusals += state.model.refusals();
  }
  if (test::Replays()) return;
  CHECK(refusals > 0);  // These writes had passed the check of their member.
  CHECK(marks.contains("replica.snapshot_adopted"));
}

}  // namespace
}  // namespace kv::sim
