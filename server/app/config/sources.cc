#include "server/app/config/sources.h"

#include <fmt/format.h>
#include <yaml-cpp/yaml.h>

#include <algorithm>
#include <array>
#include <utility>

#include "absl/strings/ascii.h"
#include "base/flags/flags.h"
#include "base/log_limit.h"
#include "base/status.h"
#include "base/yaml.h"
#include "server/app/config/values.h"

namespace kv {
namespace {

// Returns the flag that the user probably meant by `name`, or nothing if none is similar.
std::string_view NearestFlag(const Flags& flags, std::string_view name) {
  // These names come from etcd 3.3 and from deployment scripts. They are mapped explicitly, because
  // the edit distance would suggest the wrong flag.
  static constexpr std::pair<std::string_view, std::string_view> kOtherNames[] = {
      {"ca-file", "trusted-ca-file"},           {"cacert-file", "trusted-ca-file"},
      {"client-ca-file", "trusted-ca-file"},    {"crl-file", "client-crl-file"},
      {"peer-ca-file", "peer-trusted-ca-file"}, {"root-password", "auth-root-password-file"}};
  name = WithoutExperimental(name);
  for (const auto& [other, flag] : kOtherNames) {
    if (name == other) return flag;
  }
  std::string_view nearest;
  // Accept an edit distance of up to 2, or a third of the length for longer names.
  size_t least = std::max<size_t>(2, name.size() / 3) + 1;
  for (const Flag& flag : flags) {
    if (flag.support != FlagSupport::kUsed) continue;
    const size_t distance = EditDistance(name, flag.name);
    if (distance < least) {
      least = distance;
      nearest = flag.name;
    }
  }
  return nearest;
}

// Whether `name` is within two character edits of the correct name `meant`.
bool IsMisspelled(std::string_view name, std::string_view meant) {
  return EditDistance(WithoutExperimental(name), meant) <= 2;
}

// Returns the correct name if `name` is a misspelled security flag, and "" otherwise. Callers
// reject such typos, because ignoring them as etcd does would disable a protection.
std::string_view MisspelledSecurityFlag(const Flags& flags, std::string_view name) {
  const Flag* nearest = FindFlag(flags, NearestFlag(flags, name));
  return nearest && nearest->for_security && IsMisspelled(name, nearest->name) ? nearest->name : "";
}

absl::Status RejectMisspelled(std::string_view setting, std::string_view meant) {
  return InvalidArgument(
      "{} is unknown; did you mean {}? Security settings are never ignored, so correct the name or "
      "remove it",
      setting, meant);
}

// Whether a KVD_… or ETCD_… variable is meant for another program. Kubernetes defines variables
// such as KVD_SERVICE_HOST and KVD_PORT for each Service. The names in kOthers are used by etcd's
// container images and by kvd's tests.
bool IsForOthers(std::string_view variable) {
  static constexpr std::array kOthers = std::to_array<std::string_view>(
      {"ETCD_UNSUPPORTED_ARCH", "ETCD_VERSION", "KVD_BIN", "KVD_CRASH_STRIDE", "KVD_E2E_DIR",
       "KVD_E2E_INSIDE", "KVD_ENDPOINT", "KVD_ENDPOINTS", "KVD_ETCD", "KVD_MARKS", "KVD_REWRITE",
       "KVD_SCRIPT", "KVD_SIM_SEEDS", "KVD_STEPS", "KVD_WATCH_ENDPOINT", "KVD_WATCH_SCRIPT"});
  return variable.find("_PORT") != std::string_view::npos || variable.ends_with("_SERVICE_HOST") ||
         variable.ends_with("_SEED") || std::ranges::find(kOthers, variable) != kOthers.end();
}

std::string UnknownVariable(const Flags& flags, std::string_view variable, std::string_view name) {
  const std::string_view nearest = NearestFlag(flags, name);
  return fmt::format("{} is ignored, because kvd has no such setting; {}", variable,
                     nearest.empty()
                         ? "see kvd --help-all"
                         : fmt::format("did you mean {}?", EnvVariableName("KVD", nearest)));
}

// Reads a YAML file as etcd does, with case-insensitive keys and nested sections
// for the TLS, socket and discovery settings.
class FileReader {
 public:
  FileReader(const Flags* flags, std::string path, bool as_etcd, std::vector<std::string>* warnings)
      : flags_(flags), path_(std::move(path)), as_etcd_(as_etcd), warnings_(warnings) {}

  // Reads all entries of `map`. `section` is the key that contains it, or empty at the top level.
  absl::Status ReadMap(const YamlNode& map, const std::string& section) {
    for (const YamlNode& entry : map.items) RETURN_IF_ERROR(ReadEntry(entry, section));
    return absl::OkStatus();
  }

  const Settings& settings() const { return settings_; }

 private:
  static constexpr std::string_view kClientSection = "client-transport-security";
  static constexpr std::string_view kPeerSection = "peer-transport-security";

  // Returns the name of the flag that the YAML key `name` sets in `section`.
  static std::string FlagOf(const std::string& name, std::string_view section) {
    if (section == "socket-options") return "socket-" + name;
    if (section == "discovery-config") return "discovery-" + name;
    if (section.empty() || name.starts_with("peer-")) return name;
    const bool peer = section == kPeerSection;
    if (name.starts_with("allowed-")) return (peer ? "peer-cert-" : "client-cert-") + name;
    return peer ? "peer-" + name : name;
  }

  // Whether a file that was written for etcd may have this key, although it is not a flag.
  static bool IsOnlyInEtcdFile(std::string_view name, std::string_view section) {
    static constexpr std::string_view kAtTop[] = {"enable-v2-discovery", "set-member-localaddr",
                                                  "grpc-additional-server-options",
                                                  "wait-cluster-ready-timeout"};
    if (section.empty()) return std::ranges::count(kAtTop, WithoutExperimental(name)) > 0;
    return section == "discovery-config" || name == "ca-file" ||
           name == "skip-client-san-verification";
  }

  std::string Where(const YamlNode& node) const { return fmt::format("{}:{}", path_, node.line); }

  absl::Status ReadEntry(const YamlNode& entry, const std::string& section) {
    const std::string name = absl::AsciiStrToLower(entry.key);
    // Don't quote a key such as "discovery-password=x", which includes its value.
    if (name.find_first_of(":= ") != std::string::npos) {
      return InvalidArgument(Where(entry) +
                             ": must have the form \"flag: value\", with a space after the colon");
    }
    if (section == "discovery-config" && entry.IsMap()) return ReadMap(entry, section);
    if (name == kClientSection || name == kPeerSection || name == "socket-options" ||
        name == "discovery-config") {
      if (entry.IsMap() || entry.IsNull()) return ReadMap(entry, name);
      return InvalidArgument("{}: the key \"{}\" must be a map", Where(entry), entry.key);
    }
    const std::string flag_name = FlagOf(name, section);
    const Flag* flag = FindFlag(*flags_, flag_name);
    if (flag == nullptr || NamesFile(*flag)) return ReadUnknownKey(entry, name, section);
    ASSIGN_OR_RETURN(std::string text, ReadValue(*flag, entry));
    if (text.empty() && !section.empty()) return absl::OkStatus();  // The sections are etcd's.
    if (text.empty()) return CheckMayBeEmpty(*flag, fmt::format("{}: {}", Where(entry), name));
    // If several keys set the same flag, follow etcd 3.7: a key in a nested section wins over the
    // flag's current name, which wins over a deprecated name.
    const bool in_section = !section.empty() && !name.starts_with("peer-");
    const int name_rank = flag_name == flag->name ? 1 : 0;
    const int rank = in_section ? 2 : name_rank;
    return Put(*flag, {std::move(text), fmt::format("{}: {}", Where(entry), name)}, rank);
  }

  absl::Status ReadUnknownKey(const YamlNode& entry, const std::string& name,
                              std::string_view section) {
    const std::string key = fmt::format("{}: the key {}", Where(entry), QuoteForLog(entry.key));
    // etcd also accepts these Go field names as keys. They restrict access, so never ignore them.
    const bool restricts =
        name == "clienttlsinfo" || name == "peertlsinfo" || name == "hostwhitelist";
    if (restricts && !entry.IsNull()) {
      return InvalidArgument("{} is not supported; use the flags of kvd --help-all", key);
    }
    const std::string flag_name = FlagOf(name, section);
    const bool names_file = FindFlag(*flags_, flag_name) != nullptr;
    const std::string suggestion = names_file ? "" : SuggestFlag(*flags_, flag_name, "");
    const bool is_tolerated = as_etcd_ || IsOnlyInEtcdFile(name, section);
    if (is_tolerated && entry.IsNull()) return absl::OkStatus();
    const bool is_set = !entry.IsScalar() || !entry.text.empty();
    if (const std::string_view meant = MeantSecurityKey(name, section); is_set && !meant.empty()) {
      return RejectMisspelled(key, meant);
    }
    if (is_tolerated) {
      warnings_->push_back(fmt::format("{}: the unknown key {} is ignored; {}see kvd --help-all",
                                       Where(entry), QuoteForLog(name), suggestion));
      return absl::OkStatus();
    }
    if (names_file) return InvalidArgument("{} cannot be set in a file; use --{}", key, flag_name);
    return InvalidArgument("{} is unknown; {}see kvd --help-all", key, suggestion);
  }

  // Returns the security setting that an unknown key is a misspelling of, or "".
  std::string_view MeantSecurityKey(std::string name, std::string_view section) const {
    std::ranges::replace(name, '_', '-');
    static constexpr std::string_view kOnlyInFile[] = {kClientSection, kPeerSection, "allowed-cn",
                                                       "allowed-hostname"};
    for (const std::string_view known : kOnlyInFile) {
      if (IsMisspelled(name, known)) return known;
    }
    return MisspelledSecurityFlag(*flags_, FlagOf(name, section));
  }

  // Converts a YAML value to its command-line text. Lists are joined with commas.
  absl::StatusOr<std::string> ReadValue(const Flag& flag, const YamlNode& value) const {
    using enum cli::Type;
    if (value.IsNull()) return "";
    if (value.IsScalar()) {
      if (bool on = false; (flag.type == kBool || flag.type == kOptional) &&
                           YAML::convert<bool>::decode(YAML::Node(value.text), on)) {
        return on ? "true" : "false";  // YAML also accepts yes, no, on and off.
      }
      const std::optional<int64_t> number = ParseInteger(value.text);
      // As in etcd, a duration without a unit is in nanoseconds.
      return flag.type == kDuration && number ? fmt::format("{}ns", *number) : value.text;
    }
    if (flag.name == "quotas") return JsonOf(value);  // The value of this flag is YAML itself.
    if (!value.IsList() || flag.type != kList) {
      std::string_view expected = "one value";
      if (flag.type == kList) expected = "one value or a list of them";
      if (flag.type == kBool) expected = "true or false";
      return InvalidArgument("{}: the key \"{}\" must be {}, not {}", Where(value), value.key,
                             expected, value.IsMap() ? "a map" : "a list");
    }
    std::string text;
    for (const YamlNode& item : value.items) {
      if (!item.IsScalar()) {
        return InvalidArgument("{}: the key \"{}\" must be a list of plain values", Where(item),
                               value.key);
      }
      // Reject a comma in a name or prefix, because the item would later be split into two.
      const bool is_exact =
          flag.name.find("-allowed-") != std::string_view::npos || flag.name == "audit-prefix";
      if (is_exact && (item.text.empty() || item.text.find(',') != std::string::npos)) {
        return InvalidArgument("{}: a name in the list \"{}\" must not be empty or contain a comma",
                               Where(item), value.key);
      }
      text += (text.empty() ? "" : ",") + item.text;
    }
    return text;
  }

  // Stores a setting. If two keys give a flag different values, the higher rank wins.
  absl::Status Put(const Flag& flag, Setting given, int rank) {
    const auto [at, added] = settings_.try_emplace(std::string(flag.name), given);
    const bool differs = !added && given.value != at->second.value;
    int& best = ranks_[flag.name];
    if (differs && rank == best) {
      return InvalidArgument("{} sets the same flag as {}; remove one of them", given.origin,
                             at->second.origin);
    }
    if (rank >= best) std::swap(at->second, given);  // `given` now holds the losing setting.
    best = std::max(best, rank);
    if (differs) warnings_->push_back(Overridden(given, at->second));
    return absl::OkStatus();
  }

  const Flags* const flags_;
  const std::string path_;
  const bool as_etcd_;
  std::vector<std::string>* const warnings_;
  Settings settings_;
  std::map<std::string_view, int> ranks_;
};

}  // namespace

std::string Overridden(const Setting& loser, const Setting& winner) {
  return fmt::format("{} is ignored, because {} overrides it", loser.origin, winner.origin);
}

absl::Status CheckMayBeEmpty(const Flag& flag, std::string_view origin) {
  static constexpr std::string_view kProtections[] = {
      "audit-log",       "auth-root-password-file", "auth-secret-name",
      "auth-users-file", "client-cert-allowed-cn",  "peer-secret-file",
      "peer-secret-name"};
  if (std::ranges::count(kProtections, flag.name) == 0) return absl::OkStatus();
  return InvalidArgument(
      "{} has no value, which would leave a protection off; set it, or remove it", origin);
}

std::string SuggestFlag(const Flags& flags, std::string_view name, std::string_view prefix) {
  const std::string_view nearest = NearestFlag(flags, name);
  return nearest.empty() ? "" : fmt::format("did you mean {}{}? ", prefix, nearest);
}

absl::StatusOr<Settings> ReadEnvironment(const Flags& flags, const Variables& environment,
                                         std::string_view prefix,
                                         std::vector<std::string>& warnings) {
  Settings result;
  const std::string start = EnvVariableName(prefix, "");
  for (const auto& [variable, value] : environment) {
    if (!variable.starts_with(start)) continue;
    std::string name = absl::AsciiStrToLower(variable.substr(start.size()));
    std::ranges::replace(name, '_', '-');
    Setting given{.value = value, .origin = variable};
    const Flag* flag = FindFlag(flags, name);
    if (value.empty()) {
      if (flag != nullptr) RETURN_IF_ERROR(CheckMayBeEmpty(*flag, variable));
    } else if (flag != nullptr) {
      const auto [at, added] = result.try_emplace(std::string(flag->name), given);
      // The flag's current name overrides a deprecated alias. The loser ends up in `given`.
      if (name == flag->name) std::swap(at->second, given);
      if (!added && given.value != at->second.value) {
        warnings.push_back(Overridden(given, at->second));
      }
    } else if (!IsForOthers(variable)) {
      if (variable == "KVD_DRY_RUN") return InvalidArgument("KVD_DRY_RUN: use the flag --dry-run");
      if (const std::string_view meant = MisspelledSecurityFlag(flags, name); !meant.empty()) {
        return RejectMisspelled(variable, EnvVariableName(prefix, meant));
      }
      // A short name such as KVD_HOME resembles a setting by chance.
      constexpr size_t kDistinctiveLength = 8;
      const std::string_view nearest = NearestFlag(flags, name);
      if (prefix == "KVD" && nearest.size() >= kDistinctiveLength && IsMisspelled(name, nearest)) {
        return InvalidArgument("{} is unknown; did you mean {}? Correct the name or remove it",
                               variable, EnvVariableName(prefix, nearest));
      }
      warnings.push_back(UnknownVariable(flags, variable, name));
    }
  }
  return result;
}

absl::StatusOr<Settings> ReadConfigFile(const Flags& flags, const std::string& path,
                                        const std::string& text, bool as_etcd,
                                        std::vector<std::string>& warnings) {
  const absl::StatusOr<YamlNode> root = LoadYaml(text);
  if (!root.ok()) return InvalidArgument("{}: {}", path, Message(root.status()));
  if (!root->IsNull() && !root->IsMap()) {
    return InvalidArgument("{}: must contain lines of the form \"flag: value\"", path);
  }
  FileReader reader(&flags, path, as_etcd, &warnings);
  RETURN_IF_ERROR(reader.ReadMap(*root, ""));
  return reader.settings();
}

}  // namespace kv
