// Quotas in the state machine, and the limiter of rates. The simulation checks the counted use.
#include <google/protobuf/text_format.h>

#include <catch2/catch_test_macros.hpp>

#include "base/status.h"
#include "proto/kvd/v1/quota.pb.h"
#include "server/kv/quota_commands.h"
#include "server/kv/rate_limiter.h"
#include "server/kv/txn.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

class QuotaFixture : public MachineFixture {
 public:
  QuotaFixture() {
    kvd::internal::ClusterVersion version;
    version.set_version(kQuotaVersion);
    REQUIRE(Do(kvd::internal::CLUSTER_VERSION, version).status.ok());
  }
  absl::Status Run(const std::string& command) {
    return Apply({Append(EntryKind::kCommand, command)}).front().status;
  }
  absl::Status Set(const Quota& quota) { return Run(SetQuotaCommand(QuotaMessage(quota))); }
  std::string Command(const std::string& text, OverRate then = OverRate::kRefuse) {
    etcdserverpb::TxnRequest txn;
    REQUIRE(google::protobuf::TextFormat::ParseFromString(text, &txn));
    const auto quotas = store().quotas();
    return EncodeCommand(kvd::internal::TXN, txn) +
           (quotas ? EncodeRateCharges(*quotas, DemandsOf(*quotas, WritesOf(txn)), then) : "");
  }
  bool Refuses(const std::string& text) {
    const Revision before = store().applied_state().revision;
    const absl::Status status = Run(Command(text));
    if (status.ok()) return false;
    CHECK(absl::IsResourceExhausted(status));
    CHECK(store().applied_state().revision == before);
    return true;
  }
  static std::string Put(const std::string& key, const std::string& more = "") {
    return "success{request_put{key:'" + key + "' " + more + "}}";
  }
  static std::string Delete(const std::string& key) {
    return "success{request_delete_range{key:'" + key + "'}}";
  }
};

TEST_CASE_METHOD(QuotaFixture, "quota: only a transaction that adds keys is refused for keys") {
  REQUIRE(!Refuses(Put("a1") + Put("a2")));
  REQUIRE(Set({.prefix = "a", .keys = 1}).ok());
  CHECK(Refuses(Put("b") + "success{request_txn{" + Put("a3") + "}}"));
  CHECK(!Refuses(Put("a1") + "failure{request_put{key:'a3'}}"));
  CHECK(Refuses(Delete("a1") + Delete("a1") + Delete("a9") + Put("a3") + Put("a4")));
  CHECK(!Refuses(Delete("a1") + Put("a3")));
}

TEST_CASE_METHOD(QuotaFixture, "quota: bytes include history and kept values, also after a crash") {
  REQUIRE(Set({.prefix = "a", .bytes = 3 * VersionBytes("a", 5) - 1}).ok());
  CHECK(!Refuses(Put("a", "value:'12345'")));
  REQUIRE(machine().Flush().ok());
  CHECK(!Refuses(Put("a", "ignore_value:true")));
  CrashAndRecover();
  CHECK(Refuses(Put("a", "ignore_value:true")));
  CHECK(!Refuses(Put("a", "value:'1234'")));
  CHECK(!Refuses(Delete("a")));
  CHECK(store().Latest().MeasureQuotas()->use(0) == store().quotas()->use(0));
}

TEST_CASE_METHOD(QuotaFixture, "quota: a correction that two leaders propose counts only once") {
  REQUIRE(Set({.prefix = "a"}).ok());
  kvd::internal::QuotaCorrection correction;
  auto& difference = *correction.add_differences();
  difference.set_prefix("a");
  difference.set_stamp((*store().quotas())[0].correction_index);
  difference.set_live_bytes(100);
  const std::string command =
      EncodeCommand(kvd::internal::QUOTA_CORRECTION, correction.SerializeAsString(), kQuotaVersion);
  for (int leader = 0; leader < 2; ++leader) {
    REQUIRE(Run(command).ok());
    CHECK(store().quotas()->use(0).bytes() == 100);
  }
}

TEST_CASE_METHOD(QuotaFixture, "quota: prefixes do not overlap, and their number is limited") {
  REQUIRE(Set({.prefix = "\xff\xff"}).ok());
  for (const char* prefix : {"\xff", "\xff\xffz", ""}) CHECK(!Set({.prefix = prefix}).ok());
  for (size_t i = 1; i < kQuotasMax; ++i) REQUIRE(Set({.prefix = std::to_string(i) + "/"}).ok());
  CHECK(!Set({.prefix = "more"}).ok());
  CHECK(Set({.prefix = "1/", .keys = 1}).ok());
}

TEST_CASE_METHOD(QuotaFixture, "quota: a rate allows a burst of one second, and all deletions") {
  REQUIRE(Set({.prefix = "a", .writes_per_second = 4}).ok());
  REQUIRE(Set({.prefix = "b", .writes_per_second = 1}).ok());
  RateLimiter limiter(&store());
  const auto admitted = [&](const std::string& text, double second) {
    std::string command = Command(text);
    int count = 0;
    for (int i = 0; i < 10; ++i)
      count += limiter.Admit(command, absl::Seconds(second)).ok() ? 1 : 0;
    return count;
  };
  CHECK(admitted(Put("a"), 100) == 4);
  CHECK(admitted(Put("a"), 100.5) == 2);
  CHECK(admitted(Put("c") + Delete("a"), 100.5) == 10);
  CHECK(admitted(Put("a") + Put("b1") + Put("b2"), 200) == 1);
  CHECK(admitted(Put("a"), 200) == 3);
  CHECK(admitted(Put("b"), 201) == 0);

  REQUIRE(!Refuses(Put("b")));
  std::string toggle =
      Command("compare{key:'b' result:GREATER} failure{request_put{key:'b'}}" + Delete("b"),
              OverRate::kMark);
  REQUIRE(limiter.Admit(toggle, absl::Seconds(201)).ok());
  CHECK(Run(toggle).ok());
  CHECK(absl::IsResourceExhausted(Run(toggle)));
}

TEST_CASE_METHOD(QuotaFixture, "quota: no-ops have a rate of their own, which counts their size") {
  REQUIRE(Set({.prefix = "a", .writes_per_second = 4}).ok());
  RateLimiter limiter(&store());
  const auto admitted = [&](std::string command, double second) {
    int count = 0;
    while (count < 5000 && limiter.Admit(command, absl::Seconds(second)).ok()) ++count;
    return count;
  };
  const auto no_op = [&](const std::string& key) {
    return Command(Delete(key)) +
           EncodeRateCharges(*store().quotas(), {QuotaDemand{.quota = 0}}, OverRate::kRefuse);
  };
  CHECK(admitted(no_op("a"), 100) == 1000);
  CHECK(admitted(Command(Put("a")), 100) == 4);
  CHECK(admitted(no_op("a"), 100.5) == 500);
  CHECK(admitted(no_op(std::string(10'000, 'a')), 200) == 100);
}

}  // namespace
}  // namespace kv
