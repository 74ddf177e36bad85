#include "server/member/repair/recheck.h"

#include <rocksdb/env.h>
#include <catch2/catch_test_macros.hpp>

#include <filesystem>
#include <fstream>

#include "tests/support/fake_runtime.h"
#include "tests/support/temporary_directory.h"

namespace kv::test {
namespace {

TEST_CASE("a stray file beside the state does not turn a read error into a disk outage") {
  const TemporaryDirectory folder;
  std::filesystem::create_directories(folder.path("member/state-000001"));
  std::ofstream(folder.path("member/state-000001.tgz")) << "an operator's copy";
  FakeRuntime runtime;
  const auto loop = runtime.NewLoop("recheck", {});
  repair::Recheck recheck(runtime, *loop, rocksdb::Env::Default(), folder.path());
  const DiskErrorReport finding{.text = "Input/output error", .type = DiskErrorType::kTransient};
  const absl::Duration limit = repair::TimeToConfirm(finding);
  absl::Duration failing_for = recheck.Record(finding);
  for (int round = 0; round < 2; ++round) {
    recheck.Schedule([&] { failing_for = recheck.Record(finding); });
    runtime.RunFor(2 * limit);
  }
  CHECK(recheck.outage().empty());
  CHECK(failing_for >= limit);
}

}  // namespace
}  // namespace kv::test
