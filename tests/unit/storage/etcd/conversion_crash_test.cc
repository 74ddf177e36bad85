// Cuts the power during the conversion of a directory of etcd. tests/system/move has real ones.
#include <catch2/catch_test_macros.hpp>

#include "base/status.h"
#include "storage/etcd/directory.h"
#include "storage/snapshot/restore.h"
#include "storage/snapshot/snapshot.h"
#include "tests/support/crash.h"
#include "tests/support/etcd_directory.h"
#include "tests/support/seed.h"

namespace kv::test {
namespace {

absl::Status CheckConversionResumes(FaultDisk& disk) {
  const auto has = [&disk](const std::string& path) { return disk.env()->FileExists(path).ok(); };
  const bool intact =
      has("/d/member/snap/db") && has("/d/member/wal/0.wal") && !has("/d/member/kvd");
  const bool guarded = has("/d/proxy") || (has("/d/member/snap") && !has("/d/member/snap/db"));
  if (!intact && !guarded) return absl::DataLossError("etcd would start without its data");
  ASSIGN_OR_RETURN(const std::string members, ReadPendingMembers(disk.env(), "/d", ""));
  const std::string files = ResolveDataDirectory("/d", /*as_etcd=*/false, has);
  RETURN_IF_ERROR(PrepareEtcdLayout(disk.env(), "/d", "").status());
  ASSIGN_OR_RETURN(const auto restore, FindRestore(disk.env(), files));
  if (members.empty() || !restore || restore->options.revision != 2)
    return absl::DataLossError("kvd would start without the data or the members");
  if (!has("/d/member/etcd/snap/db") || !has("/d/member/etcd/wal/0.wal") || has("/d/proxy"))
    return absl::DataLossError("etcd's files are not kept aside");
  return VerifySnapshot(disk.env(), restore->snapshot, restore->options.checksums).status();
}

TEST_CASE("conversion: after a power loss, neither etcd nor kvd starts without the data") {
  FaultDisk disk;
  WriteEtcdDirectory(disk.env(), "/d");
  const size_t begin = disk.operations();
  REQUIRE(PrepareEtcdLayout(disk.env(), "/d", "").status() == absl::OkStatus());
  const auto judge = [begin](FaultDisk& left, size_t operations) {
    if (operations < begin) return Verdict();
    return Verdict{.failure = std::string(Message(CheckConversionResumes(left))), .found = ""};
  };
  CHECK(CutEverywhere("conversion", disk.trace(), Seed(), CrashStride(5), judge).cuts > 50);
}

}  // namespace
}  // namespace kv::test
