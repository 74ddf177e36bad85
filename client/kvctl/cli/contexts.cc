#include "client/kvctl/cli/contexts.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <sys/stat.h>
#include <unistd.h>
#include <yaml-cpp/yaml.h>

#include <algorithm>
#include <filesystem>
#include <system_error>
#include <vector>

#include "absl/strings/str_replace.h"
#include "base/descriptor.h"
#include "base/file.h"
#include "base/owned_path.h"
#include "base/quoting.h"
#include "base/yaml.h"
#include "client/kvctl/cli/environment.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/exit_codes.h"
#include "client/kvctl/cli/global_flags.h"
#include "client/kvctl/cli/printing.h"
#include "client/kvctl/files/owner_env.h"

namespace kv::kvctl {
namespace {

namespace fs = std::filesystem;

constexpr std::string_view kContextFlags[] = {"endpoints",
                                              "discovery-srv",
                                              "discovery-srv-name",
                                              "cacert",
                                              "cert",
                                              "key",
                                              "user",
                                              "password-file",
                                              "password-command",
                                              "insecure-transport",
                                              "insecure-skip-tls-verify",
                                              "insecure-discovery",
                                              "insecure-credentials",
                                              "dial-timeout",
                                              "command-timeout"};
constexpr std::string_view kFileFlags[] = {"cacert", "cert", "key", "password-file"};

absl::Status CheckSetting(const std::string& name, const std::string& value) {
  if (name == "password" || name == "auth-jwt-token" ||
      (name == "user" && value.find(':') != std::string::npos)) {
    return InvalidArgument(
        "a context cannot store a password or token; use password-file or password-command");
  }
  if (std::ranges::count(kContextFlags, name) == 0) {
    return InvalidArgument("unknown context setting {}; valid settings: {}", name,
                           fmt::join(kContextFlags, ", "));
  }
  return GlobalFlag(name).Check(value, name);
}

// Makes `value` an absolute path, relative to `directory`, if `flag` takes a file name.
std::string Resolved(const std::string& flag, const std::string& value, const fs::path& directory) {
  if (value.empty() || std::ranges::count(kFileFlags, flag) == 0) return value;
  if (value.starts_with("~/")) return EnvironmentVariable("HOME") + value.substr(1);
  return (directory / value).lexically_normal();
}

absl::Status ErrorAtNode(const YamlNode& node, std::string_view text) {
  return InvalidArgument("line {}: {}", node.line, text);
}

absl::StatusOr<std::string> ContextValueOf(const YamlNode& setting) {
  if (setting.IsNull()) return "";
  if (setting.IsScalar()) return setting.text;
  if (setting.key != "endpoints" || !setting.IsList() ||
      !std::ranges::all_of(setting.items, &YamlNode::IsScalar)) {
    return ErrorAtNode(setting, setting.key + " must be a single value");
  }
  std::vector<std::string> endpoints;
  for (const YamlNode& item : setting.items) endpoints.push_back(item.text);
  return fmt::to_string(fmt::join(endpoints, ","));
}

absl::StatusOr<Context> ParseContext(const YamlNode& settings) {
  if (!settings.IsMap() && !settings.IsNull())
    return ErrorAtNode(settings, "a context must be a map");
  Context context;
  for (const YamlNode& setting : settings.items) {
    if (setting.IsNull() && std::ranges::count(kContextFlags, setting.key) > 0) continue;
    ASSIGN_OR_RETURN(context[setting.key], ContextValueOf(setting));
    const absl::Status status = CheckSetting(setting.key, context[setting.key]);
    if (!status.ok()) return ErrorAtNode(setting, Message(status));
  }
  const auto has = [&context](const char* name) {
    return context.contains(name) && !context.at(name).empty();
  };
  for (const char* name : {"endpoints", "discovery-srv"}) {
    const YamlNode* servers = settings.Find(name);
    if (servers == nullptr || !servers->IsNull() || has("endpoints") || has("discovery-srv"))
      continue;
    return ErrorAtNode(*servers,
                       servers->key + " has no value; set it, or remove the line to use localhost");
  }
  for (const auto& [one, other] :
       {std::pair{"endpoints", "discovery-srv"}, {"password-file", "password-command"}}) {
    if (!has(one) || !has(other)) continue;
    return ErrorAtNode(*settings.Find(other),
                       fmt::format("{} cannot be combined with {}", other, one));
  }
  return context;
}

absl::Status ParseContexts(std::string_view text, Contexts& contexts) {
  ASSIGN_OR_RETURN(const YamlNode file, LoadYaml(text));
  if (!file.IsMap() && !file.IsNull()) {
    return ErrorAtNode(file, "expected the keys current-context and contexts");
  }
  for (const YamlNode& entry : file.items) {
    if (entry.key == "current-context") {
      ASSIGN_OR_RETURN(contexts.current, ContextValueOf(entry));
    } else if (entry.key != "contexts") {
      return ErrorAtNode(
          entry, fmt::format("unknown key {}; expected current-context or contexts", entry.key));
    } else if (!entry.IsMap() && !entry.IsNull()) {
      return ErrorAtNode(entry, "contexts must be a map from names to settings");
    } else {
      for (const YamlNode& context : entry.items) {
        ASSIGN_OR_RETURN(contexts.by_name[context.key], ParseContext(context));
      }
    }
  }
  return absl::OkStatus();
}

std::string ValueIn(const Context& context, const std::string& flag) {
  return context.contains(flag) ? context.at(flag) : std::string(GlobalFlag(flag).default_string);
}

bool NamesServers(const Context& settings) {
  return settings.contains("endpoints") || settings.contains("discovery-srv");
}

std::string ServersOf(const Context& settings) {
  return ValueIn(settings, settings.contains("discovery-srv") ? "discovery-srv" : "endpoints");
}

// Whether every server that `settings` names is also listed in `context`, with the same scheme.
bool ListsServersOf(const Context& context, const Context& settings) {
  if (settings.contains("discovery-srv")) {
    return ServersOf(settings) == ValueIn(context, "discovery-srv");
  }
  if (!context.contains("endpoints") && context.contains("discovery-srv")) return false;
  const std::vector<std::string> listed = SplitAtCommas(ValueIn(context, "endpoints"));
  return std::ranges::all_of(
      SplitAtCommas(ServersOf(settings)),
      [&listed](const std::string& given) { return std::ranges::count(listed, given) > 0; });
}

bool NamesOtherServers(const Context& settings, const Context& context) {
  return NamesServers(settings) && !ListsServersOf(context, settings);
}

Context ServersIn(const Arguments& arguments) {
  if (!arguments.discovery_srv.empty()) return {{"discovery-srv", arguments.discovery_srv}};
  if (!arguments.Given(&Globals::endpoints)) return {};
  return {{"endpoints", arguments.TextOf(&Globals::endpoints)}};
}

bool ServersOnCommandLine(const Arguments& arguments) {
  return arguments.OnCommandLine(&Globals::endpoints) ||
         arguments.OnCommandLine(&Globals::discovery_srv);
}

// Returns the connection settings from the environment variables that start with `prefix`, such as
// "KVCTL". File paths are made absolute.
Context ConnectionIn(const Variables& environment, std::string_view prefix) {
  Context settings;
  std::error_code ignored;
  for (const Flag& flag : GlobalFlags()) {
    const std::string name(flag.name);
    const auto found = environment.find(EnvVariableName(prefix, name));
    if (!IsConnectionFlag(name) || found == environment.end() || found->second.empty()) continue;
    settings[name] = Resolved(name, found->second, fs::current_path(ignored));
  }
  return settings;
}

// Returns the context that --context or KVCTL_CONTEXT names, or else the current context. An empty
// `--context=` selects no context.
absl::StatusOr<NamedContext> FindContext(const Arguments& arguments) {
  const bool named = arguments.Given(&Globals::context);
  if (named && arguments.context.empty()) return NamedContext();
  const absl::StatusOr<Contexts> contexts = Contexts::Load();
  const std::string name = named || !contexts.ok() ? arguments.context : contexts->current;
  if (contexts.ok() && name.empty()) return NamedContext();
  absl::Status status = contexts.ok() ? contexts->RequireKnown(name) : contexts.status();
  if (!status.ok()) {
    if (named || !arguments.Given(&Globals::endpoints)) return status;
    // The user gave --endpoints and asked for no context, so the command can run without one.
    Warn(Text(status));
    return NamedContext();
  }
  NamedContext context{name, contexts->by_name.at(name), contexts->foreign};
  for (auto& [flag, value] : context.settings) {
    value = Resolved(flag, value, fs::path(Contexts::Path()).parent_path());
  }
  return context;
}

// Discards the connection settings that came from KVCTL_… environment variables, if those variables
// name a different context or servers that `context` does not list.
void DropVariablesOfOtherCluster(const Variables& environment, const NamedContext& context,
                                 Arguments& arguments) {
  const auto named = environment.find("KVCTL_CONTEXT");
  const bool other_context =
      named != environment.end() && !named->second.empty() && named->second != context.name;
  if (!other_context && !NamesOtherServers(ConnectionIn(environment, "KVCTL"), context.settings)) {
    return;
  }
  for (const Flag& flag : GlobalFlags()) {
    if (!IsConnectionFlag(flag.name) || arguments.OnCommandLine(flag.field)) continue;
    arguments.Set(flag.field, flag.default_string, Source::kDefault);
  }
}

absl::Status ConflictError(const NamedContext& context, std::string_view variables,
                           std::string_view theirs, std::string_view ours) {
  return InvalidArgument(
      "{} specifies {}, but context {} uses {}; add --context={} to use the context, or --context= "
      "to use the environment",
      variables, theirs, context.name, ours, ShellQuoted(context.name));
}

// Fails if the ETCDCTL_… variables and the context differ in servers, TLS files or user.
absl::Status CheckAgreement(const Context& etcdctl, const NamedContext& context,
                            const Arguments& arguments) {
  if (!ServersOnCommandLine(arguments) && !ListsServersOf(context.settings, etcdctl)) {
    std::string source =
        etcdctl.contains("discovery-srv") ? "ETCDCTL_DISCOVERY_SRV" : "ETCDCTL_ENDPOINTS";
    if (!NamesServers(etcdctl)) {
      source = EnvVariableName("ETCDCTL", etcdctl.begin()->first) + " without ETCDCTL_ENDPOINTS";
    }
    return ConflictError(context, source, ServersOf(etcdctl), ServersOf(context.settings));
  }
  for (const std::string flag : {"discovery-srv-name", "cacert", "cert", "key", "user"}) {
    if (arguments.Given(GlobalFlag(flag).field)) continue;
    if (!etcdctl.contains(flag) || !context.settings.contains(flag)) continue;
    const std::string value = flag == "user" ? Split(etcdctl.at(flag), ':')[0] : etcdctl.at(flag);
    if (value == context.settings.at(flag)) continue;
    return ConflictError(context, EnvVariableName("ETCDCTL", flag), value,
                         context.settings.at(flag));
  }
  return absl::OkStatus();
}

// Fills in missing connection flags from the ETCDCTL_… variables in `etcdctl`. The variables are
// ignored if they are for different servers than `arguments` names.
absl::Status AddEtcdctlConnection(const Context& etcdctl, const NamedContext& context,
                                  Arguments& arguments) {
  if (etcdctl.empty()) return absl::OkStatus();
  if (NamesServers(etcdctl) && NamesOtherServers(ServersIn(arguments), etcdctl)) {
    // Warn only if there are other variables besides the one that names the servers.
    if (etcdctl.size() > 1) {
      Warn(fmt::format(
          "ignoring the ETCDCTL_ variables for TLS and authentication because they are for {}",
          ServersOf(etcdctl)));
    }
    return absl::OkStatus();
  }
  for (const auto& [flag, value] : etcdctl) {
    RETURN_IF_ERROR(GlobalFlag(flag).Check(value, EnvVariableName("ETCDCTL", flag)));
  }
  if (!context.name.empty()) RETURN_IF_ERROR(CheckAgreement(etcdctl, context, arguments));
  ApplyContext(etcdctl, arguments);
  return absl::OkStatus();
}

}  // namespace

std::string Contexts::Path() {
  const std::string home = EnvironmentVariable("HOME");
  const std::string base =
      EnvironmentVariable("XDG_CONFIG_HOME", home.empty() ? "" : home + "/.config");
  return base.empty() ? "" : base + "/kvd/config.yaml";
}

absl::StatusOr<Contexts> Contexts::Load() {
  const std::string path = Path();
  Contexts contexts;
  // Treat an inaccessible file as missing, because after sudo, HOME may belong to another user.
  if (std::error_code ignored; !fs::exists(path, ignored)) return contexts;
  // Check and read the file through one descriptor, so that nobody can swap it in between.
  const Descriptor file(open(path.c_str(), O_PATH | O_CLOEXEC));
  struct stat file_status{};
  contexts.foreign = fstat(file.get(), &file_status) != 0 ||
                     (file_status.st_mode & (S_IWGRP | S_IWOTH)) != 0 ||
                     (file_status.st_uid != 0 && file_status.st_uid != geteuid());
  const std::string name = StableName(file, path);
  const absl::StatusOr<std::string> text = ReadWholeFile(name);
  if (!text.ok()) return InvalidArgument(absl::StrReplaceAll(Text(text.status()), {{name, path}}));
  const absl::Status status = ParseContexts(*text, contexts);
  if (!status.ok()) return InvalidArgument("{}: {}", path, Message(status));
  return contexts;
}

absl::Status Contexts::Save() const {
  if (Path().empty()) {
    return InvalidArgument("cannot locate the contexts file; set HOME or XDG_CONFIG_HOME");
  }
  YAML::Node file;
  if (!current.empty()) file["current-context"] = current;
  file["contexts"] = by_name;
  const std::string text = YAML::Dump(file) + "\n";
  if (Contexts again; !ParseContexts(text, again).ok() || again.by_name != by_name) {
    return InvalidArgument("cannot save the contexts, because a name or value is not plain text");
  }
  std::error_code error;
  // If the file is a symlink, write to its target instead of replacing the link.
  const std::string target = fs::weakly_canonical(Path(), error);
  // When running as root, follow another user's symlink only if it points to that user's own files.
  // Otherwise the user could trick root into overwriting any file.
  const uid_t user = OwnedPath(Path(), OwnedPath::Use::kOpen).user();
  const bool target_has_other_owner = user != 0 && user != OwnedPath(target).user();
  const std::string& path = error || target_has_other_owner ? Path() : target;
  return AsGeneralError(WriteAsOwner(path, text, /*create_parents=*/true));
}

absl::Status Contexts::RequireKnown(const std::string& name) const {
  if (by_name.contains(name)) return absl::OkStatus();
  std::vector<std::string> names;
  for (const auto& [known, context] : by_name) names.push_back(known);
  return InvalidArgument("context \"{}\" not found; {}", name,
                         names.empty()
                             ? "create it with `kvctl context set`"
                             : fmt::format("available contexts: {}", fmt::join(names, ", ")));
}

absl::StatusOr<Context> ContextFrom(const Arguments& arguments) {
  Context context;
  std::error_code ignored;
  for (const Flag& flag : GlobalFlags()) {
    const std::string name(flag.name);
    if (!arguments.OnCommandLine(flag.field) || name == "write-out" || name == "yes") continue;
    RETURN_IF_ERROR(CheckSetting(name, arguments.TextOf(flag.field)));
    context[name] = Resolved(name, arguments.TextOf(flag.field), fs::current_path(ignored));
  }
  return context;
}

bool IsConnectionFlag(std::string_view name) {
  return name == "password" || name == "auth-jwt-token" || name == "token-file" ||
         (std::ranges::count(kContextFlags, name) > 0 && !name.ends_with("-timeout"));
}

absl::StatusOr<NamedContext> ChooseCluster(const Variables& environment, Arguments& arguments) {
  if (Quirks().no_contexts) {
    if (arguments.context.empty()) return NamedContext();
    return InvalidArgument("etcdctl does not support contexts; use kvctl or --endpoints");
  }
  ASSIGN_OR_RETURN(NamedContext context, FindContext(arguments));
  // --context on the command line takes precedence over environment variables.
  if (!context.name.empty() && arguments.OnCommandLine(&Globals::context)) {
    DropVariablesOfOtherCluster(environment, context, arguments);
    return context;
  }
  const Context servers = ServersIn(arguments);
  if (!context.name.empty() && NamesOtherServers(servers, context.settings)) {
    // If the context and the servers both come from KVCTL_… variables, neither takes precedence.
    if (arguments.Given(&Globals::context) && !ServersOnCommandLine(arguments)) {
      return ConflictError(context, EnvVariableName("KVCTL", servers.begin()->first),
                           ServersOf(servers), ServersOf(context.settings));
    }
    // The user has named other servers, so the context does not apply.
    context = {};
  }
  // Fall back to etcdctl's variables if kvctl's own variables name no servers.
  if (!NamesServers(ConnectionIn(environment, "KVCTL"))) {
    RETURN_IF_ERROR(AddEtcdctlConnection(ConnectionIn(environment, "ETCDCTL"), context, arguments));
  }
  return context;
}

void ApplyContext(const Context& context, Arguments& arguments) {
  const Arguments given = arguments;
  const bool other_user =
      given.Given(&Globals::user) && context.contains("user") && given.user != context.at("user");
  const bool has_password = given.user.find(':') != std::string::npos || !given.password.empty() ||
                            given.Given(&Globals::password_file) ||
                            given.Given(&Globals::password_command);
  for (const auto& [setting, value] : context) {
    const Flag& flag = GlobalFlag(setting);
    if (given.Overrides(flag.field, Source::kEnvironment)) continue;
    // Skip the context's password settings if they are for another user, or a password was given.
    if ((other_user || has_password) && setting.starts_with("password")) continue;
    // If a password was given, also drop the one in ETCDCTL_USER's "name:password".
    const size_t end = has_password && setting == "user" ? value.find(':') : value.npos;
    arguments.Set(flag.field, value.substr(0, end), Source::kEnvironment);
  }
}

}  // namespace kv::kvctl
