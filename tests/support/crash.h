// Runs crash tests on a recorded workload: cuts the power after each operation, in every way that
// FaultDisk supports, opens the disk again and lets the workload's own check judge the result.
//
// The workload runs once. Its recorded operations are then replayed, so a failure names the
// operation, the policy and the seed, and can be reproduced. KVD_SEED sets another seed.
// KVD_CRASH_STRIDE=n tests every n-th combination only; 1 tests all of them.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "tests/support/fault_disk.h"

namespace kv::test {

size_t CrashStride(size_t otherwise);

// The result of opening a disk after a crash.
struct Verdict {
  std::string failure;  // Empty: success.
  std::string found;    // Describes the content. Equal for equal content.
};
// Opens the disk as a restarting member does. Compares the content with what had been acknowledged
// after the first `operations` of the trace.
using Judge = std::function<Verdict(FaultDisk& disk, size_t operations)>;

struct CutCount {
  size_t cuts = 0;    // Number of tested combinations of operation and policy.
  size_t nested = 0;  // Number of those with a second power loss during or after the recovery.
};
// Fails the test case at the first combination that `judge` rejects.
CutCount CutEverywhere(const std::string& name, const std::vector<DiskOperation>& trace,
                       uint64_t seed, size_t stride, const Judge& judge);

}  // namespace kv::test
