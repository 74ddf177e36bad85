// The command `kvctl compare`.
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <array>
#include <memory>
#include <utility>

#include "client/kvctl/cli/global_flags.h"
#include "client/kvctl/cli/suggestions.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/output/go_text.h"
#include "client/kvctl/remote/key_changes.h"
#include "client/kvctl/remote/pages.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"
#include "client/kvctl/remote/store_queries.h"

namespace kv::kvctl {
namespace {

constexpr std::array<std::string_view, 2> kOnlyIn = {"only in the first store",
                                                     "only in the second store"};

// Describes each field in which two copies of a key differ. For values it gives only the sizes,
// because they may be secret.
std::vector<std::string> DifferentFields(const mvccpb::KeyValue& a, const mvccpb::KeyValue& b) {
  std::vector<std::string> fields;
  const auto compare = [&fields](std::string_view name, const auto& first, const auto& second) {
    if (first != second) fields.push_back(fmt::format("{} {} and {}", name, first, second));
  };
  if (a.value() != b.value()) {
    fields.push_back(
        fmt::format("different values of {} and {} bytes", a.value().size(), b.value().size()));
  }
  compare("create revision", a.create_revision(), b.create_revision());
  compare("mod revision", a.mod_revision(), b.mod_revision());
  compare("version", a.version(), b.version());
  if (a.lease() != b.lease()) {
    fields.push_back(fmt::format("lease {:x} and {:x}", a.lease(), b.lease()));
  }
  return fields;
}

struct CompareArguments : Arguments {
  std::optional<std::string> prefix =
      Bind(&prefix, "prefix", "compare only keys that begin with this prefix");
  std::optional<int64_t> rev = Bind(&rev, "rev", "compare the keys at this revision");
  int64_t limit =
      Bind(&limit, "limit", "maximum number of differences to print (0: no limit)", "100");
};

class Comparison {
 public:
  Comparison(client::RpcClient* first, client::RpcClient* second, const client::CallOptions& call,
             const CompareArguments& arguments)
      : arguments_(arguments),
        clients_{first, second},
        stores_{StoreQueries(first, call), StoreQueries(second, call)},
        call_(call) {}

  // If `revision` is 0, compares at the newest revision that both stores have.
  absl::Status CompareKeys(const std::string& prefix, int64_t revision) {
    pb::RangeRequest request = PrefixRequest(prefix);
    std::array<int64_t, 2> revisions_read = {revision, revision};
    if (revision == 0) {
      ASSIGN_OR_RETURN(revisions_read, ChooseRevisions(request.key()));
    }
    request.set_revision(revisions_read[0]);
    Pages first(clients_[0], request, call_);
    first.ShowProgress();
    request.set_revision(revisions_read[1]);
    Pages second(clients_[1], request, call_);
    int64_t keys = 0;
    const auto compare = [&](const KeyChange& key) {
      ++keys;
      const auto& [a, b] = key;
      const std::vector<std::string> fields =
          a != nullptr && b != nullptr ? DifferentFields(*a, *b)
                                       : std::vector{std::string(kOnlyIn[a != nullptr ? 0 : 1])};
      if (!fields.empty()) {
        Report("key " + GoQuoted(key.key()), fmt::format("{}", fmt::join(fields, "; ")));
      }
      return absl::OkStatus();
    };
    RETURN_IF_ERROR(VisitBothSides([&] { return WithStoreName(0, first.Next()); },
                                   [&] { return WithStoreName(1, second.Next()); }, compare));
    compared_.push_back(revisions_read[0] == revisions_read[1]
                            ? fmt::format("{} keys at revision {}", keys, revisions_read[0])
                            : fmt::format("{} keys at revisions {} and {}", keys, revisions_read[0],
                                          revisions_read[1]));
    return absl::OkStatus();
  }

  absl::Status CompareLeases() {
    return CompareEach("leases", [](const StoreQueries& store) -> absl::StatusOr<Descriptions> {
      ASSIGN_OR_RETURN(const StoreQueries::Ttls ttls, store.Leases());
      Descriptions leases;
      for (const auto& [id, ttl] : ttls) {
        leases[fmt::format("lease {:016x}", id)] = fmt::format("TTL {} s", ttl);
      }
      return leases;
    });
  }

  absl::Status CompareUsers() {
    RETURN_IF_ERROR(CompareEach("users and roles", &StoreQueries::UsersAndRoles));
    const auto first = stores_[0].AuthStatus();
    const auto second = stores_[1].AuthStatus();
    if (!first.ok() || !second.ok() || !*first || !*second) {
      Warn(
          "cannot compare whether authentication is enabled: one of the stores does not report it");
    } else if ((*first)->enabled() != (*second)->enabled()) {
      Report("authentication", fmt::format("enabled {}", kOnlyIn[(*first)->enabled() ? 0 : 1]));
    }
    return absl::OkStatus();
  }

  int Conclude() {
    const std::string compared = fmt::format("Compared: {}.", fmt::join(compared_, ", "));
    const JsonFields fields = {{"equal", differences_ == 0}, {"differences", differences_}};
    if (differences_ == 0) {
      PrintResult(arguments_, fmt::format("The stores are equal. {}\n", compared), fields);
      return kOk;
    }
    const bool all_shown = arguments_.limit == 0 || differences_ <= arguments_.limit;
    PrintResult(arguments_,
                fmt::format("The stores have {} difference{}{}. {}\n", differences_,
                            differences_ == 1 ? "" : "s",
                            all_shown ? "" : "; use --limit=0 to see all", compared),
                fields);
    return kError;
  }

 private:
  using Descriptions = std::map<std::string, std::string>;  // Keyed by object name.

  // Adds "the first store" or "the second store" to an error.
  template <typename Value>
  absl::StatusOr<Value> WithStoreName(size_t store, absl::StatusOr<Value> value) const {
    if (value.ok()) return value;
    if (store == 0) return Reworded(value.status(), "the first store: " + Text(value.status()));
    return WithTagsOf(
        value.status(),
        UnknownError("the second store: {}",
                     WithClusterFlags(Message(value.status()),
                                      {"--endpoints=" + ShellQuoted(arguments_.rest[1])})));
  }

  // Returns the revision at which to read each store. That is the newest one they have in common
  // or, if it has been compacted, each store's own latest revision.
  absl::StatusOr<std::array<int64_t, 2>> ChooseRevisions(const std::string& key) {
    ASSIGN_OR_RETURN(const int64_t first, WithStoreName(0, stores_[0].LatestRevision(key)));
    ASSIGN_OR_RETURN(const int64_t second, WithStoreName(1, stores_[1].LatestRevision(key)));
    const int64_t common = std::min(first, second);
    if (first == second) return std::array{common, common};
    const size_t store_ahead = first > second ? 0 : 1;
    ASSIGN_OR_RETURN(const bool compacted,
                     WithStoreName(store_ahead, stores_[store_ahead].IsCompacted(common, key)));
    if (compacted) {
      Warn(fmt::format("the stores have no revision in common; comparing revisions {} and {}",
                       first, second));
    } else if (first > second) {
      // Count this as a difference, because it means that a migration from the first store to the
      // second has missed these writes.
      Report(fmt::format("revisions {} to {}", second + 1, first), kOnlyIn[0]);
    } else {
      Warn(
          fmt::format("the second store has advanced to revision {}; its changes after revision {} "
                      "are not compared",
                      second, first));
    }
    return compacted ? std::array{first, second} : std::array{common, common};
  }

  // Compares objects that have no revisions, such as leases. Skips them if permission is denied.
  template <typename Read>
  absl::Status CompareEach(std::string_view what, Read read) {
    std::array<Descriptions, 2> found;
    for (const size_t store : {0U, 1U}) {
      absl::StatusOr<Descriptions> described = std::invoke(read, stores_[store]);
      if (absl::IsPermissionDenied(described.status())) {
        Warn(fmt::format("{} are not compared: permission denied", what));
        return absl::OkStatus();
      }
      ASSIGN_OR_RETURN(found[store], WithStoreName(store, std::move(described)));
    }
    size_t count = found[0].size();
    for (const auto& [name, first] : found[0]) {
      const auto second = found[1].extract(name);
      if (!second) {
        Report(name, kOnlyIn[0]);
      } else if (first != second.mapped()) {
        Report(name, fmt::format("{} and {}", first, second.mapped()));
      }
    }
    for (const auto& [name, second] : found[1]) Report(name, kOnlyIn[1]);
    count += found[1].size();
    compared_.push_back(fmt::format("{} {}", count, what));
    return absl::OkStatus();
  }

  void Report(std::string_view thing, std::string_view difference) {
    ++differences_;
    if (differences_ > arguments_.limit && arguments_.limit != 0) return;
    PrintResult(arguments_, fmt::format("{}: {}\n", thing, difference),
                {{"subject", std::string(thing)}, {"difference", std::string(difference)}});
  }

  const CompareArguments& arguments_;
  const std::array<client::RpcClient*, 2> clients_;
  const std::array<StoreQueries, 2> stores_;
  const client::CallOptions call_;
  int64_t differences_ = 0;
  std::vector<std::string> compared_;
};

absl::StatusOr<std::unique_ptr<client::RpcClient>> ConnectToSecond(const Arguments& arguments,
                                                                   const Session& first) {
  const bool own_settings = std::ranges::any_of(
      DestinationFlags(), [&arguments](const Flag& flag) { return arguments.Given(flag.field); });
  if (own_settings) return first.ConnectWithDestFlags(arguments, arguments.rest[1]);
  if (first.context().empty()) return first.ConnectWithSameSettings(arguments.rest[1]);
  // Open a new session, so that a password from the saved context (connection profile) is sent only
  // to endpoints that the context lists.
  ClusterFlags flags_of_first = CurrentClusterFlags();
  ASSIGN_OR_RETURN(const Session second, Session::OpenAt(arguments, arguments.rest[1]));
  SetCurrentClusterFlags(std::move(flags_of_first));
  return second.Connect();
}

Outcome CompareStores(const CompareArguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::OpenAt(arguments, arguments.rest[0]));
  RETURN_IF_ERROR(session.RequireFormat({Format::kSimple, Format::kJson}));
  ASSIGN_OR_RETURN(const std::unique_ptr<client::RpcClient> second,
                   ConnectToSecond(arguments, session));
  // An empty range would make any two stores equal.
  RETURN_IF_ERROR(CheckNotPattern(session, kvd::KeyRange::Prefix(arguments.prefix.value_or(""))));
  Comparison comparison(session.rpc(), second.get(), session.call_options(), arguments);
  RETURN_IF_ERROR(comparison.CompareKeys(arguments.prefix.value_or(""), arguments.rev.value_or(0)));
  if (!arguments.prefix && !arguments.rev) {
    RETURN_IF_ERROR(comparison.CompareLeases());
    RETURN_IF_ERROR(comparison.CompareUsers());
  }
  return comparison.Conclude();
}

}  // namespace

Command CompareCommand() {
  return {.name = "compare",
          .summary = "Compare two kvd or etcd stores and list their differences",
          .arguments = "<endpoints> <endpoints>",
          .text =
              "Compares the value, revisions, version and lease of every key, at the latest\n"
              "revision that both stores have. Unless you pass --prefix or --rev, it also\n"
              "compares the current leases, users and roles (but not passwords). The second\n"
              "store may be ahead of the first, but if the first is ahead, kvctl reports a\n"
              "difference. The exit code is 0 if the stores are equal.\n\n"
              "The TLS and user flags apply to both stores. If you pass any --dest-... flag,\n"
              "the second store uses only the --dest-... flags.\n\n"
              "Examples:\n"
              "  kvctl compare etcd:2379 kvd:2379\n"
              "  kvctl compare etcd:2379 kvd:2379 --prefix /registry/pods/ --rev 1234",
          .flags = DestinationFlags(),
          .run = WithUsageCheck(CompareStores)};
}

}  // namespace kv::kvctl
