#include "server/kv/expiry_budget.h"

#include <fmt/format.h>
#include <rocksdb/env.h>

#include <catch2/catch_test_macros.hpp>
#include <memory>
#include <string>

#include "server/replica/status_board.h"
#include "tests/support/temporary_directory.h"

namespace kv {
namespace {

// The status of a lone voter that has reported `free` bytes.
ReplicaStatus StatusWithFreeSpace(uint64_t free) {
  auto stats = std::make_shared<ClusterHealthStats>();
  stats->members[1].disk = {.used = 0, .free = free};
  ReplicaStatus status;
  status.core.members.voters = {1};
  status.health_stats = stats;
  return status;
}

TEST_CASE("expiry: space stays reserved, however long its command takes to apply") {
  const test::TemporaryDirectory directory;
  DatabaseOptions options;
  options.write_ahead_log = false;
  const std::shared_ptr<Database> database =
      OpenRocksDatabase(rocksdb::Env::Default(), directory.path("db"), options).value();
  REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
  const auto store = Mvcc::Open(database, {}).value();
  Lease lease;
  lease.id = 1;
  Batch batch(*store);
  batch.SetLease(lease);
  for (int i = 0; i < 1000; ++i) batch.Put(fmt::format("{}", i), std::string(1000, 'v'), lease.id);
  batch.Finish();
  const absl::Status committed = store->Commit(std::move(batch), {.index = 2, .term = 1}, 0);
  REQUIRE(committed.ok());

  // Beyond the reserve of 12 MiB, there is room to delete these keys once but not twice.
  const ReplicaStatus status = StatusWithFreeSpace((uint64_t{12} << 20) + 1'500'000);
  ExpiryBudget budget;
  const auto reserve_at = [&](int seconds) {
    return budget.Reserve({lease}, *store, status, absl::Seconds(seconds));
  };
  const ExpiryBudget::Grant first = reserve_at(0);
  REQUIRE(first.admitted.size() == 1);
  CHECK(reserve_at(60).deferred.size() == 1);
  budget.Release(first.bytes, absl::Seconds(60));
  CHECK(reserve_at(61).deferred.size() == 1);  // The disk report may still be from before.
  CHECK(reserve_at(65).admitted.size() == 1);
}

}  // namespace
}  // namespace kv
