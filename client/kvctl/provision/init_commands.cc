// The commands `kvctl init`, `kvctl retire` and `kvctl cert ca|host|client|renew|revoke`.
#include <fmt/ranges.h>

#include <algorithm>
#include <filesystem>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "base/file.h"
#include "base/quoting.h"
#include "base/secret_key.h"
#include "base/text_file.h"
#include "base/url.h"
#include "base/x509/names.h"
#include "base/yaml.h"
#include "client/kvctl/cli/contexts.h"
#include "client/kvctl/cli/exit_codes.h"
#include "client/kvctl/cli/password.h"
#include "client/kvctl/cli/printing.h"
#include "client/kvctl/provision/cluster_folder.h"
#include "client/kvctl/provision/commands.h"
#include "client/kvctl/provision/host_secrets.h"
#include "client/kvctl/provision/retire_checks.h"
#include "client/kvctl/provision/settings_text.h"
#include "storage/objects/object_store.h"

namespace kv::kvctl {
namespace {

constexpr int64_t kCaDays = 3650;
constexpr size_t kInitHostsMax = 7;  // The default of kvd's --max-voters.
// The only setting that differs between hosts. It tells a member which entry of the `join` setting
// is its own, regardless of the machine's hostname.
constexpr std::string_view kOwnPeerUrlSetting = "initial-advertise-peer-urls";

struct FolderArguments : Arguments {
  std::string dir =
      Bind(&dir, "dir", "directory for the cluster's CA and host files", "kvd-cluster");
};

struct CaArguments : FolderArguments {
  int64_t days = Bind(&days, "days", "validity period of the CA in days", "3650");
};

struct CertificateArguments : FolderArguments {
  int64_t days = Bind(&days, "days", "validity period of each certificate in days", "365");
};

struct HostArguments : CertificateArguments {
  std::vector<std::string> san = Bind(
      &san, "san", "additional DNS names and IP addresses that clients use to reach the hosts");
};

struct InitArguments : HostArguments {
  std::string name = Bind(&name, "name", "name of the new context", "kvd");
  std::string backup_url = Bind(&backup_url, "backup-url", "URL for the continuous backup");
  std::string config_dir =
      Bind(&config_dir, "config-dir", "configuration directory on each host", "/etc/kvd");
  std::string data_dir = Bind(&data_dir, "data-dir", "data directory on each host", "/var/lib/kvd");
};

bool IsDnsLabel(const std::string& label) {
  return !label.empty() && label.size() <= 63 && label.front() != '-' && label.back() != '-' &&
         label.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789-_") == label.npos;
}

// Whether `host` is a DNS name or a specific IP address. A name must not end in a numeric label,
// which would be a mistyped address.
bool IsHost(const std::string& host) {
  if (host.find_first_not_of("0123456789abcdef.:") == host.npos && tls::IsAddress(host)) {
    return host != "0.0.0.0" && host != "::";
  }
  const std::vector<std::string> labels = Split(host, '.');
  return !host.empty() && host.size() <= 253 && std::ranges::all_of(labels, IsDnsLabel) &&
         !ParseNumber<uint64_t>(labels.back());
}

absl::StatusOr<std::vector<std::string>> ReadHosts(const std::vector<std::string>& words,
                                                   bool allow_wildcards = false) {
  std::vector<std::string> hosts =
      SplitAtCommas(absl::AsciiStrToLower(fmt::to_string(fmt::join(words, ","))));
  for (const std::string& host : hosts) {
    if (!IsHost(host.substr(allow_wildcards && host.starts_with("*.") ? 2 : 0))) {
      return InvalidArgument("\"{}\" must be a hostname or IP address, without a scheme or port",
                             host);
    }
    if (std::ranges::count(hosts, host) > 1) return InvalidArgument("{} is listed twice", host);
  }
  return hosts;
}

// Validates --dir, --days and --san before any file is written, and returns the folder at `dir`.
absl::StatusOr<ClusterFolder> FolderFrom(const std::string& dir, int64_t days = 1,
                                         const std::vector<std::string>& san = {}) {
  if (days < 1 || days > 10 * kCaDays) {
    return InvalidArgument("--days must be between 1 and {}", 10 * kCaDays);
  }
  if (dir.empty()) return InvalidArgument("--dir must not be empty");
  RETURN_IF_ERROR(ReadHosts(san, /*allow_wildcards=*/true).status());
  return ClusterFolder(dir);
}

absl::StatusOr<std::string> IssueForHost(const HostArguments& arguments,
                                         const ClusterFolder& folder, const std::string& host) {
  ASSIGN_OR_RETURN(auto names, ReadHosts(arguments.san, /*allow_wildcards=*/true));
  names.insert(names.end(), {host, "localhost", "127.0.0.1", "::1"});
  return folder.Issue({host}, std::move(names), arguments.days);
}

std::string Bracketed(const std::string& host) {
  return host.find(':') == host.npos ? host : "[" + host + "]";
}

// Adapts the text of a kvd.yaml to `host`, by filling in that host's peer URL.
absl::StatusOr<std::string> SettingsFor(const std::string& host, std::string_view settings) {
  // Drop the settings that identify the host from which the text was copied. If the new member kept
  // them, it would replace that host's member.
  ASSIGN_OR_RETURN(std::string text, WithSetting(settings, "name", std::nullopt));
  ASSIGN_OR_RETURN(text, WithSetting(text, "advertise-client-urls", std::nullopt));
  return WithSetting(text, kOwnPeerUrlSetting, Url{host, 2380}.Text());
}

std::string NewSettings(const InitArguments& arguments, std::vector<std::string> hosts) {
  const auto file = [&arguments](std::string_view setting, const char* name) {
    return SettingLine(setting, std::filesystem::path(arguments.config_dir) / name);
  };
  std::ranges::transform(hosts, hosts.begin(), Bracketed);
  std::string text = "# Generated by kvctl init. Run kvd --help-all to list all settings.\n\n";
  text += SettingLine("data-dir", arguments.data_dir);
  text += SettingLine("join", fmt::to_string(fmt::join(hosts, ",")));
  if (hosts.size() == 1) text += "initial-cluster-state: new\n";
  text +=
      "\n"
      "# The peer secret encrypts traffic between members, even though the URL uses http://.\n";
  text += SettingLine(kOwnPeerUrlSetting, "") + file("peer-secret-file", "peer.secret");
  text +=
      "\n"
      "# Clients must use TLS and authenticate.\n" +
      file("cert-file", "server.crt");
  text += file("key-file", "server.key") + file("auth-root-password-file", "root.password");
  text +=
      "\n"
      "# How long to keep old revisions for watches, kvctl history and kvctl revert.\n";
  text += "auto-compaction-retention: 1h\n";
  text +=
      "\n# The continuous backup needs s3://BUCKET/PREFIX, or a directory that all hosts share.\n";
  text += arguments.backup_url.empty() ? "#backup-url: file:///mnt/backups/kvd\n#"
                                       : SettingLine("backup-url", arguments.backup_url);
  return text + file("backup-key-file", "backup.key");
}

// Returns instructions for starting new hosts, assuming the file paths of the kvd package.
std::string StartAdvice(const ClusterFolder& folder, const std::vector<std::string>& hosts,
                        std::string_view settings) {
  if (settings.find(" /etc/kvd/server.crt") == settings.npos) {
    return "Copy each new host's files to the paths in its kvd.yaml, then start kvd with "
           "--config-file.\n";
  }
  std::string text = "Install the kvd package on each new host, then run:\n";
  for (const std::string& host : hosts) {
    text += fmt::format("  scp -p {}/* {}\n  ssh root@{} systemctl restart --no-block kvd\n",
                        ShellQuoted(folder.Path("hosts/" + host)),
                        ShellQuoted("root@" + Bracketed(host) + ":/etc/kvd/"), host);
  }
  return text;
}

Context OperatorContext(const ClusterFolder& folder, const std::vector<std::string>& hosts) {
  std::vector<Url> endpoints;
  for (const std::string& host : hosts) endpoints.push_back({host, 2379, Url::Scheme::kHttps});
  std::error_code ignored;
  return {{"endpoints", fmt::to_string(fmt::join(UrlStrings(endpoints), ","))},
          {"cacert", std::filesystem::canonical(folder.Path("ca.crt"), ignored)},
          {"user", "root"},
          {"password-file", std::filesystem::canonical(folder.Path("root.password"), ignored)}};
}

// Writes the CA, the secrets and the files of each host. Returns the date on which the hosts'
// certificates expire.
absl::StatusOr<std::string> WriteCluster(const InitArguments& arguments,
                                         const ClusterFolder& folder,
                                         const std::vector<std::string>& hosts,
                                         std::string_view settings) {
  RETURN_IF_ERROR(folder.CreateCa(std::max(kCaDays, arguments.days + 1)));
  const std::string password = NewSecretKey(), peer = NewSecretKey(), backup = NewSecretKey();
  RETURN_IF_ERROR(folder.Write("root.password", password));
  const std::string hash = HashFileOf(std::string(Trim(password)));
  std::string expires;
  for (const std::string& host : hosts) {
    const std::string directory = CertificateHolder{host}.Directory();
    RETURN_IF_ERROR(folder.Write(directory + "/root.password", hash));
    RETURN_IF_ERROR(folder.Write(directory + "/peer.secret", peer));
    RETURN_IF_ERROR(folder.Write(directory + "/backup.key", backup));
    ASSIGN_OR_RETURN(const std::string own, SettingsFor(host, settings));
    RETURN_IF_ERROR(folder.Write(directory + "/kvd.yaml", own));
    ASSIGN_OR_RETURN(expires, IssueForHost(arguments, folder, host));
  }
  return expires;
}

Outcome InitCluster(const InitArguments& arguments) {
  ASSIGN_OR_RETURN(const ClusterFolder folder,
                   FolderFrom(arguments.dir, arguments.days, arguments.san));
  ASSIGN_OR_RETURN(const std::vector<std::string> hosts, ReadHosts(arguments.rest));
  if (hosts.empty() || hosts.size() > kInitHostsMax) {
    return InvalidArgument("init expects 1 to {} hosts: kvctl init host1 host2 host3",
                           kInitHostsMax);
  }
  if (!arguments.backup_url.empty() && !IsObjectStoreUrl(arguments.backup_url)) {
    return InvalidArgument("--backup-url must be s3://BUCKET/PREFIX or file:///PATH");
  }
  if (!folder.List("").empty()) {
    return FailedPrecondition(
        "{} is not empty, and init never overwrites secrets; to add a host, run `kvctl cert host`; "
        "for another cluster, set --dir and --name",
        arguments.dir);
  }
  const std::string& name = arguments.name;
  if (name.empty()) return InvalidArgument("--name must not be empty");
  ASSIGN_OR_RETURN(Contexts contexts, Contexts::Load());
  if (contexts.by_name.contains(name)) {
    return FailedPrecondition(
        "context {0} already exists; choose another --name, or run `kvctl context delete {0}`",
        ShellQuoted(name));
  }
  if (hosts.size() % 2 == 0) {
    Warn(fmt::format("{} members tolerate no more failures than {}", hosts.size(),
                     hosts.size() - 1));
  }
  const std::string settings = NewSettings(arguments, hosts);
  const absl::StatusOr<std::string> expires = WriteCluster(arguments, folder, hosts, settings);
  contexts.by_name[name] = OperatorContext(folder, hosts);
  if (contexts.current.empty()) contexts.current = name;
  if (const absl::Status done = expires.ok() ? contexts.Save() : expires.status(); !done.ok()) {
    return FailedPrecondition("{}; the next attempt needs an empty --dir", Message(done));
  }
  const bool current = contexts.current == name;
  PrintResult(
      arguments,
      fmt::format(
          "Wrote {}. Keep it safe: it contains the CA key, the root password and the backup key.\n"
          "Saved context {}{}.\n"
          "The certificates expire on {}. Run `kvctl cert renew` before then.\n\n"
          "{}\n"
          "Then check the cluster:\n"
          "  kvctl {}status\n",
          arguments.dir, name, current ? " and made it the current context" : "", *expires,
          StartAdvice(folder, hosts, settings),
          current ? "" : "--context " + ShellQuoted(name) + " "),
      {{"dir", arguments.dir}, {"context", name}, {"expires", *expires}});
  return kOk;
}

void PrintIssued(const Arguments& arguments, const std::string& stem, const std::string& expires) {
  PrintResult(arguments,
              fmt::format("Wrote {}.crt and its key. It expires on {}.\n", stem, expires),
              {{"certificate", stem + ".crt"}, {"key", stem + ".key"}, {"expires", expires}});
}

Outcome CreateCaOnly(const CaArguments& arguments) {
  ASSIGN_OR_RETURN(const ClusterFolder folder, FolderFrom(arguments.dir, arguments.days));
  RETURN_IF_ERROR(folder.CreateCa(arguments.days));
  PrintResult(arguments, fmt::format("Wrote {} and its key.\n", folder.Path("ca.crt")),
              {{"certificate", folder.Path("ca.crt")}, {"key", folder.Path("ca.key")}});
  return kOk;
}

// Adds `host` to the `join` setting in a kvd.yaml, or removes it. That setting must name every
// member, or a host with an empty data directory could bootstrap a second cluster.
absl::Status EditJoin(const ClusterFolder& folder, const std::string& file, const std::string& host,
                      bool adds) {
  if (!folder.Has(file)) return absl::OkStatus();
  ASSIGN_OR_RETURN(std::string text, ReadWholeFile(folder.Path(file)));
  ASSIGN_OR_RETURN(const YamlNode settings, LoadYaml(text));
  if (const YamlNode* join = settings.Find("join"); join != nullptr && !join->IsNull()) {
    std::vector<std::string> hosts = SplitAtCommas(join->text);
    for (const YamlNode& item : join->items) hosts.push_back(item.text);
    if (std::ranges::count(hosts, Bracketed(host)) == 0) hosts.push_back(Bracketed(host));
    if (!adds) std::erase(hosts, Bracketed(host));
    ASSIGN_OR_RETURN(text, WithSetting(text, "join", fmt::to_string(fmt::join(hosts, ","))));
  } else {
    Warn(fmt::format("cannot edit `join` in {}; {} {} by hand", folder.Path(file),
                     adds ? "add" : "remove", host));
  }
  const YamlNode* const state = settings.Find("initial-cluster-state");
  if (state != nullptr && state->text == "new") {
    ASSIGN_OR_RETURN(text, WithSetting(text, state->key, std::nullopt));
  }
  return folder.Write(file, text);
}

// Fails if kvctl can't edit the kvd.yaml of some host. Call it before changing any file.
absl::Status CheckSettingsEditable(const ClusterFolder& folder) {
  for (const std::string& host : folder.List("hosts")) {
    const std::string file = "hosts/" + host + "/kvd.yaml";
    if (!folder.Has(file)) continue;
    ASSIGN_OR_RETURN(const std::string text, ReadWholeFile(folder.Path(file)));
    absl::Status status = WithSetting(text, "join", host).status();
    status.Update(SettingsFor(host, text).status());
    if (!status.ok()) return FailedPrecondition("{}: {}", folder.Path(file), Message(status));
  }
  return absl::OkStatus();
}

absl::Status CopyInFolder(const ClusterFolder& folder, const std::string& from,
                          const std::string& to) {
  ASSIGN_OR_RETURN(const std::string content, ReadWholeFile(folder.Path(from)));
  return folder.Write(to, content);
}

// Completes the folder of the new `host` with copies of the files of an existing host, `model`.
// Returns instructions for starting the new host.
absl::StatusOr<std::string> CopyHost(const ClusterFolder& folder, const CertificateHolder& model,
                                     const CertificateHolder& host) {
  const std::string from = model.Directory() + "/", to = host.Directory() + "/";
  for (const std::string& file : folder.List(from)) {
    if (file == "kvd.yaml" || folder.Has(to + file)) continue;
    // Skip directories, which may hold a member's data.
    if (folder.Has(from + file + "/.")) continue;
    RETURN_IF_ERROR(CopyInFolder(folder, from + file, to + file));
  }
  for (const CertificateHolder& other : folder.Holders()) {
    RETURN_IF_ERROR(EditJoin(folder, other.Directory() + "/kvd.yaml", host.name, /*adds=*/true));
  }
  // Write kvd.yaml last, because its presence marks the host's folder as complete.
  ASSIGN_OR_RETURN(const std::string settings, ReadWholeFile(folder.Path(from + "kvd.yaml")));
  ASSIGN_OR_RETURN(const std::string own, SettingsFor(host.name, settings));
  RETURN_IF_ERROR(folder.Write(to + "kvd.yaml", own));
  return fmt::format(
      "Copied the settings and secrets of {}, and added {} to `join` in each kvd.yaml.\n"
      "{}Then copy kvd.yaml to each other host. If a host is lost, remove it with \"kvctl "
      "retire\".\n"
      "Once all members are up, restart them one at a time.\n",
      model.name, host.name, StartAdvice(folder, {host.name}, settings));
}

Outcome IssueHostCertificate(const HostArguments& arguments) {
  ASSIGN_OR_RETURN(const ClusterFolder folder,
                   FolderFrom(arguments.dir, arguments.days, arguments.san));
  ASSIGN_OR_RETURN(const std::vector<std::string> hosts, ReadHosts(arguments.rest));
  if (hosts.empty()) return InvalidArgument("cert host expects a hostname or IP address");
  const auto has_settings = [&folder](const CertificateHolder& holder) {
    return folder.Has(holder.Directory() + "/kvd.yaml");
  };
  const std::vector<CertificateHolder> holders = folder.Holders();
  const auto model = std::ranges::find_if(holders, has_settings);
  if (!std::ranges::all_of(hosts, [&](const std::string& name) { return has_settings({name}); })) {
    RETURN_IF_ERROR(CheckSettingsEditable(folder));
  }
  for (const std::string& name : hosts) {
    const CertificateHolder host{name};
    ASSIGN_OR_RETURN(const std::string expires, IssueForHost(arguments, folder, name));
    PrintIssued(arguments, folder.Path(host.Stem()), expires);
    if (model == holders.end() || has_settings(host)) continue;
    ASSIGN_OR_RETURN(const std::string advice, CopyHost(folder, *model, host));
    PrintResult(arguments, advice, {});
  }
  return kOk;
}

// Writes new secrets into retiring/, without changing the hosts' folders. Keys are rotated in two
// phases: the files in retiring/first/ make a member accept both the old and the new keys, and
// those in retiring/last/ complete the switch.
absl::Status MakeNewSecrets(const ClusterFolder& folder, const std::vector<HostSecret>& secrets,
                            const std::vector<std::string>& others) {
  const std::string model = "hosts/" + others.front();
  ASSIGN_OR_RETURN(const std::string peer_file, ReadWholeFile(folder.Path(model + "/peer.secret")));
  ASSIGN_OR_RETURN(const std::string key_file, ReadWholeFile(folder.Path(model + "/backup.key")));
  const std::string old_peer(WithoutByteOrderMark(peer_file));
  const std::string old_backup(WithoutByteOrderMark(key_file));
  const std::string password = NewSecretKey(), peer = NewSecretKey(), backup = NewSecretKey();
  // The file holds at most two keys, so this fails if an earlier rotation is unfinished.
  if (!ParsePeerSecret(peer + old_peer).ok()) {
    return FailedPrecondition(
        "{}/peer.secret must contain one key; finish the current rotation first",
        folder.Path(model));
  }
  const std::pair<std::string, std::string> files[] = {
      {"new.password", password},
      {"first/peer.secret", peer + old_peer},
      {"first/backup.key", fmt::format("{}\n{}", Trim(old_backup), backup)},
      {"last/peer.secret", peer},
      {"last/backup.key", backup + old_backup},
      {"last/root.password", HashFileOf(std::string(Trim(password)))}};
  for (const auto& [name, text] : files) RETURN_IF_ERROR(folder.Write("retiring/" + name, text));
  return WriteReplacements(folder, secrets, others);
}

// Removes `host` from the endpoints of the saved connection profiles (contexts) for this cluster,
// so that kvctl won't send it the new password. Returns the start of a kvctl command line that logs
// in as root.
absl::StatusOr<std::string> RemoveFromContexts(const ClusterFolder& folder, const std::string& host,
                                               const std::vector<std::string>& others) {
  ASSIGN_OR_RETURN(Contexts contexts, Contexts::Load());
  Context own = OperatorContext(folder, others);
  std::string command = "kvctl --context=";
  for (const auto& [flag, value] : own) {
    command += fmt::format(" --{} {}", flag, ShellQuoted(value));
  }
  for (auto& [name, context] : contexts.by_name) {
    const auto uses_same_file = [&own, settings = context](const char* flag) {
      std::error_code ignored;
      return settings.contains(flag) &&
             std::filesystem::equivalent(settings.at(flag), own[flag], ignored);
    };
    // A context belongs to this cluster if it uses the folder's CA or root password.
    if (!uses_same_file("cacert") && !uses_same_file("password-file")) continue;
    std::vector<std::string> endpoints = SplitAtCommas(context["endpoints"]);
    std::erase_if(endpoints, [&host](const std::string& endpoint) {
      return absl::StrContains("/" + absl::AsciiStrToLower(endpoint) + ":",
                               "/" + Bracketed(host) + ":");
    });
    context["endpoints"] =
        endpoints.empty() ? own["endpoints"] : fmt::to_string(fmt::join(endpoints, ","));
    if (uses_same_file("password-file")) command = "kvctl --context " + ShellQuoted(name);
    RETURN_IF_ERROR(contexts.Save());
  }
  return command;
}

// Returns a setting of the kvd.yaml in `directory`, or an empty string.
std::string SettingOf(const ClusterFolder& folder, const std::string& directory, const char* name) {
  const absl::StatusOr<YamlNode> settings =
      LoadYaml(ReadWholeFile(folder.Path(directory + "/kvd.yaml")).value_or(""));
  const YamlNode* const setting = settings.ok() ? settings->Find(name) : nullptr;
  return setting != nullptr && setting->IsScalar() ? setting->text : "";
}

// Returns what the operator must still do after copying the new files to the hosts: hand out new
// passwords, restart for a new JWT key, and replace the remaining secrets by hand.
std::vector<std::string> StepsAfterCopy(const ClusterFolder& folder,
                                        const std::vector<HostSecret>& secrets,
                                        const std::vector<std::string>& others,
                                        const std::string& kvctl) {
  std::string logins, restarts, manual;
  for (const HostSecret& secret : secrets) {
    if (!IsReplaced(folder, secret)) {
      manual += fmt::format("- {}: {}\n", secret.name, secret.advice);
    } else if (secret.kind == HostSecret::Kind::kPassword) {
      logins +=
          fmt::format("  {} --user {} --password-file {} member list\n", kvctl,
                      ShellQuoted(secret.user), ShellQuoted(folder.Path(NewPasswordFile(secret))));
    } else if (secret.kind == HostSecret::Kind::kJwtKey && restarts.empty()) {
      for (const std::string& other : others) {
        restarts += fmt::format("  ssh root@{} systemctl restart kvd\n", other);
      }
    }
  }
  std::vector<std::string> steps;
  if (!logins.empty()) {
    steps.push_back(
        "Verify the declared users' new passwords, and update your applications now.\n" + logins);
  }
  if (!restarts.empty()) {
    steps.push_back(
        "Restart the members to load the new JWT key. Until the last one is done, some requests\n"
        "fail with \"invalid auth token\", and their clients must log in again:\n" +
        restarts);
  }
  if (!manual.empty()) steps.push_back("Replace the secrets that kvctl cannot rotate:\n" + manual);
  return steps;
}

// Returns the steps that the operator must take to retire `hosts`. Passwords are rotated last,
// because until the old peer secret is removed, a retired host could rejoin and obtain the new
// password hashes and token signing key.
std::string RetireAdvice(const ClusterFolder& folder, const std::vector<std::string>& hosts,
                         const std::vector<HostSecret>& secrets,
                         const std::vector<std::string>& others, const std::string& kvctl) {
  const auto path = [&folder](const std::string& file) { return ShellQuoted(folder.Path(file)); };
  std::string removals, first, second, last;
  for (const std::string& host : hosts) {
    const std::string name = SettingOf(folder, "retiring/host-" + host, "name");
    removals +=
        fmt::format("  {} member remove {}\n", kvctl, ShellQuoted(name.empty() ? host : name));
  }
  for (const std::string& other : others) {
    const std::filesystem::path secret = SettingOf(folder, "hosts/" + other, "peer-secret-file");
    const std::string target = ShellQuoted(
        fmt::format("root@{}:{}", Bracketed(other), (secret.parent_path() / "").string()));
    first += fmt::format("  scp -p {}/* {}\n", path("retiring/first"), target);
    second += fmt::format("  scp -p {} {}\n", path("retiring/last/peer.secret"), target);
    last += fmt::format("  scp -p {}/* {}\n", path("hosts/" + other), target);
  }
  const std::string retired = fmt::to_string(fmt::join(hosts, " and "));
  std::vector<std::string> steps = {
      fmt::format("Remove {} from the endpoints of all clients and load balancers.\n", retired),
      fmt::format("Remove {} from the cluster, unless you already have:\n"
                  "{}",
                  retired, removals),
      fmt::format("Add the new keys to the other members (no restart needed):\n"
                  "{}  sleep 15\n",
                  first),
      fmt::format("Drop the old peer secret:\n{}  sleep 5\n", second),
      fmt::format(
          "Remove any member that has joined in the meantime. The list must contain only {}:\n"
          "  {} member list\n",
          fmt::join(others, ", "), kvctl),
      fmt::format("Replace the passwords and the remaining keys:\n{}  cp {} {}\n  sleep 5\n", last,
                  path("retiring/new.password"), path("root.password"))};
  for (std::string& step : StepsAfterCopy(folder, secrets, others, kvctl)) {
    steps.push_back(std::move(step));
  }
  steps.push_back(
      fmt::format("Verify the new root password and delete the old secrets:\n"
                  "  {} member list && rm -r {}\n",
                  kvctl, path("retiring")));
  std::string text = fmt::format(
      "These steps cover the secrets referenced by the settings of {} in {}.\n"
      "The old secrets remain valid until you finish. Each step must succeed before the next.\n\n",
      retired, path(""));
  for (size_t i = 0; i < steps.size(); ++i) text += fmt::format("{}. {}", i + 1, steps[i]);
  return text + fmt::format(
                    "\n"
                    "Then update your copy of {}, because new backups need the new key.\n"
                    "If a host was stolen or compromised, continue with \"Retire a host\" in "
                    "docs/operate/security.md.\n",
                    path(""));
}

Outcome RetireHosts(const FolderArguments& arguments) {
  ASSIGN_OR_RETURN(const ClusterFolder folder, FolderFrom(arguments.dir));
  ASSIGN_OR_RETURN(const std::vector<std::string> hosts, ReadHosts(arguments.rest));
  if (hosts.empty()) return InvalidArgument("retire expects a host: kvctl retire host3");
  std::vector<std::string> others = folder.List("hosts");
  std::erase_if(others, [&](const auto& h) { return !folder.Has("hosts/" + h + "/kvd.yaml"); });
  for (const std::string& host : hosts) {
    if (std::erase(others, host) == 0 && !folder.Has("retiring/host-" + host)) {
      return FailedPrecondition("{} has no host {} from `kvctl init`", arguments.dir, host);
    }
  }
  if (others.empty()) return FailedPrecondition("no host would remain; add another one first");
  ASSIGN_OR_RETURN(const std::vector<HostSecret> secrets, FindSecrets(folder, hosts));
  RETURN_IF_ERROR(CheckSettingsEditable(folder));
  RETURN_IF_ERROR(CheckRetiringLosesNothing(folder, hosts, others.front()));
  // Generate secrets only on the first run, and reuse them if the command is repeated. The file
  // retiring/hosts records which hosts the first run was for.
  const std::string names = fmt::to_string(fmt::join(hosts, " "));
  if (!folder.Has("retiring/hosts")) {
    RETURN_IF_ERROR(MakeNewSecrets(folder, secrets, others));
    RETURN_IF_ERROR(folder.Write("retiring/hosts", names));
  }
  ASSIGN_OR_RETURN(const std::string hosts_being_retired,
                   ReadWholeFile(folder.Path("retiring/hosts")));
  if (hosts_being_retired != names) {
    return FailedPrecondition(
        "finish the steps of `kvctl retire {}` first; copy nothing to a host that is lost too",
        hosts_being_retired);
  }
  std::string kvctl;
  for (const std::string& host : hosts) {
    if (folder.Has("hosts/" + host)) {
      RETURN_IF_ERROR(folder.Move("hosts/" + host, "retiring/host-" + host));
    }
    ASSIGN_OR_RETURN(kvctl, RemoveFromContexts(folder, host, others));
  }
  for (const std::string& other : others) {
    const std::string directory = "hosts/" + other + "/";
    for (const std::string& file : folder.List("retiring/last")) {
      RETURN_IF_ERROR(CopyInFolder(folder, "retiring/last/" + file, directory + file));
    }
    for (const std::string& host : hosts) {
      RETURN_IF_ERROR(EditJoin(folder, directory + "kvd.yaml", host, /*adds=*/false));
    }
  }
  const std::string steps = RetireAdvice(folder, hosts, secrets, others, kvctl);
  PrintResult(arguments, steps, {{"steps", steps}});
  return kOk;
}

absl::StatusOr<CertificateHolder> ClientFrom(const Arguments& arguments) {
  const std::string user = arguments.rest.size() == 1 ? arguments.rest[0] : "";
  if (user.empty() || user.size() > tls::CertificateRequest::kNameBytesMax || user[0] == '.' ||
      user.find('/') != user.npos || PrintableName(user) != user) {
    return InvalidArgument(
        "{} expects one user name: 1 to {} printable bytes, without a slash or a leading dot",
        arguments.path, tls::CertificateRequest::kNameBytesMax);
  }
  return CertificateHolder{.name = user, .is_host = false};
}

Outcome RevokeCertificates(const FolderArguments& arguments) {
  ASSIGN_OR_RETURN(const ClusterFolder folder, FolderFrom(arguments.dir));
  ASSIGN_OR_RETURN(const CertificateHolder holder, ClientFrom(arguments));
  ASSIGN_OR_RETURN(const size_t count, folder.Revoke(holder));
  PrintResult(
      arguments,
      fmt::format(
          "{} now lists {} certificate{} of {}.\n"
          "Copy this file to each host. Until then, the revocation has no effect there.\n"
          "If the hosts' kvd.yaml lacks this line, add it and restart the members one at a time:\n"
          "  client-crl-file: /etc/kvd/ca.crl\n",
          folder.Path("ca.crl"), count, count == 1 ? "" : "s", holder.name),
      {{"list", folder.Path("ca.crl")}, {"revoked", static_cast<int64_t>(count)}});
  return kOk;
}

Outcome IssueClientCertificate(const CertificateArguments& arguments) {
  ASSIGN_OR_RETURN(const ClusterFolder folder, FolderFrom(arguments.dir, arguments.days));
  ASSIGN_OR_RETURN(const CertificateHolder holder, ClientFrom(arguments));
  ASSIGN_OR_RETURN(const std::string expires, folder.Issue(holder, {}, arguments.days));
  PrintIssued(arguments, folder.Path(holder.Stem()), expires);
  return kOk;
}

Outcome RenewCertificates(const CertificateArguments& arguments) {
  ASSIGN_OR_RETURN(const ClusterFolder folder, FolderFrom(arguments.dir, arguments.days));
  const std::vector<CertificateHolder> holders = folder.Holders();
  if (holders.empty()) {
    return FailedPrecondition(
        "{} contains no certificates; set --dir to the `kvctl init` directory", arguments.dir);
  }
  for (const std::string& name : arguments.rest) {
    if (std::ranges::count(holders, name, &CertificateHolder::name) > 0) continue;
    return FailedPrecondition(
        "{} has no certificate for {}; issue one with `kvctl cert host` or `kvctl cert client`",
        arguments.dir, name);
  }
  for (const CertificateHolder& holder : holders) {
    if (!arguments.rest.empty() && std::ranges::count(arguments.rest, holder.name) == 0) continue;
    ASSIGN_OR_RETURN(const std::string expires, folder.Issue(holder, {}, arguments.days));
    PrintIssued(arguments, folder.Path(holder.Stem()), expires);
  }
  PrintResult(arguments,
              "Copy each certificate and its key to the machine that uses it. kvd reloads them "
              "without a restart.\n",
              {});
  return kOk;
}

}  // namespace

// NOLINTNEXTLINE(readability-function-size): a table.
std::vector<Command> InitCommands() {
  Command cert{
      .name = "cert",
      .summary = "Issue, renew and revoke certificates",
      .text =
          "These commands only write files in the `kvctl init` directory. Clients already\n"
          "trust the cluster's CA, so you don't need to update them when a host gets a new\n"
          "certificate.",
      .children = {
          {.name = "ca",
           .summary = "Create a CA for an existing cluster",
           .run = WithUsageCheck(CreateCaOnly)},
          {.name = "client",
           .summary = "Issue a client certificate for authentication",
           .arguments = "<user>",
           .text = "The members must be configured with trusted-ca-file and client-cert-auth.",
           .run = IssueClientCertificate},
          {.name = "host",
           .summary = "Issue a certificate for a new host, or add names to a host's certificate",
           .arguments = "<host>...",
           .text = "A new host also gets the settings and secrets of the first host in --dir.",
           .run = IssueHostCertificate},
          {.name = "renew",
           .summary = "Renew certificates and their keys (by default, all except the CA)",
           .arguments = "[host or user]...",
           .text = "Examples:\n"
                   "  kvctl cert renew\n"
                   "  scp -p kvd-cluster/hosts/host1/server.* root@host1:/etc/kvd/",
           .run = RenewCertificates},
          {.name = "revoke",
           .summary = "Revoke all of a client's certificates",
           .arguments = "<user>",
           .text =
               "Writes ca.crl for the members' client-crl-file setting. The user and its password\n"
               "are not affected. Use `kvctl cert client` to issue a new certificate.",
           .run = RevokeCertificates}}};
  for (Command& child : cert.children) child.offline = true;
  return {
      {.name = "init",
       .summary = "Generate the configuration, secrets and certificates for a new cluster",
       .arguments = "<host>...",
       .text =
           "Creates a CA and a directory for each host, and saves a context for the root user.\n"
           "kvctl does not connect to the hosts; it prints the commands that start the cluster.\n\n"
           "Examples:\n"
           "  kvctl init host1 host2 host3\n"
           "  kvctl init 10.0.0.1 10.0.0.2 10.0.0.3 --san kvd.example.com",
       .run = InitCluster,
       .offline = true},
      {.name = "retire",
       .summary = "Rotate the secrets that a decommissioned host had access to",
       .arguments = "<host>...",
       .text =
           "Removes the hosts from --dir and generates new secrets for the remaining hosts. kvctl\n"
           "reads each host's settings to locate its secrets, and lists any that it cannot "
           "rotate.\n"
           "It does not connect to the hosts; it prints the commands to run. Run it again to\n"
           "reprint them.",
       .run = RetireHosts,
       .offline = true},
      cert};
}

}  // namespace kv::kvctl
