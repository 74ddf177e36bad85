#include "client/kvctl/provision/host_secrets.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <filesystem>
#include <map>
#include <optional>
#include <set>
#include <string_view>
#include <utility>

#include "absl/strings/ascii.h"
#include "base/file.h"
#include "base/password_hash.h"
#include "base/secret_key.h"
#include "base/status.h"
#include "base/text.h"
#include "base/x509/issue.h"
#include "base/yaml.h"
#include "client/kvctl/cli/password.h"
#include "client/kvctl/output/output.h"
#include "storage/backup/sealing.h"

namespace kv::kvctl {
namespace {

// A setting whose name contains one of these words is assumed to be or refer to a secret.
constexpr auto kSecretWords = std::to_array<std::string_view>(
    {"file", "key", "secret", "password", "token", "credential", "auth"});
// Exceptions to kSecretWords. A public setting that is missing from this list is reported as a
// secret, which only costs the operator an extra step.
constexpr auto kPublicSettings = std::to_array<std::string_view>(
    {"auth-kubernetes", "auth-token-ttl", "cert-file", "client-cert-auth", "client-cert-file",
     "client-crl-file", "desired-replicas-file", "initial-cluster-token", "max-key-bytes",
     "peer-cert-file", "peer-client-cert-auth", "peer-client-cert-file", "peer-crl-file",
     "peer-trusted-ca-file", "runtime-config-file", "trusted-ca-file"});

// The settings of one host, from its directory in the cluster folder.
class HostSettings {
 public:
  static absl::StatusOr<HostSettings> Read(const ClusterFolder& folder,
                                           const std::string& directory) {
    HostSettings host(folder.Path(directory));
    const std::string path = folder.Path(directory + "/kvd.yaml");
    ASSIGN_OR_RETURN(const std::string yaml, ReadWholeFile(path));
    const absl::StatusOr<YamlNode> settings = LoadYaml(yaml);
    if (!settings.ok()) {
      return FailedPrecondition("cannot find the secrets in {}: {}", path,
                                Message(settings.status()));
    }
    host.AddYaml(*settings, "");
    if (!folder.Has(directory + "/environment")) return host;
    ASSIGN_OR_RETURN(const std::string variables,
                     ReadWholeFile(folder.Path(directory + "/environment")));
    for (const std::string& line : Split(variables, '\n')) host.AddVariable(Trim(line));
    return host;
  }

  // Returns all settings by name. A setting that is in both kvd.yaml and the `environment` file
  // appears twice, because either value may be a secret.
  const std::multimap<std::string, std::string>& all() const { return values_; }

  // Returns the value of a setting, or "" if the setting is missing or has several values.
  std::string Value(const std::string& setting) const {
    return values_.count(setting) == 1 ? values_.find(setting)->second : "";
  }

  // Given a `path` on the host, returns the name of that file in the host's part of the cluster
  // folder, or "" if it isn't there. Assumes that all those files were installed in one directory
  // on the host, the one that holds the peer secret.
  std::string FileAt(const std::filesystem::path& path) const {
    const std::filesystem::path peer_secret = Value("peer-secret-file");
    const auto parent = [](const std::filesystem::path& file) {
      return file.lexically_normal().parent_path();
    };
    const bool is_copied = parent(path) == parent(peer_secret) && Content(path.filename());
    return is_copied ? path.filename() : "";
  }

  std::optional<std::string> Content(const std::string& file) const {
    absl::StatusOr<std::string> content = ReadWholeFile(directory_ + "/" + file);
    if (file.empty() || !content.ok()) return std::nullopt;
    return *std::move(content);
  }

 private:
  explicit HostSettings(std::string directory) : directory_(std::move(directory)) {}

  // Adds the settings in `map`, flattening etcd's nested TLS sections into kvd's flag names.
  void AddYaml(const YamlNode& map, const std::string& prefix) {
    for (const YamlNode& entry : map.items) {
      const std::string name = absl::AsciiStrToLower(entry.key);
      if (name == "client-transport-security" || name == "peer-transport-security") {
        AddYaml(entry, name.starts_with("peer-") ? "peer-" : "");
      } else if (!entry.IsNull()) {
        Add(name.starts_with(prefix) ? name : prefix + name,
            entry.IsScalar() ? entry.text : JsonOf(entry));
      }
    }
  }

  // Parses a NAME=value line. KVD_FOO_BAR and ETCD_FOO_BAR are stored as the setting foo-bar, while
  // other variables, such as S3 credentials, keep their names.
  void AddVariable(std::string_view line) {
    const size_t equals = line.find('=');
    if (equals == line.npos || line.starts_with('#') || line.starts_with(';')) return;
    std::string name(Trim(line.substr(0, equals))), value(Trim(line.substr(equals + 1)));
    std::erase_if(value, [](char c) { return c == '"' || c == '\''; });
    if (name.starts_with("KVD_") || name.starts_with("ETCD_")) {
      name = absl::AsciiStrToLower(name.substr(name.find('_') + 1));
      std::ranges::replace(name, '_', '-');
    }
    Add(name, value);
  }

  void Add(const std::string& name, const std::string& value) {
    if (!value.empty()) values_.emplace(name, value);
  }

  std::string directory_;
  std::multimap<std::string, std::string> values_;
};

// Returns the values of one option in --auth-token=jwt,OPTION=VALUE,...
std::vector<std::string> JwtOption(const std::string& setting, std::string_view option) {
  std::vector<std::string> values;
  for (const std::string& item : Split(setting, ',')) {
    if (item.starts_with(option) && item != option) values.push_back(item.substr(option.size()));
  }
  return values;
}

// Whether the --auth-token value selects HMAC, where the key that verifies tokens also signs them.
bool UsesHmac(const std::string& setting) { return setting.find("sign-method=HS") != setting.npos; }

std::vector<HostSecret> FindJwtKeys(const HostSettings& host, const std::string& value) {
  const std::string advice =
      "replace this key on all members; see \"Tokens\" in docs/operate/security.md.";
  std::vector<HostSecret> secrets;
  std::optional<std::string> signing_key;
  for (const std::string& path : JwtOption(value, "priv-key=")) {
    secrets.push_back({.kind = HostSecret::Kind::kJwtKey,
                       .name = fmt::format("auth-token ({})", path),
                       .advice = advice,
                       .file = host.FileAt(path)});
    signing_key = host.Content(secrets.back().file);
  }
  for (const std::string& path : JwtOption(value, "pub-key=")) {
    // Skip a file that holds the signing key or its public key, because it is replaced together
    // with the signing key.
    const std::optional<std::string> key = host.Content(host.FileAt(path));
    if (key && signing_key &&
        (key == signing_key || tls::IsPublicKeyOf({path, *key}, {"priv-key", *signing_key}))) {
      continue;
    }
    secrets.push_back({.name = fmt::format("auth-token ({})", path),
                       .advice = UsesHmac(value) ? advice
                                                 : "remove this public key from all members if the "
                                                   "host ever had its private key."});
  }
  return secrets;
}

struct PasswordFile {
  std::string user;
  std::string path;
};

// Returns the password files that the users file at `path` names, or nullopt if the cluster folder
// has no valid copy of it.
std::optional<std::vector<PasswordFile>> ReadPasswordFiles(const HostSettings& host,
                                                           const std::string& path) {
  const std::optional<std::string> text = host.Content(host.FileAt(path));
  if (!text) return std::nullopt;
  const absl::StatusOr<YamlNode> users = LoadYaml(*text);
  if (!users.ok() || !users->IsMap()) return std::nullopt;
  std::vector<PasswordFile> files;
  for (const YamlNode& entry : users->items) {
    if (!entry.IsMap()) return std::nullopt;
    const YamlNode* const field = entry.Find("password-file");
    if (field != nullptr && !field->text.empty()) files.push_back({entry.key, field->text});
  }
  return files;
}

std::vector<HostSecret> FindUserPasswords(const HostSettings& host, const std::string& path) {
  const std::optional<std::vector<PasswordFile>> files = ReadPasswordFiles(host, path);
  if (!files) {
    return {{.name = fmt::format("auth-users-file ({})", path),
             .advice = "--dir has no valid copy of this file, so change the passwords of all its "
                       "users."}};
  }
  std::vector<HostSecret> secrets;
  for (const auto& [user, password_path] : *files) {
    const std::string file = host.FileAt(password_path);
    if (host.Content(file).value_or("").starts_with(kPasswordHashPrefix)) continue;
    secrets.push_back(
        {.kind = HostSecret::Kind::kPassword,
         .name = fmt::format("the password of {} ({})", PrintableName(user), password_path),
         .advice = "change it in that file on all members, and in the application.",
         .file = file,
         .user = user});
  }
  return secrets;
}

// Returns the secrets that one setting contains or refers to. The result is shown to the operator,
// so it quotes the setting's value only where that is known to be a path.
std::vector<HostSecret> SecretsOfSetting(const HostSettings& host, const std::string& setting,
                                         const std::string& value) {
  static const std::map<std::string_view, std::string_view> always_replaced = {
      {"peer-secret-file", "peer.secret"},
      {"backup-key-file", "backup.key"},
      {"auth-root-password-file", "root.password"}};
  constexpr std::string_view kStorage = "revoke the host's access to this bucket or directory.";
  constexpr std::string_view kPeerKey =
      "revoke the host's peer certificate with peer-crl-file, or replace the peer CA.";
  static const std::map<std::string_view, std::string_view> advice = {
      {"key-file",
       "clients trust the host's certificate until it expires, unless you replace the CA; see "
       "\"Replace the CA\" in docs/operate/security.md."},
      {"peer-key-file", kPeerKey},
      {"peer-client-key-file", kPeerKey},
      {"backup-url", kStorage},
      {"restore-from", kStorage}};

  if (setting == "auth-token") return FindJwtKeys(host, value);
  if (setting == "auth-users-file") return FindUserPasswords(host, value);
  if (const auto known = advice.find(setting); known != advice.end()) {
    return {{.name = setting, .advice = std::string(known->second)}};
  }
  if (setting == "backup-key-file" && value == backup::kNoKeyFile) return {};
  // Don't list the files from `kvctl init`, because `kvctl retire` replaces them in any case.
  const auto replaced = always_replaced.find(setting);
  if (replaced != always_replaced.end() && host.FileAt(value) == replaced->second) return {};
  const std::string lower = absl::AsciiStrToLower(setting);
  const auto is_in_name = [&lower](std::string_view word) {
    return lower.find(word) != lower.npos;
  };
  const bool has_secret_name = std::ranges::any_of(kSecretWords, is_in_name) &&
                               std::ranges::count(kPublicSettings, setting) == 0;
  const bool has_url_with_user = value.find('@', value.find("://")) != value.npos;
  if (!has_secret_name && !has_url_with_user) return {};
  return {{.name = PrintableName(setting),
           .advice = "replace this secret wherever it is used, and revoke the old one."}};
}

using NewFiles = std::map<std::string, std::string>;  // Maps file names to contents.

// Generates a new JWT key, and returns new contents for the signing key's file and for each pub-key
// file that matches the old key. Returns an empty map if a pub-key file is missing from the cluster
// folder, because kvctl then can't be sure that the old key would stop working.
absl::StatusOr<NewFiles> NewJwtKeyFiles(const HostSettings& host, const HostSecret& secret) {
  const std::string setting = host.Value(secret.setting);
  const tls::File old_key = {secret.file, host.Content(secret.file).value_or("")};
  tls::KeyPair key;
  if (UsesHmac(setting)) {
    key.public_key = key.private_key = NewSecretKey();
  } else {
    ASSIGN_OR_RETURN(key, tls::NewKeyLike(old_key));
  }
  NewFiles files = {{secret.file, key.private_key}};
  for (const std::string& path : JwtOption(setting, "pub-key=")) {
    const std::string file = host.FileAt(path);
    if (file.empty()) return NewFiles();
    const std::string content = host.Content(file).value_or("");
    if (content == old_key.content || tls::IsPublicKeyOf({file, content}, old_key)) {
      files.emplace(file, key.public_key);
    }
  }
  return files;
}

}  // namespace

std::string DirectoryOfRetired(const ClusterFolder& folder, const std::string& host) {
  return (folder.Has("hosts/" + host) ? "hosts/" : "retiring/host-") + host;
}

absl::StatusOr<std::vector<HostSecret>> FindSecrets(const ClusterFolder& folder,
                                                    const std::vector<std::string>& hosts) {
  std::vector<HostSecret> secrets;
  for (const std::string& name : hosts) {
    const std::string directory = DirectoryOfRetired(folder, name);
    ASSIGN_OR_RETURN(const HostSettings host, HostSettings::Read(folder, directory));
    for (const auto& [setting, value] : host.all()) {
      for (HostSecret& secret : SecretsOfSetting(host, setting, value)) {
        if (std::ranges::count(secrets, secret.name, &HostSecret::name) > 0) continue;
        secret.directory = directory;
        secret.setting = setting;
        secrets.push_back(std::move(secret));
      }
    }
  }
  return secrets;
}

absl::StatusOr<std::vector<std::string>> FindOtherFiles(const ClusterFolder& folder,
                                                        const std::string& directory) {
  ASSIGN_OR_RETURN(const HostSettings settings, HostSettings::Read(folder, directory));
  std::set<std::string> known = {"backup.key",    "ca.crl",     "ca.crt",
                                 "environment",   "kvd.yaml",   "peer.secret",
                                 "root.password", "server.crt", "server.key"};
  const auto add = [&known](const std::filesystem::path& path) { known.insert(path.filename()); };
  for (const auto& [setting, value] : settings.all()) {
    if (setting.ends_with("-file") || setting.starts_with("AWS_")) add(value);
    if (setting == "auth-token") {
      std::ranges::for_each(JwtOption(value, "priv-key="), add);
      std::ranges::for_each(JwtOption(value, "pub-key="), add);
    }
    if (setting != "auth-users-file") continue;
    if (const auto files = ReadPasswordFiles(settings, value)) {
      std::ranges::for_each(*files, add, &PasswordFile::path);
    }
  }
  std::vector<std::string> files = folder.List(directory);
  std::erase_if(files, [&known](const std::string& file) { return known.contains(file); });
  return files;
}

absl::Status WriteReplacements(const ClusterFolder& folder, const std::vector<HostSecret>& secrets,
                               const std::vector<std::string>& others) {
  std::vector<HostSettings> remaining;
  for (const std::string& name : others) {
    ASSIGN_OR_RETURN(HostSettings other, HostSettings::Read(folder, "hosts/" + name));
    remaining.push_back(std::move(other));
  }
  for (const HostSecret& secret : secrets) {
    if (secret.file.empty()) continue;
    ASSIGN_OR_RETURN(const HostSettings host, HostSettings::Read(folder, secret.directory));
    const std::string value = host.Value(secret.setting), password = NewSecretKey();
    if (value.empty()) continue;  // The host has this setting twice, so the operator must decide.
    NewFiles files;
    if (secret.kind == HostSecret::Kind::kJwtKey) {
      ASSIGN_OR_RETURN(files, NewJwtKeyFiles(host, secret));
    } else {
      files[secret.file] = HashFileOf(std::string(Trim(password)));
    }
    // The new files go to every remaining host, so all of those must use the same secret now.
    const auto shares_it = [&](const HostSettings& other) {
      return other.Value(secret.setting) == value &&
             std::ranges::all_of(files, [&](const auto& file) {
               return other.Content(file.first) == host.Content(file.first);
             });
    };
    if (!std::ranges::all_of(remaining, shares_it)) continue;
    if (secret.kind == HostSecret::Kind::kPassword) {
      RETURN_IF_ERROR(folder.Write(NewPasswordFile(secret), password));
    }
    for (const auto& [file, content] : files) {
      RETURN_IF_ERROR(folder.Write("retiring/last/" + file, content));
    }
  }
  return absl::OkStatus();
}

bool IsReplaced(const ClusterFolder& folder, const HostSecret& secret) {
  return !secret.file.empty() && folder.Has("retiring/last/" + secret.file);
}

}  // namespace kv::kvctl
