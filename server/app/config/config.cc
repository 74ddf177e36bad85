#include "server/app/config/config.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <filesystem>
#include <functional>
#include <memory>
#include <utility>

#include "absl/strings/ascii.h"
#include "base/status.h"
#include "base/version.h"
#include "proto/internal/parse.h"
#include "server/app/config/arguments.h"
#include "server/app/config/cgroup.h"
#include "server/app/config/flags.h"
#include "server/app/config/sources.h"
#include "server/app/config/values.h"
#include "server/ops/migration/etcd_directory.h"
#include "server/ops/migration/instructions.h"
#include "storage/disk/disk_error.h"
#include "storage/etcd/directory.h"
#include "storage/snapshot/restore.h"

namespace kv {
namespace {

constexpr uint64_t kMinMemoryBytes = uint64_t{48} << 20;
// Without a cgroup limit, --memory-bytes defaults to RAM / 8, clamped to these bounds.
constexpr uint64_t kMinDefaultMemoryBytes = uint64_t{180} << 20;
constexpr uint64_t kMaxDefaultMemoryBytes = uint64_t{2} << 30;
// The maximum size of the write buffers. Larger ones would save few disk writes.
constexpr uint64_t kMaxWriteBufferBytes = uint64_t{384} << 20;
// The most that the Raft log gets of the write buffer memory. A longer log would have no benefit,
// and would take longer to replay.
constexpr uint64_t kMaxLogShareBytes = uint64_t{64} << 20;
// The memory must be at least this many times --max-request-bytes, because the Raft log gets at
// most a fifth of the memory and must hold 4 requests of that size.
constexpr uint64_t kRequestsInMemory = 20;

Url EtcdDefaultPeerUrl() { return {"localhost", 2380}; }

// Whether an unsupported flag is empty or set to one of etcd's defaults.
bool IsEtcdDefault(const Flag& flag, std::string_view value) {
  if (value.empty()) return true;
  if (flag.type == cli::Type::kBool) return ParseBool(value) == ParseBool(flag.default_string);
  if (flag.type == cli::Type::kDuration) {
    return ParseDuration(value) == ParseDuration(flag.default_string);
  }
  return std::ranges::count(SplitList(flag.default_string), value) > 0;
}

absl::Status Apply(const Flag& flag, const Setting& given, Config& config) {
  // Errors must not quote secrets. That includes the tracing address, which often contains a token.
  const bool secret = flag.name == "discovery-user" || flag.name == "discovery-password" ||
                      flag.name == "distributed-tracing-address";
  // --quotas is too long to quote. Its errors name the invalid quota instead.
  const bool too_long = flag.name == "quotas";
  const std::string setting =
      secret || too_long ? given.origin : fmt::format("{}=\"{}\"", given.origin, given.value);
  if (flag.type == cli::Type::kBool && !ParseBool(given.value)) {
    return InvalidArgument(setting + ": must be true or false");
  }
  if (flag.support == FlagSupport::kUnsupported) {
    if (IsEtcdDefault(flag, given.value)) return absl::OkStatus();
    return InvalidArgument("{}: not supported; remove it and {}", setting, flag.help);
  }
  if (flag.support == FlagSupport::kIgnored) {
    config.warnings.push_back(fmt::format("{} is ignored: {}", given.origin, flag.help));
    return absl::OkStatus();
  }
  const auto [status, warning] = flag.apply(given.value);
  if (warning) config.warnings.push_back(fmt::format("{}: {}", setting, *warning));
  if (status.ok()) return absl::OkStatus();
  return InvalidArgument("{}: {}; correct it, or remove it to use the default ({})", setting,
                         Message(status), flag.default_string);
}

// Returns a flag's value as shown in a debug bundle. It hides secrets, key prefixes, the values of
// flags that kvd doesn't use, invalid UTF-8, and anything like a URL with a password or a query.
std::string ShownValue(const Flag& flag, const std::string& value) {
  bool hidden =
      flag.support != FlagSupport::kUsed || value.find_first_of("@?") != std::string::npos;
  for (const char* word : {"-token", "-password", "-secret", "-key", "-prefix", "quotas"}) {
    hidden = hidden || flag.name.ends_with(word);
  }
  return hidden || Utf8Bytes(value) < value.size() ? "(hidden)" : value;
}

// Returns the default for an advertise flag: the listen URLs, with wildcard addresses replaced by
// the host name. `flag` names the flag in warnings.
std::vector<Url> DeriveUrls(const ConfigSources& sources, std::string_view flag,
                            std::vector<Url> listen, Config& config) {
  for (Url& url : listen) {
    if (!IsWildcard(url)) continue;
    url.host = sources.host_name.empty() ? "localhost" : absl::AsciiStrToLower(sources.host_name);
    config.warnings.push_back(fmt::format(
        "{} is not set and defaults to {}; set it if other hosts cannot reach that address", flag,
        url.Text()));
  }
  return listen;
}

// Whether both URLs reach the same port, even if one has a host name and the other its address.
bool IsSameAddress(const ConfigSources& sources, const Url& left, const Url& right) {
  if (left == right) return true;
  if (left.scheme != right.scheme || left.port != right.port || left.is_unix()) return false;
  const std::vector<std::string> addresses = sources.resolve(left.host);
  return std::ranges::find_first_of(addresses, sources.resolve(right.host)) != addresses.end();
}

// Returns the URLs to use when --initial-advertise-peer-urls is not set. `listens_by_default` is
// true if --listen-peer-urls is not set either.
std::vector<Url> DerivePeerUrls(const ConfigSources& sources, bool listens_by_default,
                                Config& config) {
  std::vector<Url> listen = config.listen_peer_urls;
  const auto self = std::ranges::find(config.initial_cluster, config.name, &ListedMember::name);
  if (self != config.initial_cluster.end()) {
    if (std::ranges::is_permutation(self->peer_urls, listen)) return listen;
    // The listen URLs differ from this member's entry in --initial-cluster. In the following cases
    // etcd starts anyway, so do the same and advertise the URLs of the entry.
    if (config.node.bootstrap.cluster_exists || std::ranges::any_of(listen, IsWildcard) ||
        IsSameAddress(sources, self->peer_urls.front(), EtcdDefaultPeerUrl())) {
      return self->peer_urls;
    }
  }
  config.node.member.peer_urls_are_guessed =
      listens_by_default || std::ranges::any_of(listen, IsWildcard);
  // Drop loopback URLs if there are others, because remote peers cannot use them.
  if (!std::ranges::all_of(listen, &Url::IsLocal)) {
    std::erase_if(listen, std::mem_fn(&Url::IsLocal));
  }
  return DeriveUrls(sources, "--initial-advertise-peer-urls", std::move(listen), config);
}

// Divides --memory-bytes among the Raft log, memtables and caches. Nothing is preallocated.
void ShareMemory(Config& config) {
  const uint64_t memory = config.memory_bytes;
  // Of the write buffer memory `writes`, the Raft log gets `log_share`, the state's memtables get
  // about as much, and the log database's memtable gets the rest. That memtable is thus larger than
  // the log, so most entries are truncated before a flush and never reach an SST file.
  const uint64_t writes = std::min(memory / 2, kMaxWriteBufferBytes);
  const uint64_t log_share = std::min(writes / 4, kMaxLogShareBytes);
  // If necessary, enlarge the log to hold 4 requests of the maximum size, up to memory / 5.
  const uint64_t log =
      std::max(log_share, std::min(4 * config.services.request_bytes_max, memory / 5));
  const uint64_t caches = memory - (writes - log_share) - log;
  NodeConfig& node = config.node;
  node.replica.raft.max_log_bytes = log;
  node.storage.log_memtable_bytes = writes - 2 * log_share;
  // During a flush, the memtables take up to 2.5 times this size.
  node.storage.memtable_bytes = log_share / 2;
  node.storage.block_cache_bytes = caches / 3 * 2;
  node.storage.record_cache_bytes = caches / 3;
  // The next two limits cost no extra memory, because they count entries already in the log.
  node.replica.flush_log_bytes = log / 2;
  node.replica.raft.max_inflight_bytes = std::min(raft::Options().max_inflight_bytes, log / 2);
}

// Derives memory and thread settings from the limits of the container.
void FillLimits(const ConfigSources& sources, Config& config) {
  const CgroupLimits limits = ReadCgroupLimits(sources.read_file);
  config.services.processors = sources.processors;
  if (limits.millicpus) {
    config.services.processors =
        std::clamp<uint64_t>((*limits.millicpus + 999) / 1000, 1, config.services.processors);
  }
  // By default, do not busy-poll under a CPU limit, because the kernel would throttle the process.
  config.busy_poll = config.busy_poll.value_or(!limits.millicpus && config.services.processors > 1);
  // Clients may use a quarter of the limit, so a larger setting would end in an out-of-memory kill.
  if (limits.memory_bytes &&
      config.memory_bytes > std::max(*limits.memory_bytes / 4 * 3, kMinMemoryBytes)) {
    config.warnings.push_back(
        fmt::format("--memory-bytes={} is more than 75% of the memory limit of {} bytes, so the "
                    "default is used "
                    "instead; lower the setting or raise the limit",
                    config.memory_bytes, *limits.memory_bytes));
    config.memory_bytes = 0;
  }
  if (config.memory_bytes != 0) return;
  config.memory_bytes =
      limits.memory_bytes
          ? std::max(*limits.memory_bytes / 2, kMinMemoryBytes)
          : std::clamp(sources.memory_bytes / 8, kMinDefaultMemoryBytes, kMaxDefaultMemoryBytes);
  // etcd accepts any --max-request-bytes, so raise the default memory to fit it, up to RAM / 2.
  if (!limits.memory_bytes) {
    config.memory_bytes = std::max(
        config.memory_bytes,
        std::min(kRequestsInMemory * config.services.request_bytes_max, sources.memory_bytes / 2));
  }
  ShareMemory(config);
  // If the Raft log still can't hold 4 requests, lower --max-request-bytes instead of failing.
  const uint64_t largest_request = config.node.replica.raft.max_log_bytes / 4;
  if (largest_request >= config.services.request_bytes_max) return;
  config.warnings.push_back(fmt::format(
      "--max-request-bytes={} requires --memory-bytes={}, but only {} bytes are available; "
      "limiting requests to {} bytes",
      config.services.request_bytes_max, kRequestsInMemory * config.services.request_bytes_max,
      config.memory_bytes, largest_request));
  config.services.request_bytes_max = largest_request;
}

absl::Status FillDataDirectory(const ConfigSources& sources, Config& config) {
  std::string dir(WithoutTrailingSlashes(config.data_dir));
  // Strip a trailing "/.". Given "d/.", kvd would create the parent "d", and then conclude that
  // someone else had created the data directory.
  while (dir.ends_with("/.")) {
    dir = std::string(WithoutTrailingSlashes(dir.substr(0, dir.size() - 1)));
  }
  if (dir.empty()) {
    dir = config.name + (config.as_etcd ? ".etcd" : ".kvd");
    // The default directory depends on whether the binary is named kvd or etcd. Don't silently
    // start empty if the other default directory exists.
    const std::string other = config.name + (config.as_etcd ? ".kvd" : ".etcd");
    if (sources.exists(other)) {
      return InvalidArgument(
          "{0} exists, but --data-dir is not set. To use that data, set --data-dir={0}. To start "
          "without it, set --data-dir={1}",
          other, dir);
    }
  }
  config.data_dir = ResolveDataDirectory(dir, config.as_etcd, sources.exists);
  if (config.data_dir != dir) config.etcd_dir = dir;
  return absl::OkStatus();
}

// Applies the member list `text` from a directory that was restored or converted from etcd. As in
// etcd, it overrides the flags. Otherwise kubeadm's first machine, whose flags list only itself,
// would create a cluster of its own.
absl::Status UsePendingMembers(std::string_view text, Config& config) {
  const std::string found = fmt::format("{} lists the members {}", config.etcd_dir, text);
  std::vector<ListedMember> members;
  if (const absl::Status read = ReadMemberList(text, members); !read.ok()) {
    return InvalidArgument("{}: {}; restore the backup again with a valid member list", found,
                           Message(read));
  }
  // A lone member's stored name and URL may be placeholders, so keep its own flags and only drop
  // the other members from --initial-cluster.
  if (members.size() == 1) {
    const auto is_other = [&config](const ListedMember& each) { return each.name != config.name; };
    if (std::erase_if(config.initial_cluster, is_other) == 0) return absl::OkStatus();
    config.warnings.push_back(fmt::format(
        "starting as a single-member cluster because {} lists no other members, which overrides "
        "--initial-cluster. Add the others with \"member add\" and empty data directories",
        config.etcd_dir));
    return absl::OkStatus();
  }
  auto self = std::ranges::find(members, config.name, &ListedMember::name);
  if (self == members.end()) {
    self = std::ranges::find(members, config.initial_advertise_peer_urls, &ListedMember::peer_urls);
  }
  if (self == members.end()) {
    return InvalidArgument("{}, but --name={}; set --name to one of them", found, config.name);
  }
  if (!config.initial_cluster.empty() && config.initial_cluster != members) {
    config.warnings.push_back(found + ", which overrides --initial-cluster");
  }
  config.name = self->name;
  config.initial_advertise_peer_urls = self->peer_urls;
  config.initial_cluster = std::move(members);
  return absl::OkStatus();
}

// Defaults --initial-cluster to the list that `snapshot restore` has saved. etcd's documentation
// starts restored members without that flag, so without this default each would create its own
// cluster.
absl::Status FillRestoredList(const StoredMembers& stored, Config& config) {
  if (config.discovery.on() || config.initial_cluster.size() > 1) return absl::OkStatus();
  const std::string path = fmt::format("{}/{}", config.data_dir, kInitialClusterFile);
  const absl::StatusOr<std::string>& text = stored.restored;
  if (IsTransientDiskError(text.status())) {
    return Annotate(text.status(), "cannot read {}: {}", path, Message(text.status()));
  }
  if (!text.ok()) return absl::OkStatus();
  std::vector<ListedMember> restored;
  if (const absl::Status read = ReadMemberList(*text, restored); !read.ok()) {
    return InvalidArgument("{} (the --initial-cluster saved by the restore): {}; correct the file",
                           path, Message(read));
  }
  if (restored.size() < 2) return absl::OkStatus();
  if (!config.initial_cluster.empty()) {
    if (stored.has_member) return absl::OkStatus();
    config.warnings.push_back(
        fmt::format("bootstrapping a single-member cluster because --initial-cluster lists no "
                    "other members, although the backup was restored for the members {}",
                    Trim(*text)));
    return absl::OkStatus();
  }
  const auto self = std::ranges::find(restored, config.name, &ListedMember::name);
  if (self == restored.end()) {
    if (stored.has_member) return absl::OkStatus();
    return InvalidArgument(
        "the backup in {} was restored for the members {}, but --name={}; set "
        "--name to one of them, or set --initial-cluster",
        config.data_dir, Trim(*text), config.name);
  }
  if (config.initial_advertise_peer_urls.empty()) {
    config.initial_advertise_peer_urls = self->peer_urls;
  }
  if (!stored.has_member) config.initial_cluster = std::move(restored);
  return absl::OkStatus();
}

// Decides the name of this member and its data directory.
absl::Status FillMember(const ConfigSources& sources, Config& config) {
  // As in etcd, ignore the default value of --initial-cluster if --name is not "default".
  const std::vector<ListedMember> etcd_default = {{"default", {EtcdDefaultPeerUrl()}}};
  if (config.name != "default" && !config.name.empty() && config.initial_cluster == etcd_default) {
    config.initial_cluster.clear();
  }
  RETURN_IF_ERROR(FillDiscovery(sources, config));
  if (config.name.empty()) config.name = "default";
  return FillDataDirectory(sources, config);
}

absl::Status FillDefaults(const ConfigSources& sources, Config& config) {
  FillLimits(sources, config);
  ShareMemory(config);
  if (config.listen_client_urls.empty()) {
    config.listen_client_urls = {{"localhost", 2379, DefaultScheme(config.client_tls)}};
  }
  const bool listens_by_default = config.listen_peer_urls.empty();
  if (listens_by_default) {
    config.listen_peer_urls = {{"localhost", 2380, DefaultScheme(config.peer_tls)}};
  }
  if (config.advertise_client_urls.empty()) {
    config.advertise_client_urls =
        DeriveUrls(sources, "--advertise-client-urls", config.listen_client_urls, config);
  }
  for (const Url& url : config.advertise_client_urls) {
    config.services.http.own_hosts.push_back(url.host);
  }
  if (config.initial_advertise_peer_urls.empty()) {
    config.initial_advertise_peer_urls = DerivePeerUrls(sources, listens_by_default, config);
  }
  if (config.initial_cluster.empty() && !config.discovery.on()) {
    std::vector<Url> urls = config.initial_advertise_peer_urls;
    std::ranges::sort(urls);
    config.initial_cluster = {{.name = config.name, .peer_urls = std::move(urls)}};
  }
  return ReadAutoCompaction(config);
}

// Warns if an advertised URL has the host 0.0.0.0 or ::. This is not an error, because such a URL
// works on the same machine.
void WarnAboutWildcards(Config& config) {
  const auto warn = [&config](std::string_view flag, const std::vector<Url>& urls) {
    for (const Url& url : urls) {
      if (!IsWildcard(url)) continue;
      config.warnings.push_back(fmt::format("{}={}: {}", flag, url.Text(), NotReachable(url)));
    }
  };
  warn("--advertise-client-urls", config.advertise_client_urls);
  warn("--initial-advertise-peer-urls", config.initial_advertise_peer_urls);
}

absl::StatusOr<Settings> ReadSettingsFile(const Flags& flags, const ConfigSources& sources,
                                          const std::optional<Setting>& named,
                                          std::vector<std::string>& warnings) {
  if (!named) return Settings();
  const absl::StatusOr<std::string> text = sources.read_file(named->value);
  if (text.ok())
    return ReadConfigFile(flags, named->value, *text, sources.program == "etcd", warnings);
  return WithTagsOf(text.status(),
                    InvalidArgument("{}=\"{}\": cannot read the file: {}", named->origin,
                                    named->value, Message(text.status())));
}

absl::Status CheckReloads(const Flags& flags, const Settings& runtime) {
  for (const auto& [name, given] : runtime) {
    if (FindFlag(flags, name)->reloadable) continue;
    std::vector<std::string_view> reload;
    for (const Flag& flag : flags) {
      if (flag.reloadable) reload.push_back(flag.name);
    }
    return InvalidArgument(
        "{} cannot be changed at runtime; --runtime-config-file may only contain {}; move this "
        "setting to --config-file",
        given.origin, fmt::join(reload, ", "));
  }
  return absl::OkStatus();
}

// Checks that --initial-cluster lists this member with its --initial-advertise-peer-urls. If the
// listed and advertised URLs match only after DNS resolution, the member advertises the listed
// URLs, which the other members know.
absl::Status MatchListed(const ConfigSources& sources, Config& config) {
  const auto self = std::ranges::find(config.initial_cluster, config.name, &ListedMember::name);
  if (self == config.initial_cluster.end()) {
    std::vector<std::string_view> names;
    for (const ListedMember& listed : config.initial_cluster) names.push_back(listed.name);
    return InvalidArgument(
        "--name={} is not in --initial-cluster, which lists {}; correct one of them", config.name,
        fmt::join(names, ", "));
  }
  std::vector<Url>& advertised = config.initial_advertise_peer_urls;
  if (std::ranges::is_permutation(advertised, self->peer_urls)) return absl::OkStatus();
  if (std::ranges::is_permutation(advertised, self->peer_urls,
                                  std::bind_front(IsSameAddress, std::cref(sources)))) {
    advertised = self->peer_urls;
    return absl::OkStatus();
  }
  return InvalidArgument(
      "--initial-cluster lists {} with the URLs {}, but --initial-advertise-peer-urls={}; they "
      "must match",
      config.name, fmt::join(UrlStrings(self->peer_urls), ","),
      fmt::join(UrlStrings(advertised), ","));
}

// Checks this member's entry in --initial-cluster. If the member already has data, a wrong entry
// only causes a warning and is corrected: as in etcd, the list matters only for bootstrap.
absl::Status FillOwnEntry(const ConfigSources& sources, bool has_data, Config& config) {
  absl::Status listed = MatchListed(sources, config);
  if (listed.ok() || !has_data) return listed;
  config.node.bootstrap.initial_cluster_error = listed;
  config.warnings.push_back(
      fmt::format("--initial-cluster does not match --initial-advertise-peer-urls; ignoring it "
                  "because {} already belongs to a cluster member",
                  config.data_dir));
  std::erase_if(config.initial_cluster,
                [&config](const ListedMember& other) { return other.name == config.name; });
  config.initial_cluster.push_back(
      {.name = config.name, .peer_urls = config.initial_advertise_peer_urls});
  std::ranges::sort(config.initial_cluster.back().peer_urls);
  std::ranges::sort(config.initial_cluster, {}, &ListedMember::name);
  return absl::OkStatus();
}

// Removes etcd's flags from `settings`, because etcd ignores flags and environment variables when
// it has a --config-file. `effective` holds the settings that stay in effect. Fails if an ignored
// flag points to a member's data, because starting in another, empty directory could bootstrap a
// second cluster.
absl::Status IgnoreAsEtcdDoes(const Flags& flags, const ConfigSources& sources,
                              const Settings& effective, Settings& settings, Config& config) {
  // Without any --data-dir, the directory is <name>.etcd, so ignoring --name changes it too.
  const bool by_name = !settings.contains("data-dir") && !effective.contains("data-dir");
  if (const auto ignored = settings.find(by_name ? "name" : "data-dir");
      ignored != settings.end()) {
    const std::string dir = ignored->second.value + (by_name ? ".etcd" : "");
    const std::string name = effective.contains("name") ? effective.at("name").value : "default";
    const std::string used =
        effective.contains("data-dir") ? effective.at("data-dir").value : name + ".etcd";
    std::error_code error;
    const std::string files = ResolveDataDirectory(dir, /*as_etcd=*/true, sources.exists);
    if (dir != used && sources.exists(files + "/member") &&
        !std::filesystem::equivalent(dir, used, error)) {
      return InvalidArgument(
          "{0} is ignored when --config-file is set, as in etcd, but {1} contains kvd data. To use "
          "that data, set data-dir: {1} in the file. To use {2}, remove {0}",
          ignored->second.origin, dir, used);
    }
  }
  std::erase_if(settings, [&](const auto& each) {
    const Flag& flag = *FindFlag(flags, each.first);
    if (!IsEtcdFlag(flag, each.second.value)) return false;
    const bool protects = flag.for_security || each.first.starts_with("listen-");
    const auto in_file = effective.find(each.first);
    if (protects && (in_file == effective.end() || in_file->second.value != each.second.value))
      config.node.ignored_protection = each.second.origin;
    config.warnings.push_back(each.second.origin +
                              " is ignored when --config-file is set, as in etcd");
    return true;
  });
  return absl::OkStatus();
}

// Applies each flag from the source with the highest precedence that sets it (see config.h).
absl::Status ApplySources(const Flags& flags, const ConfigSources& sources, Settings arguments,
                          Config& config) {
  ASSIGN_OR_RETURN(Settings kvd_env,
                   ReadEnvironment(flags, sources.environment, "KVD", config.warnings));
  ASSIGN_OR_RETURN(Settings etcd_env,
                   ReadEnvironment(flags, sources.environment, "ETCD", config.warnings));
  const auto report_etcd_variable = [&config](const Setting& used, const Setting& etcd_setting) {
    if (used.origin == etcd_setting.origin) config.etcd_variables.push_back(used.origin);
    if (used.value != etcd_setting.value) config.warnings.push_back(Overridden(etcd_setting, used));
  };
  // Removes `flag` from the command line and both sets of environment variables, and returns the
  // value with the highest precedence.
  const auto take_setting = [&](const std::string& flag) {
    std::optional<Setting> named;
    for (Settings* settings : {&arguments, &kvd_env, &etcd_env}) {
      const auto given = settings->extract(flag);
      if (!given || given.mapped().value.empty()) continue;
      if (!named) named = given.mapped();
      if (settings == &etcd_env) report_etcd_variable(*named, given.mapped());
    }
    return named;
  };
  const std::optional<Setting> config_file = take_setting("config-file");
  const std::optional<Setting> runtime_file = take_setting("runtime-config-file");
  ASSIGN_OR_RETURN(Settings file, ReadSettingsFile(flags, sources, config_file, config.warnings));
  ASSIGN_OR_RETURN(Settings runtime,
                   ReadSettingsFile(flags, sources, runtime_file, config.warnings));
  RETURN_IF_ERROR(CheckReloads(flags, runtime));
  if (runtime_file) config.runtime_config_file = runtime_file->value;
  if (config_file && config.as_etcd) {
    Settings effective = kvd_env;
    effective.insert(file.begin(), file.end());
    RETURN_IF_ERROR(IgnoreAsEtcdDoes(flags, sources, effective, arguments, config));
    RETURN_IF_ERROR(IgnoreAsEtcdDoes(flags, sources, effective, etcd_env, config));
  }

  for (const Flag& flag : flags) {
    for (const Settings* settings : {&arguments, &kvd_env, &runtime, &file, &etcd_env}) {
      const auto at = settings->find(flag.name);
      if (at == settings->end()) continue;
      RETURN_IF_ERROR(Apply(flag, at->second, config));
      Variables& shown = flag.reloadable ? config.shown_reloadable : config.shown_fixed;
      shown.emplace(flag.name, ShownValue(flag, at->second.value));
      const auto etcd_setting = etcd_env.find(flag.name);
      if (etcd_setting != etcd_env.end() && flag.support != FlagSupport::kIgnored) {
        report_etcd_variable(at->second, etcd_setting->second);
      }
      break;
    }
  }
  // kvd combines flags with --config-file while etcd would ignore them, so warn about the
  // difference. A setup with --join or --kubernetes-statefulset was not written for etcd, and needs
  // no warning.
  if (config_file && !arguments.empty() && !config.discovery.on() && !config.as_etcd) {
    std::vector<std::string_view> origins;
    for (const auto& [name, given] : arguments) origins.push_back(given.origin);
    config.warnings.push_back(
        fmt::format("kvd uses {} together with {}; etcd would use only the file",
                    fmt::join(origins, ", "), config_file->value));
  }
  return absl::OkStatus();
}

// Rejects the root password variables of Bitnami's etcd image. They enable authentication there, so
// ignoring them would open the store to everybody.
absl::Status RejectBitnamiPassword(const Variables& environment, const Config& config) {
  if (!config.services.auth.root_password_file.empty()) return absl::OkStatus();
  for (const char* name : {"ETCD_ROOT_PASSWORD", "ETCD_ROOT_PASSWORD_FILE"}) {
    if (!environment.contains(name) || environment.at(name).empty()) continue;
    return InvalidArgument(
        "{} is a setting of Bitnami's image, which kvd does not support; put the password in a "
        "file and set --auth-root-password-file. Also set --data-dir to the old data, which that "
        "image keeps in /bitnami/etcd/data",
        name);
  }
  return absl::OkStatus();
}

// Checks the constraints that involve more than one setting.
absl::Status Validate(const Config& config) {
  if (config.services.election_timeout < 5 * config.node.replica.tick) {
    return InvalidArgument(
        "--election-timeout={} must be at least 5 times --heartbeat-interval={}; raise "
        "the timeout to {} or more, or lower the interval",
        absl::ToInt64Milliseconds(config.services.election_timeout),
        absl::ToInt64Milliseconds(config.node.replica.tick),
        5 * absl::ToInt64Milliseconds(config.node.replica.tick));
  }
  std::map<Url, std::string_view> bound;
  for (const auto& [flag, urls] : {std::pair<std::string_view, const std::vector<Url>*>{
                                       "--listen-client-urls", &config.listen_client_urls},
                                   {"--listen-client-http-urls", &config.listen_client_http_urls},
                                   {"--listen-peer-urls", &config.listen_peer_urls},
                                   {"--listen-metrics-urls", &config.listen_metrics_urls}}) {
    for (const Url& url : *urls) {
      if (url.port == 0 && !url.is_unix()) continue;  // The system chooses a free port.
      // Only different flags conflict. One flag may list an address both with and without TLS.
      if (const auto other = bound.emplace(url.WithTls(false), flag).first; other->second != flag) {
        return InvalidArgument("{} and {} both listen on {}; use different ports", other->second,
                               flag, url.Text());
      }
    }
  }
  const uint64_t log_bytes = config.node.replica.raft.max_log_bytes;
  if (log_bytes < 4 * config.services.request_bytes_max) {
    return InvalidArgument(
        "--max-request-bytes={} is too large for --memory-bytes={}: the Raft log gets {} bytes and "
        "must hold 4 requests; raise --memory-bytes or lower --max-request-bytes",
        config.services.request_bytes_max, config.memory_bytes, log_bytes);
  }
  return absl::OkStatus();
}

// Looks up this member in the --leader-priority list. A name that matches no member causes only a
// warning, because that member may be added later.
void DeriveLeaderPriority(Config& config) {
  const DiscoveryConfig& discovery = config.discovery;
  const auto& listed = discovery.on() ? discovery.join : config.initial_cluster;
  for (const auto& [name, priority] : config.leader_priorities) {
    if (name == config.name) {
      config.node.replica.leader_priority = priority;
    } else if (std::ranges::count(listed, name, &ListedMember::name) == 0 &&
               !name.starts_with(discovery.statefulset + "-")) {
      config.warnings.push_back(fmt::format(
          "--leader-priority names {}, but no such member is configured; check the name", name));
    }
  }
}

// Computes the fields of `config.node`, `services` and `stop` that no flag sets directly.
void DeriveOptions(Config& config) {
  NodeConfig& node = config.node;
  api::Options& services = config.services;
  tracing::Settings& spans = config.tracing;
  if (spans.service_name.empty()) spans.service_name = config.as_etcd ? "etcd" : "kvd";
  if (spans.instance_id.empty()) spans.instance_id = config.name;
  node.member.name = config.name;
  node.storage.data_dir = config.data_dir;
  if (!config.etcd_dir.empty()) {
    node.storage.etcd = std::make_shared<EtcdDirectory>(config.etcd_dir, config.etcd_wal_dir);
  }
  node.member.version = api::kKvdVersion;
  node.member.peer_urls = UrlStrings(config.initial_advertise_peer_urls);
  node.member.client_urls = UrlStrings(config.advertise_client_urls);
  for (const ListedMember& listed : config.initial_cluster) {
    node.member.initial_cluster.push_back(
        {.name = listed.name, .peer_urls = UrlStrings(listed.peer_urls)});
  }
  if (config.discovery.on()) DeriveDiscovery(config);
  if (config.force_name == config.name) node.force.cluster_id = config.force_cluster_id;
  node.restore.options.mark_compacted = node.restore.options.bump > 0;
  node.replica.raft.election_ticks =
      static_cast<int>(services.election_timeout / node.replica.tick);
  node.storage.command_fields_max =
      std::max(kPeerFieldsMax, kFieldsPerTxnOp * services.txn_ops_max);
  config.stop.leaderless_max = 10 * services.election_timeout;

  services.http.listen_urls = UrlStrings(config.listen_client_urls);
  services.http.listen_http_urls = UrlStrings(config.listen_client_http_urls);
  services.certificates_name_users = config.client_tls.client_cert_auth;
  if (const uint64_t limit = config.memory_limit_bytes; limit != 0) {
    services.http.memory_bytes_max = limit / 4;
    services.range_bytes_max =
        std::min(services.range_bytes_max, services.http.memory_bytes_max / 2);
    services.deletion_bytes_max = std::min(services.deletion_bytes_max, limit / 4);
    services.large_deletion_bytes_max = std::min(services.large_deletion_bytes_max, limit / 4);
  }
}

std::string VersionText(bool as_etcd) {
  if (as_etcd) {
    return fmt::format("etcd Version: {}\nGit SHA: {}\nThis program is kvd {}.\n", api::kApiVersion,
                       api::kCommit, api::kKvdVersion);
  }
  return fmt::format("kvd version {}\nAPI version {}\ncommit {}\narchitecture {}\n",
                     api::kKvdVersion, api::kApiVersion, api::kCommit, api::kArchitecture);
}

}  // namespace

// Sets the flag defaults that differ from the defaults in the modules' option structs.
Config::Config() {
  node.bootstrap.token = "kvd-cluster";
  node.restore.options.bump = kRevisionBump;
  node.restore.options.from_clock = true;
  services.http.concurrent_streams_max = UINT32_MAX;
}

absl::StatusOr<CommandLine> LoadConfig(const ConfigSources& sources) {
  CommandLine line;
  Config& config = line.config;
  config.as_etcd = sources.program == "etcd";
  if (config.as_etcd) config.logging.format = LogFormat::kJson;
  if (config.as_etcd) config.services.snapshot_format = api::SnapshotFormat::kEtcd;
  config.services.etcd_probes = config.as_etcd;
  const Flags flags = MakeFlags(config);
  ASSIGN_OR_RETURN(const Arguments arguments, ReadArguments(flags, sources.arguments));
  if (arguments.help || arguments.help_all) {
    line.print = arguments.help_all ? FullHelp(flags) : ShortHelp();
    return line;
  }
  if (arguments.version) {
    line.print = VersionText(config.as_etcd);
    return line;
  }
  line.dry_run = arguments.dry_run;
  config.warnings = arguments.warnings;
  config.memory_limit_bytes = ReadCgroupLimits(sources.read_file).memory_bytes.value_or(0);
  RETURN_IF_ERROR(ApplySources(flags, sources, arguments.settings, config));
  RETURN_IF_ERROR(CheckBackup(sources, config));
  RETURN_IF_ERROR(FillMember(sources, config));
  return line;
}

absl::StatusOr<Config> ReloadConfig(ConfigSources sources) {
  Config config;
  config.as_etcd = sources.program == "etcd";
  // A reload must not look at data directories, so use the default, which always returns false.
  sources.exists = ConfigSources().exists;
  const Flags flags = MakeFlags(config);
  ASSIGN_OR_RETURN(const Arguments arguments, ReadArguments(flags, sources.arguments));
  RETURN_IF_ERROR(ApplySources(flags, sources, arguments.settings, config));
  return config;
}

absl::Status CompleteConfig(const ConfigSources& sources, const StoredMembers& stored,
                            Config& config) {
  const absl::StatusOr<std::string>& pending = stored.pending;
  const bool has_pending_members = pending.ok() && !pending->empty() && !config.discovery.on();
  RETURN_IF_ERROR(has_pending_members ? UsePendingMembers(Trim(*pending), config)
                                      : FillRestoredList(stored, config));
  RETURN_IF_ERROR(FillDefaults(sources, config));
  WarnAboutWildcards(config);
  RETURN_IF_ERROR(Validate(config));
  RETURN_IF_ERROR(CheckSecurity(config));
  RETURN_IF_ERROR(RejectBitnamiPassword(sources.environment, config));
  // An error in `pending` also means that the directory has data. That error is returned at the
  // end, when the configuration is complete enough to explain how to migrate.
  const bool has_data = has_pending_members || !pending.ok() || stored.has_member;
  if (!config.discovery.on()) RETURN_IF_ERROR(FillOwnEntry(sources, has_data, config));
  DeriveOptions(config);
  DeriveLeaderPriority(config);
  if (pending.ok() || IsTransientDiskError(pending.status())) return pending.status();
  return InvalidArgument(EtcdMigrationInstructions(config.node, pending.status()));
}

}  // namespace kv
