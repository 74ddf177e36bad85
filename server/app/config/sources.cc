#include "server/app/config/sources.h"

#include <fmt/format.h>
#include <yaml-cpp/yaml.h>

#include <algorithm>
#include <array>
#include <utility>

#include "absl/strings/ascii.h"
#include "base/flags/flags.h"
#include "base/status.h"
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

// Reads a YAML file as etcd does, with case-insensitive keys, merge keys (<<), and nested sections
// for the TLS, socket and discovery settings.
class FileReader {
 public:
  FileReader(const Flags* flags, std::string path, std::vector<std::string>* warnings)
      : flags_(flags), path_(std::move(path)), warnings_(warnings) {}

  // Reads all entries of `map`. `section` is the key that contains it, or empty at the top level.
  absl::Status ReadMap(const YAML::Node& map, const std::string& section) {
    for (const auto& entry : map) {
      // Limit the entries, because YAML aliases can expand a small file without bound.
      if (++entries_ > kEntriesMax) {
        return InvalidArgument("{}: has more than {} keys", path_, kEntriesMax);
      }
      RETURN_IF_ERROR(ReadEntry(entry.first, entry.second, section));
    }
    return absl::OkStatus();
  }

  const Settings& settings() const { return settings_; }

 private:
  static constexpr int kEntriesMax = 1000;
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

  std::string Where(const YAML::Node& node) const {
    return fmt::format("{}:{}", path_, node.Mark().line + 1);
  }

  absl::Status ReadEntry(const YAML::Node& key, const YAML::Node& value,
                         const std::string& section) {
    const std::string name = absl::AsciiStrToLower(key.Scalar());
    if (value.IsNull()) {
      // Reject a line such as "client-cert-auth:true", which yaml-cpp reads as a bare key.
      if (name.find_first_of(":= ") == std::string::npos) return absl::OkStatus();
      return InvalidArgument(Where(key) +
                             ": must have the form \"flag: value\", with a space after the colon");
    }
    if (name == "<<" && value.IsSequence()) {
      // In a YAML merge, the first map takes precedence. Later keys overwrite earlier ones here, so
      // read the maps in reverse.
      for (size_t i = value.size(); i-- > 0;) RETURN_IF_ERROR(ReadSection(key, value[i], section));
      return absl::OkStatus();
    }
    if (name == "<<" || (section == "discovery-config" && value.IsMap())) {
      return ReadSection(key, value, section);
    }
    if (name == kClientSection || name == kPeerSection || name == "socket-options" ||
        name == "discovery-config") {
      return ReadSection(key, value, name);
    }
    // etcd also accepts these Go field names as keys, but kvd does not. They restrict access, so
    // reject them instead of ignoring them like other unknown keys.
    if (name == "clienttlsinfo" || name == "peertlsinfo" || name == "hostwhitelist") {
      return InvalidArgument("{}: the key \"{}\" is not supported; use the flags of kvd --help-all",
                             Where(key), key.Scalar());
    }
    const std::string flag_name = FlagOf(name, section);
    const Flag* flag = FindFlag(*flags_, flag_name);
    const bool is_set = !value.IsScalar() || !value.Scalar().empty();
    if (flag == nullptr && is_set) RETURN_IF_ERROR(CheckUnknownKey(key, name, section));
    if (flag == nullptr || NamesFile(*flag)) {
      warnings_->push_back(
          fmt::format("{}: the unknown key \"{}\" is ignored; {}see kvd --help-all", Where(key),
                      name, flag ? "" : SuggestFlag(*flags_, flag_name, "")));
      return absl::OkStatus();
    }
    ASSIGN_OR_RETURN(std::string text, ReadValue(*flag, key, value));
    if (text.empty()) return absl::OkStatus();
    // If several keys set the same flag, follow etcd 3.7: a key in a nested section wins over the
    // flag's current name, which wins over a deprecated name.
    const bool in_section = !section.empty() && !name.starts_with("peer-");
    const int name_rank = flag_name == flag->name ? 1 : 0;
    const int rank = in_section ? 2 : name_rank;
    Put(*flag, {std::move(text), fmt::format("{}: {}", Where(key), name)}, rank);
    return absl::OkStatus();
  }

  // Fails if an unknown key looks like a misspelled security setting.
  absl::Status CheckUnknownKey(const YAML::Node& key, std::string name,
                               std::string_view section) const {
    std::ranges::replace(name, '_', '-');
    std::string_view meant = MisspelledSecurityFlag(*flags_, FlagOf(name, section));
    // Also check for misspellings of the security keys that exist only in YAML.
    static constexpr std::string_view kOnlyInFile[] = {kClientSection, kPeerSection, "allowed-cn",
                                                       "allowed-hostname"};
    for (const std::string_view known : kOnlyInFile) {
      if (IsMisspelled(name, known)) meant = known;
    }
    if (meant.empty()) return absl::OkStatus();
    return RejectMisspelled(fmt::format("{}: the key \"{}\"", Where(key), key.Scalar()), meant);
  }

  absl::Status ReadSection(const YAML::Node& key, const YAML::Node& value,
                           const std::string& section) {
    if (value.IsMap()) return ReadMap(value, section);
    return InvalidArgument("{}: the key \"{}\" must be a map", Where(key), key.Scalar());
  }

  // Converts a YAML value to its command-line text. Lists are joined with commas.
  absl::StatusOr<std::string> ReadValue(const Flag& flag, const YAML::Node& key,
                                        const YAML::Node& value) const {
    using enum cli::Type;
    if (value.IsScalar()) {
      if (bool on = false; (flag.type == kBool || flag.type == kOptional) &&
                           YAML::convert<bool>::decode(value, on)) {
        return on ? "true" : "false";  // YAML also accepts yes, no, on and off.
      }
      const std::optional<int64_t> number = ParseInteger(value.Scalar());
      // As in etcd, a duration without a unit is in nanoseconds.
      return flag.type == kDuration && number ? fmt::format("{}ns", *number) : value.Scalar();
    }
    if (flag.name == "quotas") {  // The value of this flag is YAML itself.
      YAML::Node one_line = value;
      one_line.SetStyle(YAML::EmitterStyle::Flow);
      return YAML::Dump(one_line);
    }
    if (!value.IsSequence() || flag.type != kList) {
      std::string_view expected = "one value";
      if (flag.type == kList) expected = "one value or a list of them";
      if (flag.type == kBool) expected = "true or false";
      return InvalidArgument("{}: the key \"{}\" must be {}, not {}", Where(key), key.Scalar(),
                             expected, value.IsMap() ? "a map" : "a list");
    }
    std::string text;
    for (const YAML::Node& item : value) {
      if (!item.IsScalar()) {
        return InvalidArgument("{}: the key \"{}\" must be a list of plain values", Where(item),
                               key.Scalar());
      }
      // Reject a comma in an allowlist item, because the item would later be split into two names.
      const bool is_allowlist = flag.name.find("-allowed-") != std::string_view::npos;
      if (is_allowlist && (item.Scalar().empty() || item.Scalar().find(',') != std::string::npos)) {
        return InvalidArgument("{}: a name in the list \"{}\" must not be empty or contain a comma",
                               Where(item), key.Scalar());
      }
      text += (text.empty() ? "" : ",") + item.Scalar();
    }
    return text;
  }

  // Stores a setting. If two keys set the same flag, the higher rank wins, or the later key on a
  // tie.
  void Put(const Flag& flag, Setting given, int rank) {
    const auto [at, added] = settings_.try_emplace(std::string(flag.name), given);
    int& best = ranks_[flag.name];
    if (rank >= best) std::swap(at->second, given);  // `given` now holds the losing setting.
    best = std::max(best, rank);
    if (!added && given.value != at->second.value) {
      warnings_->push_back(Overridden(given, at->second));
    }
  }

  const Flags* const flags_;
  const std::string path_;
  std::vector<std::string>* const warnings_;
  Settings settings_;
  std::map<std::string_view, int> ranks_;
  int entries_ = 0;
};

}  // namespace

std::string Overridden(const Setting& loser, const Setting& winner) {
  return fmt::format("{} is ignored, because {} overrides it", loser.origin, winner.origin);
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
    if (value.empty() || !variable.starts_with(start)) continue;
    std::string name = absl::AsciiStrToLower(variable.substr(start.size()));
    std::ranges::replace(name, '_', '-');
    Setting given{.value = value, .origin = variable};
    if (const Flag* flag = FindFlag(flags, name)) {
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
      warnings.push_back(UnknownVariable(flags, variable, name));
    }
  }
  return result;
}

absl::StatusOr<Settings> ReadConfigFile(const Flags& flags, const std::string& path,
                                        const std::string& text,
                                        std::vector<std::string>& warnings) {
  FileReader reader(&flags, path, &warnings);
  try {
    const YAML::Node root = YAML::Load(text);
    if (!root.IsNull() && !root.IsMap()) {
      return InvalidArgument("{}: must contain lines of the form \"flag: value\"", path);
    }
    RETURN_IF_ERROR(reader.ReadMap(root, ""));
  } catch (const YAML::Exception& error) {
    return InvalidArgument("{}:{}: not valid YAML: {}", path, error.mark.line + 1, error.msg);
  }
  return reader.settings();
}

}  // namespace kv
