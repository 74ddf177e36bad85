#include "server/ops/monitor/activity.h"

#include <fmt/format.h>

#include <catch2/catch_approx.hpp>
#include <catch2/catch_test_macros.hpp>
#include <map>

#include "server/ops/monitor/heavy_hitters.h"

namespace kv::api {
namespace {

using Catch::Approx;
using enum Activity::Kind;

constexpr ClientName kAnn{"10.0.0.1", 1, "ann"};

kvd::internal::Report ReportOf(const Activity& activity, int seconds) {
  kvd::internal::Report report;
  activity.AddTo(report, absl::Seconds(seconds));
  return report;
}

std::map<std::string, kvd::v1::Rates> ByPrefix(const kvd::v1::ActivityResponse& response) {
  std::map<std::string, kvd::v1::Rates> rates;
  for (const auto& row : response.prefixes()) rates[row.prefix()] = row.rates();
  return rates;
}

TEST_CASE("a low load is exact, is summed over the members, and is forgotten after ten seconds") {
  Activity activity(absl::ZeroDuration());
  for (int i = 0; i < 100; ++i) activity.Count(kWrite, kAnn, fmt::format("user{}", i), 1, 30);
  const auto rates = ByPrefix(FindHeavyHitters({ReportOf(activity, 2), ReportOf(activity, 2)}));
  CHECK(rates.at("user").writes() == 100);
  CHECK(rates.at("user").bytes() == 3000);
  for (int second = 1; second <= 10; ++second) activity.Tick(absl::Seconds(second));
  CHECK(ReportOf(activity, 10).samples().empty());
}

TEST_CASE("a high load is estimated in bounded memory, at the depth where it gathers") {
  Activity activity(absl::ZeroDuration());
  for (int second = 0; second < 10; ++second) {
    activity.Tick(absl::Seconds(second));
    for (int i = 0; i < 10'000; ++i) {
      const std::string address = fmt::format("10.1.{}.{}", second, i);
      activity.Count(kRead, {address, 1, ""}, fmt::format("/r/pods/ns{}/pod", i), 1, 100);
      const auto port = static_cast<uint16_t>(i % 5 == 0 ? i : 7);
      activity.Count(kRead, {"10.0.0.2", port, "bob"}, fmt::format("/r/events/shop/{}", i), 1, 100);
    }
    // Neither a rare large response nor a rare write gets lost among them.
    activity.Count(kRead, kAnn, "/r/secrets/", 1, 50'000'000);
    activity.Count(kWrite, kAnn, "/r/leases/node", 1, 100);
  }
  CHECK(ReportOf(activity, 10).samples_size() < 1500);
  const kvd::v1::ActivityResponse response = FindHeavyHitters({ReportOf(activity, 10)});
  const auto rates = ByPrefix(response);
  CHECK(rates.size() == 4);
  CHECK(rates.at("/r/pods/").reads() == Approx(10'000).epsilon(0.15));
  CHECK(rates.at("/r/events/shop/").reads() == Approx(10'000).epsilon(0.15));
  CHECK(rates.at("/r/secrets/").bytes() == Approx(50'000'000));
  CHECK(rates.at("/r/leases/").writes() == Approx(1));
  CHECK(response.clients_size() <= 100);
  const kvd::v1::ClientActivity& bob = response.clients(1);
  CHECK(bob.client().user() == "bob");
  CHECK(bob.busiest_prefix() == "/r/events/shop/");
  CHECK(bob.busiest_port() == 7);
  CHECK(bob.busiest_port_share() == Approx(0.8).margin(0.07));
}

}  // namespace
}  // namespace kv::api
