#include "server/config_sources.h"

#include <fmt/format.h>
#include <yaml-cpp/yaml.h>

#include <algorithm>
#include <array>
#include <cctype>
#include <string_view>
#include <utility>

#include "server/config_flags.h"
#include "server/config_values.h"
#include "storage/status.h"

namespace kv {
namespace {

constexpr std::string_view kConfigFile = "config-file";
constexpr std::string_view kRuntimeConfigFile = "runtime-config-file";
constexpr std::string_view kVariablePrefix = "KVD_";
constexpr std::string_view kEtcdPrefix = "ETCD_";

size_t EditDistance(std::string_view left, std::string_view right) {
  std::vector<size_t> row(right.size() + 1);
  for (size_t i = 0; i < row.size(); ++i) row[i] = i;
  for (size_t i = 0; i < left.size(); ++i) {
    size_t diagonal = row[0];
    row[0] = i + 1;
    for (size_t j = 0; j < right.size(); ++j) {
      const size_t replaced = diagonal + (left[i] == right[j] ? 0 : 1);
      diagonal = row[j + 1];
      row[j + 1] = std::min({row[j] + 1, row[j + 1] + 1, replaced});
    }
  }
  return row.back();
}

// The flag with the most similar name, or nothing if none is similar.
std::string_view NearestFlag(std::string_view name) {
  if (name.starts_with("experimental-"))
    name.remove_prefix(std::string_view("experimental-").size());
  std::string_view nearest;
  size_t least = std::max<size_t>(2, name.size() / 3) + 1;
  for (const Flag& flag : Flags()) {
    const size_t distance = EditDistance(name, flag.name);
    if (distance < least) {
      least = distance;
      nearest = flag.name;
    }
  }
  return nearest;
}

// "did you mean …? ", or nothing if no flag has a similar name.
std::string Suggest(std::string_view name, std::string_view prefix) {
  const std::string_view nearest = NearestFlag(name);
  return nearest.empty() ? "" : fmt::format("did you mean {}{}? ", prefix, nearest);
}

// Kubernetes sets variables such as KVD_SERVICE_HOST and KVD_PORT_2379_TCP in every pod if there is
// a Service "kvd". The others belong to tests and examples of this project.
bool IsForOthers(std::string_view variable) {
  static constexpr std::array kOthers = std::to_array<std::string_view>(
      {"KVD_BIN", "KVD_CRASH_STRIDE", "KVD_E2E_DIR", "KVD_E2E_INSIDE", "KVD_ENDPOINT",
       "KVD_ENDPOINTS", "KVD_ETCD", "KVD_ETCDCTL", "KVD_HELM", "KVD_KUBECONFORM", "KVD_MARKS",
       "KVD_MUTANT", "KVD_REWRITE", "KVD_SCRIPT", "KVD_SIM_SEEDS", "KVD_STEPS",
       "KVD_WATCH_ENDPOINT", "KVD_WATCH_SCRIPT"});
  return variable.find("_PORT") != std::string_view::npos || variable.ends_with("_SERVICE_HOST") ||
         variable.ends_with("_SEED") || std::ranges::find(kOthers, variable) != kOthers.end();
}

std::string UnknownVariable(std::string_view variable) {
  std::string name(variable.substr(kVariablePrefix.size()));
  for (char& c : name) c = c == '_' ? '-' : static_cast<char>(std::tolower(c));
  const std::string_view nearest = NearestFlag(name);
  return fmt::format(
      "{} is ignored, because kvd has no such setting; {}", variable,
      nearest.empty() ? "see kvd --help" : fmt::format("did you mean {}?", VariableOf(nearest)));
}

// Returns "name" for --name, -name and --name=value, and nothing for an argument without a dash.
std::string_view FlagName(std::string_view argument) {
  if (!argument.starts_with('-')) return {};
  argument.remove_prefix(argument.starts_with("--") ? 2 : 1);
  return argument.substr(0, argument.find('='));
}

bool IsFlag(std::string_view name) {
  return name == kConfigFile || name == kRuntimeConfigFile || FindFlag(name) != nullptr;
}

absl::Status UnknownArgument(const std::string& argument) {
  if (!argument.starts_with('-')) {
    return MakeStatus(absl::StatusCode::kInvalidArgument,
                      "unexpected argument \"{}\": kvd only takes flags; see kvd --help", argument);
  }
  std::string_view name = argument;
  name.remove_prefix(std::min(name.find_first_not_of('-'), name.size()));
  name = name.substr(0, name.find('='));
  return MakeStatus(absl::StatusCode::kInvalidArgument, "unknown flag {}: {}see kvd --help",
                    argument.substr(0, argument.find('=')), Suggest(name, "--"));
}

// A file of etcd has the TLS settings of each port in a map. Returns the flag for one of its keys.
std::string TlsFlagOf(const std::string& key, bool peer) {
  if (key.starts_with("allowed-")) return (peer ? "peer-cert-" : "client-cert-") + key;
  return peer ? "peer-" + key : key;
}

absl::Status ReadFileNode(const std::string& path, const std::string& name, const YAML::Node& key,
                          const YAML::Node& value, Settings& settings) {
  const auto where = [&path](const YAML::Node& node) {
    return fmt::format("{}:{}", path, node.Mark().line + 1);
  };
  const bool peer = name == "peer-transport-security";
  if (peer || name == "client-transport-security") {
    if (!value.IsMap() && !value.IsNull()) {
      return MakeStatus(absl::StatusCode::kInvalidArgument, "{}: the key \"{}\" must be a map",
                        where(key), name);
    }
    for (const auto& entry : value) {
      const std::string flag = TlsFlagOf(entry.first.Scalar(), peer);
      if (FindFlag(flag) == nullptr) {
        return MakeStatus(absl::StatusCode::kInvalidArgument, "{}: unknown key \"{}\" in \"{}\"",
                          where(entry.first), entry.first.Scalar(), name);
      }
      RETURN_IF_ERROR(ReadFileNode(path, flag, entry.first, entry.second, settings));
    }
    return absl::OkStatus();
  }
  const Flag* flag = FindFlag(name);
  if (flag == nullptr) {
    return MakeStatus(
        absl::StatusCode::kInvalidArgument,
        "{}: unknown key \"{}\": {}keys are flags without the leading --, see kvd --help",
        where(key), name, Suggest(name, ""));
  }
  if (settings.contains(name)) {
    return MakeStatus(absl::StatusCode::kInvalidArgument,
                      "{}: the key \"{}\" is there twice; remove one", where(key), name);
  }
  std::string text;
  if (value.IsNull()) {
    // As an empty text.
  } else if (value.IsScalar()) {
    text = value.Scalar();
  } else if (value.IsSequence() && flag->kind == FlagKind::kList) {
    for (const YAML::Node& item : value) {
      if (!item.IsScalar()) {
        return MakeStatus(absl::StatusCode::kInvalidArgument,
                          "{}: the key \"{}\" must be a list of plain values", where(item), name);
      }
      text += (text.empty() ? "" : ",") + item.Scalar();
    }
  } else {
    return MakeStatus(absl::StatusCode::kInvalidArgument, "{}: the key \"{}\" must be {}, not {}",
                      where(key), name,
                      flag->kind == FlagKind::kList     ? "one value or a list of them"
                      : flag->kind == FlagKind::kSwitch ? "true or false"
                                                        : "one value",
                      value.IsMap() ? "a map" : "a list");
  }
  if (text.empty()) return absl::OkStatus();
  settings[name] = {.value = std::move(text), .origin = fmt::format("{}: {}", where(key), name)};
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<Arguments> ReadArguments(const std::vector<std::string>& arguments) {
  Arguments result;
  for (const std::string& argument : arguments) {
    result.help |= argument == "-h" || FlagName(argument) == "help";
    result.version |= FlagName(argument) == "version";
  }
  if (result.help || result.version) return result;
  for (auto at = arguments.begin(); at != arguments.end(); ++at) {
    const std::string_view name = FlagName(*at);
    if (!IsFlag(name)) return UnknownArgument(*at);
    const size_t equals = at->find('=');
    Given given{.value = "true", .origin = at->substr(0, equals)};
    const Flag* flag = FindFlag(name);
    if (equals != std::string::npos) {
      given.value = at->substr(equals + 1);
    } else if (flag == nullptr || flag->kind != FlagKind::kSwitch) {
      if (at + 1 == arguments.end() || IsFlag(FlagName(*(at + 1)))) {
        return MakeStatus(absl::StatusCode::kInvalidArgument,
                          "flag {} needs a value; write {}=VALUE, or see kvd --help", given.origin,
                          given.origin);
      }
      given.value = *++at;
    }
    if (name == kConfigFile) {
      result.files.config = std::move(given);
    } else if (name == kRuntimeConfigFile) {
      result.files.runtime = std::move(given);
    } else {
      result.settings[std::string(name)] = std::move(given);
    }
  }
  return result;
}

EnvironmentSettings ReadEnvironment(
    const std::map<std::string, std::string, std::less<>>& environment) {
  EnvironmentSettings result;
  std::map<std::string, std::string_view, std::less<>> variables = {
      {VariableOf(kConfigFile), kConfigFile}, {VariableOf(kRuntimeConfigFile), kRuntimeConfigFile}};
  for (const Flag& flag : Flags()) variables[VariableOf(flag.name)] = flag.name;
  for (const auto& [variable, value] : environment) {
    if (value.empty()) continue;
    if (variable.starts_with(kEtcdPrefix)) {
      const auto at =
          variables.find(fmt::format("{}{}", kVariablePrefix, variable.substr(kEtcdPrefix.size())));
      if (at == variables.end()) continue;
      const Flag* flag = FindFlag(at->second);
      if (flag != nullptr && flag->stance == FlagStance::kIgnored) continue;
      result.warnings.push_back(
          fmt::format("{} is ignored, because kvd reads {}", variable, at->first));
      continue;
    }
    if (!variable.starts_with(kVariablePrefix)) continue;
    const auto at = variables.find(variable);
    if (at == variables.end()) {
      if (!IsForOthers(variable)) result.warnings.push_back(UnknownVariable(variable));
    } else if (at->second == kConfigFile) {
      result.files.config = Given{.value = value, .origin = variable};
    } else if (at->second == kRuntimeConfigFile) {
      result.files.runtime = Given{.value = value, .origin = variable};
    } else {
      result.settings[std::string(at->second)] = {.value = value, .origin = variable};
    }
  }
  return result;
}

absl::StatusOr<Settings> ReadConfigFile(const std::string& path, const std::string& text) {
  Settings settings;
  try {
    const YAML::Node root = YAML::Load(text);
    if (root.IsNull()) return settings;
    if (!root.IsMap()) {
      return MakeStatus(absl::StatusCode::kInvalidArgument,
                        "{}: must contain lines of the form \"flag: value\"", path);
    }
    for (const auto& entry : root) {
      RETURN_IF_ERROR(
          ReadFileNode(path, entry.first.Scalar(), entry.first, entry.second, settings));
    }
  } catch (const YAML::Exception& error) {
    return MakeStatus(absl::StatusCode::kInvalidArgument, "{}:{}: not valid YAML: {}", path,
                      error.mark.line + 1, error.msg);
  }
  return settings;
}

}  // namespace kv
