#include "server/config.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <utility>

#include "server/admin/version.h"
#include "server/cgroup.h"
#include "server/config_discovery.h"
#include "server/config_flags.h"
#include "server/config_security.h"
#include "server/config_sources.h"
#include "server/config_values.h"
#include "storage/restore.h"
#include "storage/status.h"

namespace kv {
namespace {

constexpr uint64_t kLeastMemoryBytes = uint64_t{48} << 20;
// The default without a container: an eighth of the machine's memory, within these limits.
constexpr uint64_t kLeastDefaultBytes = uint64_t{180} << 20;
constexpr uint64_t kMostDefaultBytes = uint64_t{2} << 30;
// Write buffers do not get more than this. Larger ones would write little less to the disk.
constexpr uint64_t kMostWriteBytes = uint64_t{384} << 20;
// Of these, the log does not get more than this. A longer one would only take longer to replay.
constexpr uint64_t kMostLogBytes = uint64_t{64} << 20;

absl::Status Apply(const Flag& flag, const Given& given, Config& config) {
  const auto refuse = [&given](std::string_view why) {
    return MakeStatus(absl::StatusCode::kInvalidArgument, "{}=\"{}\": {}", given.origin,
                      given.value, why);
  };
  bool off = false;
  if (flag.kind == FlagKind::kSwitch) {
    const absl::StatusOr<bool> on = ReadBool(given.value);
    if (!on.ok()) return refuse(Message(on.status()));
    off = !*on;
  } else {
    off = given.value.empty();
  }
  switch (flag.stance) {
    case FlagStance::kUsed: {
      const absl::Status status = flag.apply(given.value, config);
      if (status.ok()) return absl::OkStatus();
      return refuse(fmt::format("{}; correct it, or remove it to use the default ({})",
                                Message(status), flag.fallback));
    }
    case FlagStance::kIgnored:
      config.warnings.push_back(fmt::format("{} is ignored: {}", given.origin, flag.help));
      return absl::OkStatus();
    case FlagStance::kRefused:
      if (off || given.value == flag.fallback) return absl::OkStatus();
      return refuse(fmt::format("not supported; remove it and {}", flag.help));
  }
  return absl::OkStatus();
}

absl::Status DeriveUrls(std::string_view advertise_flag, std::string_view listen_flag,
                        const std::vector<Url>& listen, std::vector<Url>& advertise) {
  if (!advertise.empty()) return absl::OkStatus();
  for (const Url& url : listen) {
    if (IsWildcard(url)) {
      return MakeStatus(absl::StatusCode::kInvalidArgument,
                        "{} is missing: {}={} listens on all addresses of this machine; set the "
                        "one at which others can reach it",
                        advertise_flag, listen_flag, url.Text());
    }
  }
  advertise = listen;
  return absl::OkStatus();
}

// Derives memory and thread settings from the limits of the container.
void FillLimits(const ConfigSources& sources, Config& config) {
  const CgroupLimits limits = ReadCgroupLimits(sources.read_file);
  config.memory_limit_bytes = limits.memory_bytes.value_or(0);
  config.processors = sources.processors;
  if (limits.millicpus) {
    config.processors =
        std::clamp<uint64_t>((*limits.millicpus + 999) / 1000, 1, config.processors);
  }
  // Polling would use up a CPU limit, and the kernel then pauses the whole process.
  config.busy_poll = config.busy_poll.value_or(!limits.millicpus && config.processors > 1);
  if (config.memory_bytes != 0) return;
  config.memory_bytes =
      limits.memory_bytes
          ? std::max(*limits.memory_bytes / 100 * config.memory_limit_percent, kLeastMemoryBytes)
          : std::clamp(sources.memory_bytes / 8, kLeastDefaultBytes, kMostDefaultBytes);
}

bool HasMemberData(const ConfigSources& sources, const Config& config) {
  return sources.read_file(config.data_dir + "/member/STATE").ok();
}

// etcd's documentation gives the list of members to `snapshot restore`, and then starts the members
// without it. Each would otherwise found a cluster of its own.
absl::Status FillRestoredList(const ConfigSources& sources, Config& config) {
  if (config.discovery.on() || config.initial_cluster.size() > 1) return absl::OkStatus();
  const std::string path = fmt::format("{}/{}", config.data_dir, kInitialClusterFile);
  const absl::StatusOr<std::string> text = sources.read_file(path);
  if (!text.ok()) return absl::OkStatus();
  Config restored;
  if (const absl::Status read = FindFlag("initial-cluster")->apply(Trim(*text), restored);
      !read.ok()) {
    return Wrong(fmt::format("{}, the --initial-cluster of the restore: {}; correct the file", path,
                             Message(read)));
  }
  if (restored.initial_cluster.size() < 2) return absl::OkStatus();
  const bool is_member = HasMemberData(sources, config);
  if (!config.initial_cluster.empty()) {
    if (is_member) return absl::OkStatus();
    config.warnings.push_back(fmt::format(
        "this member founds a cluster alone, because --initial-cluster lists no other; the backup "
        "was restored for the members {}",
        Trim(*text)));
    return absl::OkStatus();
  }
  const auto self = std::ranges::find(restored.initial_cluster, config.name, &ListedMember::name);
  if (self == restored.initial_cluster.end()) {
    if (is_member) return absl::OkStatus();
    return Wrong(
        fmt::format("the backup in {} was restored for the members {}, but --name={}; set "
                    "--name to one of them, or set --initial-cluster",
                    config.data_dir, Trim(*text), config.name));
  }
  if (config.initial_advertise_peer_urls.empty()) {
    config.initial_advertise_peer_urls = self->peer_urls;
  }
  if (!is_member) config.initial_cluster = std::move(restored.initial_cluster);
  return absl::OkStatus();
}

absl::Status FillDefaults(const ConfigSources& sources, Config& config) {
  RETURN_IF_ERROR(FillDiscovery(sources, config));
  FillLimits(sources, config);
  if (config.name.empty()) config.name = Config().name;
  if (config.data_dir.empty()) config.data_dir = config.name + ".kvd";
  RETURN_IF_ERROR(FillRestoredList(sources, config));
  if (config.listen_client_urls.empty())
    config.listen_client_urls = {{"localhost", 2379, DefaultScheme(config.client_tls)}};
  if (config.listen_peer_urls.empty())
    config.listen_peer_urls = {{"localhost", 2380, DefaultScheme(config.peer_tls)}};
  RETURN_IF_ERROR(DeriveUrls("--advertise-client-urls", "--listen-client-urls",
                             config.listen_client_urls, config.advertise_client_urls));
  RETURN_IF_ERROR(DeriveUrls("--initial-advertise-peer-urls", "--listen-peer-urls",
                             config.listen_peer_urls, config.initial_advertise_peer_urls));
  if (config.initial_cluster.empty() && !config.discovery.on()) {
    std::vector<Url> urls = config.initial_advertise_peer_urls;
    std::ranges::sort(urls);
    config.initial_cluster = {{.name = config.name, .peer_urls = std::move(urls)}};
  }
  return ReadAutoCompaction(config);
}

absl::StatusOr<Settings> ReadSettingsFile(const ConfigSources& sources,
                                          const std::optional<Given>& named) {
  if (!named) return Settings();
  const absl::StatusOr<std::string> text = sources.read_file(named->value);
  if (text.ok()) return ReadConfigFile(named->value, *text);
  return MakeStatus(absl::StatusCode::kInvalidArgument, "{}=\"{}\": cannot read the file: {}",
                    named->origin, named->value, Message(text.status()));
}

absl::Status CheckReloads(const Settings& runtime) {
  for (const auto& [name, given] : runtime) {
    if (FindFlag(name)->reloads) continue;
    std::vector<std::string_view> reload;
    for (const Flag& flag : Flags()) {
      if (flag.reloads) reload.push_back(flag.name);
    }
    return Wrong(
        fmt::format("{} cannot change while kvd runs; --runtime-config-file may only contain {}; "
                    "move this one to --config-file",
                    given.origin, fmt::join(reload, ", ")));
  }
  return absl::OkStatus();
}

// --initial-cluster must list this member, with the URLs of --initial-advertise-peer-urls.
absl::Status CheckListed(const Config& config) {
  const auto self = std::ranges::find(config.initial_cluster, config.name, &ListedMember::name);
  if (self == config.initial_cluster.end()) {
    std::vector<std::string_view> names;
    for (const ListedMember& listed : config.initial_cluster) names.push_back(listed.name);
    return Wrong(
        fmt::format("--name={} is not in --initial-cluster, which lists {}; correct one of them",
                    config.name, fmt::join(names, ", ")));
  }
  std::vector<Url> advertised = config.initial_advertise_peer_urls;
  std::ranges::sort(advertised);
  if (advertised != self->peer_urls) {
    const auto text = [](const std::vector<Url>& urls) {
      std::vector<std::string> texts;
      for (const Url& url : urls) texts.push_back(url.Text());
      return fmt::format("{}", fmt::join(texts, ","));
    };
    return Wrong(
        fmt::format("--initial-cluster lists {} with the URLs {}, but "
                    "--initial-advertise-peer-urls={}; make them equal",
                    config.name, text(self->peer_urls), text(advertised)));
  }
  return absl::OkStatus();
}

// Once the disk belongs to a member, the cluster knows its members without --initial-cluster. So an
// address can change without a change of the list, as in etcd.
absl::Status FillOwnEntry(const ConfigSources& sources, Config& config) {
  absl::Status listed = CheckListed(config);
  if (listed.ok() || !HasMemberData(sources, config)) return listed;
  config.warnings.push_back(
      fmt::format("--initial-cluster is ignored, because {} has the data of a member, and the "
                  "cluster knows its members; it differs from --initial-advertise-peer-urls",
                  config.data_dir));
  std::erase_if(config.initial_cluster,
                [&config](const ListedMember& other) { return other.name == config.name; });
  config.initial_cluster.push_back(
      {.name = config.name, .peer_urls = config.initial_advertise_peer_urls});
  std::ranges::sort(config.initial_cluster.back().peer_urls);
  std::ranges::sort(config.initial_cluster, {}, &ListedMember::name);
  return absl::OkStatus();
}

}  // namespace

MemoryShares Config::Memory() const {
  // The log's database writes to a file what is still in the log when its memtable is full. So the
  // larger that memtable is beside the log, the fewer entries are written twice.
  const uint64_t writes = std::min(memory_bytes / 2, kMostWriteBytes);
  const uint64_t log_share = std::min(writes / 4, kMostLogBytes);
  // The log must hold some requests of the largest size, which may take a fifth of the memory.
  const uint64_t log = std::max(log_share, std::min(4 * max_request_bytes, memory_bytes / 5));
  const uint64_t caches = memory_bytes - (writes - log_share) - log;
  return {.log_bytes = log,
          .flush_log_bytes = log / 2,
          .inflight_log_bytes = log / 2,
          .outbox_bytes = log,
          .log_memtable_bytes = writes - 2 * log_share,
          .memtable_bytes = log_share / 2,
          .block_cache_bytes = caches / 3 * 2,
          .record_cache_bytes = caches / 3};
}

int Config::ElectionTicks() const {
  return static_cast<int>(election_timeout / heartbeat_interval);
}

absl::Status Validate(const Config& config) {
  if (config.election_timeout < 5 * config.heartbeat_interval) {
    return Wrong(
        fmt::format("--election-timeout={} must be at least 5 times --heartbeat-interval={}; raise "
                    "the timeout to {} or more, or lower the interval",
                    absl::ToInt64Milliseconds(config.election_timeout),
                    absl::ToInt64Milliseconds(config.heartbeat_interval),
                    5 * absl::ToInt64Milliseconds(config.heartbeat_interval)));
  }
  std::map<Url, std::string_view> bound;
  for (const auto& [flag, urls] : {std::pair<std::string_view, const std::vector<Url>*>{
                                       "--listen-client-urls", &config.listen_client_urls},
                                   {"--listen-peer-urls", &config.listen_peer_urls},
                                   {"--listen-metrics-urls", &config.listen_metrics_urls}}) {
    for (const Url& url : *urls) {
      if (const auto [other, added] = bound.emplace(url, flag); !added) {
        return Wrong(fmt::format("{} and {} both listen on {}; use different ports", other->second,
                                 flag, url.Text()));
      }
    }
  }
  const uint64_t log_bytes = config.Memory().log_bytes;
  if (log_bytes < 4 * config.max_request_bytes) {
    return Wrong(fmt::format(
        "--max-request-bytes={} is too large for --memory-bytes={}: the log gets {} bytes of it "
        "and must hold 4 requests; raise --memory-bytes or lower --max-request-bytes",
        config.max_request_bytes, config.memory_bytes, log_bytes));
  }
  return absl::OkStatus();
}

absl::StatusOr<CommandLine> LoadConfig(const ConfigSources& sources) {
  ASSIGN_OR_RETURN(const Arguments arguments, ReadArguments(sources.arguments));
  CommandLine line;
  if (arguments.help) {
    line.print = FlagsHelp();
    return line;
  }
  if (arguments.version) {
    line.print =
        fmt::format("kvd version {}\nAPI version {}\n", api::kKvdVersion, api::kApiVersion);
    return line;
  }
  const EnvironmentSettings environment = ReadEnvironment(sources.environment);
  const auto named = [](const std::optional<Given>& argument,
                        const std::optional<Given>& variable) {
    return argument ? argument : variable;
  };
  const std::optional<Given> runtime_file =
      named(arguments.files.runtime, environment.files.runtime);
  ASSIGN_OR_RETURN(const Settings file, ReadSettingsFile(sources, named(arguments.files.config,
                                                                        environment.files.config)));
  ASSIGN_OR_RETURN(const Settings runtime, ReadSettingsFile(sources, runtime_file));
  RETURN_IF_ERROR(CheckReloads(runtime));

  Config& config = line.config;
  if (runtime_file) config.runtime_config_file = runtime_file->value;
  config.name.clear();  // Not given yet: FillDefaults completes them.
  config.memory_bytes = 0;
  config.warnings = environment.warnings;
  for (const Flag& flag : Flags()) {
    for (const Settings* settings : std::initializer_list<const Settings*>{
             &arguments.settings, &environment.settings, &runtime, &file}) {
      const auto at = settings->find(flag.name);
      if (at == settings->end()) continue;
      RETURN_IF_ERROR(Apply(flag, at->second, config));
      break;
    }
  }
  // Not an error, because clients that have the address of each member do not use these URLs.
  for (const Url& url : config.advertise_client_urls) {
    if (!IsWildcard(url)) continue;
    config.warnings.push_back(
        fmt::format("--advertise-client-urls={}: {}", url.Text(), NotReachable(url)));
  }
  RETURN_IF_ERROR(FillDefaults(sources, config));
  RETURN_IF_ERROR(Validate(config));
  RETURN_IF_ERROR(CheckSecurity(config));
  if (!config.discovery.on()) RETURN_IF_ERROR(FillOwnEntry(sources, config));
  return line;
}

}  // namespace kv
