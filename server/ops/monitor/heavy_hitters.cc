#include "server/ops/monitor/heavy_hitters.h"

#include <algorithm>
#include <array>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>

#include "proto/quota_share.h"
#include "server/ops/monitor/activity.h"

namespace kv::api {
namespace {

using Sample = kvd::internal::Report::Sample;
using ClientKey = std::pair<std::string_view, std::string_view>;  // Address and user.

constexpr double kHeavyShare = 0.05;
constexpr size_t kRowsPerRate = 25;
constexpr size_t kDirectoryDepthMax = 8;  // Bounds the work for a key with very many slashes.

// A set of sampled requests and their total rates.
struct Group {
  std::vector<const Sample*> samples;
  std::array<double, 4> rates = {};  // Reads, writes, events, bytes.

  void Add(const Sample* sample) {
    samples.push_back(sample);
    const kvd::v1::Rates& more = sample->rates();
    rates = {rates[0] + more.reads(), rates[1] + more.writes(), rates[2] + more.events(),
             rates[3] + more.bytes()};
  }
  double writes() const { return rates[1]; }
  double load() const { return LoadOf(rates[0] + rates[1] + rates[2], rates[3]); }
  // Whether any of the rates exceeds kHeavyShare of the same rate in `all`.
  bool IsHeavyIn(const Group& all) const {
    return !std::ranges::equal(rates, all.rates,
                               [](double own, double total) { return own <= kHeavyShare * total; });
  }
  void WriteTo(kvd::v1::Rates* wire) const {
    wire->set_reads(rates[0]);
    wire->set_writes(rates[1]);
    wire->set_events(rates[2]);
    wire->set_bytes(rates[3]);
  }
};

ClientKey ClientOf(const Sample* sample) {
  return {sample->client().address(), sample->client().user()};
}

auto GroupBy(const Group& all, auto name_of) {
  std::map<decltype(name_of(nullptr)), Group> groups;
  for (const Sample* sample : all.samples) groups[name_of(sample)].Add(sample);
  return groups;
}

// Groups `all`, which must not be empty, by `name_of`. Returns the busiest group with its name.
auto Busiest(const Group& all, auto name_of) {
  const auto groups = GroupBy(all, name_of);
  return *std::ranges::max_element(groups, {},
                                   [](const auto& group) { return group.second.load(); });
}

// Picks the top kRowsPerRate groups for each of the four rates, and returns the names of all picked
// groups, busiest first.
template <typename Name>
std::vector<Name> Highest(const std::map<Name, Group>& groups) {
  std::set<Name> chosen;
  for (size_t rate = 0; rate < Group().rates.size(); ++rate) {
    std::multimap<double, Name> highest;
    for (const auto& [name, group] : groups) {
      if (group.rates[rate] > 0) highest.emplace(group.rates[rate], name);
      if (highest.size() > kRowsPerRate) highest.erase(highest.begin());
    }
    for (const auto& [value, name] : highest) chosen.insert(name);
  }
  std::vector<Name> names(chosen.begin(), chosen.end());
  std::ranges::sort(names, std::greater(),
                    [&groups](const Name& name) { return groups.at(name).load(); });
  return names;
}

// Returns the sample's key through its last '/' or ':'. A key without directories, such as user123,
// is cut before its first digit instead.
std::string_view DirectoryOf(const Sample* sample) {
  const std::string_view key = sample->key();
  size_t size = 0;
  for (size_t depth = 0; depth < kDirectoryDepthMax; ++depth) {
    size = std::max(size, key.find_first_of("/:", size) + 1);
  }
  return key.substr(0, size > 1 ? size : key.find_first_of("0123456789"));
}

// Groups the samples by directory. A directory with too small a share of the traffic (see
// IsHeavyIn) is merged into its parent.
std::map<std::string_view, Group> HeavyPrefixes(const Group& all) {
  std::map<std::string_view, Group> pending = GroupBy(all, DirectoryOf);
  std::map<std::string_view, Group> heavy;
  while (!pending.empty()) {
    // Go in reverse sort order, so that subdirectories are handled before their parent.
    auto last = pending.extract(std::prev(pending.end()));
    const std::string_view name = last.key();
    const std::string_view parent =
        name.substr(0, name.substr(0, name.size() - 1).find_last_of("/:") + 1);
    if (name.empty() || last.mapped().IsHeavyIn(all)) {
      heavy.insert(std::move(last));
    } else {
      for (const Sample* sample : last.mapped().samples) pending[parent].Add(sample);
    }
  }
  return heavy;
}

uint32_t PortOf(const Sample* sample) { return sample->client().port(); }

// Groups the samples by client. Several programs may share an address and a user, so connections
// that write far more than the client's busiest one form a second group, marked with true.
// Otherwise a reader's port and prefix would be reported for their writes.
std::map<std::pair<ClientKey, bool>, Group> ClientGroups(const Group& all) {
  constexpr double kWriterFactor = 2;
  std::map<std::pair<ClientKey, bool>, Group> groups;
  for (const auto& [client, group] : GroupBy(all, ClientOf)) {
    const double writes_of_busiest = Busiest(group, PortOf).second.writes();
    for (const auto& [port, connection] : GroupBy(group, PortOf)) {
      Group& row = groups[{client, connection.writes() > kWriterFactor * writes_of_busiest}];
      for (const Sample* sample : connection.samples) row.Add(sample);
    }
  }
  return groups;
}

// Adds the busiest prefixes and the busiest clients to `response`.
void AddRows(const Group& all, kvd::v1::ActivityResponse& response) {
  Group with_key;
  for (const Sample* sample : all.samples) {
    if (!sample->key().empty()) with_key.Add(sample);
  }
  const auto prefixes = HeavyPrefixes(with_key);
  for (const std::string_view prefix : Highest(prefixes)) {
    kvd::v1::PrefixActivity& row = *response.add_prefixes();
    row.set_prefix(std::string(prefix));
    prefixes.at(prefix).WriteTo(row.mutable_rates());
    const auto [address, user] = Busiest(prefixes.at(prefix), ClientOf).first;
    *row.mutable_busiest_client() = ToWire(ClientName{.address = address, .user = user});
  }
  const auto clients = ClientGroups(all);
  for (const auto& name : Highest(clients)) {
    const ClientKey& client = name.first;
    const Group& group = clients.at(name);
    kvd::v1::ClientActivity& row = *response.add_clients();
    *row.mutable_client() = ToWire(ClientName{.address = client.first, .user = client.second});
    group.WriteTo(row.mutable_rates());
    const std::vector<std::string_view> own = Highest(HeavyPrefixes(group));
    if (!own.empty()) row.set_busiest_prefix(std::string(own.front()));
    const auto [port, connection] = Busiest(group, PortOf);
    row.set_busiest_port(port);
    row.set_busiest_port_share(connection.load() / group.load());
  }
}

// Adds the rows of a member to `all`, sorts them by descending `order`, and keeps `rows_max` rows.
template <typename Rows>
void MergeRows(const std::string& member, const Rows& rows, auto order, int rows_max, Rows& all) {
  for (const auto& row : rows) {
    auto& added = *all.Add();
    added = row;
    added.set_member(member);
  }
  std::sort(all.pointer_begin(), all.pointer_end(),
            [order](const auto* a, const auto* b) { return (a->*order)() > (b->*order)(); });
  if (all.size() > rows_max) all.DeleteSubrange(rows_max, all.size() - rows_max);
}

// Reports each quota's usage as the most up-to-date member sees it, and sums its rejections over
// all members. The fullest quota comes first.
void MergeQuotas(const std::vector<kvd::internal::Report>& reports,
                 kvd::v1::ActivityResponse& response) {
  if (reports.empty()) return;
  std::map<std::string_view, int64_t> refusals;
  for (const kvd::internal::Report& report : reports) {
    for (const auto& row : report.quotas()) refusals[row.quota().prefix()] += row.refusals();
  }
  const auto applied = [](const auto& report) { return report.status().applied_index(); };
  auto& rows = *response.mutable_quotas();
  rows = std::ranges::max_element(reports, {}, applied)->quotas();
  for (auto& row : rows) row.set_refusals(refusals[row.quota().prefix()]);
  std::sort(rows.pointer_begin(), rows.pointer_end(), [](const auto* a, const auto* b) {
    const double difference = UsedPercent(*a) - UsedPercent(*b);
    return difference != 0 ? difference > 0 : a->quota().prefix() < b->quota().prefix();
  });
}

}  // namespace

kvd::v1::ActivityResponse FindHeavyHitters(const std::vector<kvd::internal::Report>& reports) {
  kvd::v1::ActivityResponse response;
  Group all;
  for (const kvd::internal::Report& report : reports) {
    const std::string& member = report.status().name();
    if (report.status().role() == kvd::v1::MemberStatus::DOWN) response.add_missing_members(member);
    for (const Sample& sample : report.samples()) all.Add(&sample);
    MergeRows(member, report.slow_requests(), &kvd::v1::SlowRequest::time_ms, kSlowRequestsMax,
              *response.mutable_slow_requests());
    MergeRows(member, report.lagging_watchers(), &kvd::v1::LaggingWatcher::revisions_behind,
              kLaggingWatchersMax, *response.mutable_lagging_watchers());
  }
  all.WriteTo(response.mutable_total());
  AddRows(all, response);
  MergeQuotas(reports, response);
  return response;
}

}  // namespace kv::api
