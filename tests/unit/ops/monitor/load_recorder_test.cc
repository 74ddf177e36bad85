#include "server/ops/monitor/load_recorder.h"

#include <catch2/catch_approx.hpp>
#include <catch2/catch_test_macros.hpp>
#include <cmath>

namespace kv::api {
namespace {

TEST_CASE("the history has the rates and quantiles of the last 15 minutes, in the order of time") {
  LoadRecorder history;
  for (int second = 0; second <= 3600; second += 5) {
    const double n = second;
    history.Add(
        {absl::Seconds(second),
         absl::FromUnixSeconds(second + 1),
         {.reads = 100 * n, .within = {{0.001, 0}, {0.003, 100 * n}, {INFINITY, 100 * n + 9999}}}});
  }
  const kvd::v1::LoadHistory& series = history.series();
  REQUIRE(series.time_size() == 180);
  CHECK(series.time(0) == 2705);
  CHECK(series.reads(179) == 100);
  CHECK(series.latency_p50(179) == Catch::Approx(0.002));
  CHECK(series.latency_p99(179) == Catch::Approx(0.00298));

  history.Add({absl::Seconds(3605), absl::FromUnixSeconds(3000)});  // The clock was set back.
  history.Add({absl::Seconds(3610), absl::FromUnixSeconds(3005)});
  REQUIRE(series.time_size() == 1);
  CHECK(series.latency_p99(0) == 0);
}

}  // namespace
}  // namespace kv::api
