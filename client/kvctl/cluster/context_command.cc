// The commands `kvctl context set|use|unset|list|show|delete`, which manage saved connection
// profiles.
#include <fmt/format.h>

#include <string>
#include <utility>
#include <vector>

#include "base/quoting.h"
#include "client/kvctl/cli/contexts.h"
#include "client/kvctl/cli/environment.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

absl::StatusOr<std::string> ContextNameFrom(const Arguments& arguments) {
  if (arguments.rest.size() == 1 && !arguments.rest[0].empty()) return arguments.rest[0];
  return InvalidArgument("{} requires one argument: the context name", arguments.path);
}

Outcome SaveAndReport(const Arguments& arguments, const Contexts& contexts, std::string_view text) {
  RETURN_IF_ERROR(contexts.Save());
  PrintResult(arguments, text, {{"file", Contexts::Path()}, {"current_context", contexts.current}});
  return kOk;
}

Outcome SetContext(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const std::string name, ContextNameFrom(arguments));
  ASSIGN_OR_RETURN(const Context settings, ContextFrom(arguments));
  if (settings.empty()) {
    return InvalidArgument("context set requires at least one flag to save, such as --endpoints");
  }
  ASSIGN_OR_RETURN(Contexts contexts, Contexts::Load());
  Context& context = contexts.by_name[name];
  // The flags of each pair are alternatives, so setting one removes the other from the context.
  for (const auto& [one, other] :
       {std::pair{"endpoints", "discovery-srv"}, {"password-file", "password-command"}}) {
    if (settings.contains(one) && !settings.at(one).empty()) context.erase(other);
    if (settings.contains(other) && !settings.at(other).empty()) context.erase(one);
  }
  for (const auto& [flag, value] : settings) context[flag] = value;
  std::erase_if(context, [](const auto& setting) { return setting.second.empty(); });
  if (context.contains("endpoints")) {
    client::Options options;
    options.endpoints = SplitAtCommas(context["endpoints"]);
    RETURN_IF_ERROR(client::RpcClient::Check(options));
  }
  std::string text = fmt::format("Saved context {} in {}.\n", name, Contexts::Path());
  if (contexts.current != name) {
    text += fmt::format("To use it: kvctl context use {}\n", ShellQuoted(name));
  }
  return SaveAndReport(arguments, contexts, text);
}

Outcome UseContext(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const std::string name, ContextNameFrom(arguments));
  ASSIGN_OR_RETURN(Contexts contexts, Contexts::Load());
  RETURN_IF_ERROR(contexts.RequireKnown(name));
  contexts.current = name;
  for (const char* variable : {"KVCTL_CONTEXT", "KVCTL_ENDPOINTS", "KVCTL_DISCOVERY_SRV"}) {
    if (EnvironmentVariable(variable).empty()) continue;
    Warn(fmt::format("{0} overrides the current context in this shell; run `unset {0}`", variable));
  }
  return SaveAndReport(arguments, contexts, fmt::format("The current context is {}.\n", name));
}

Outcome UnsetContext(const Arguments& arguments) {
  ASSIGN_OR_RETURN(Contexts contexts, Contexts::Load());
  contexts.current.clear();
  return SaveAndReport(arguments, contexts, "There is no current context.\n");
}

Outcome DeleteContext(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const std::string name, ContextNameFrom(arguments));
  ASSIGN_OR_RETURN(Contexts contexts, Contexts::Load());
  RETURN_IF_ERROR(contexts.RequireKnown(name));
  contexts.by_name.erase(name);
  if (contexts.current == name) contexts.current.clear();
  return SaveAndReport(arguments, contexts, fmt::format("Deleted context {}.\n", name));
}

JsonFields ContextFields(const Contexts& contexts, const std::string& name) {
  JsonFields fields = {{"name", name}, {"current", name == contexts.current}};
  for (const auto& [flag, value] : contexts.by_name.at(name)) fields.emplace_back(flag, value);
  return fields;
}

Outcome ListContexts(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Contexts contexts, Contexts::Load());
  std::vector<Row> rows;
  std::string json;
  for (auto [name, context] : contexts.by_name) {
    rows.push_back(
        {name == contexts.current ? "*" : "", name, context["user"],
         context.contains("discovery-srv") ? context["discovery-srv"] : context["endpoints"]});
    json += JsonLine(ContextFields(contexts, name));
  }
  Print(WantsJson(arguments) ? json
                             : Columns({"current", "name", "user", "endpoints"}, rows, /*left=*/3));
  return kOk;
}

Outcome ShowContext(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Contexts contexts, Contexts::Load());
  const std::string name = arguments.rest.empty()
                               ? EnvironmentVariable("KVCTL_CONTEXT", contexts.current)
                               : arguments.rest[0];
  if (name.empty()) return Fail(kError, "there is no current context; see `kvctl context list`");
  RETURN_IF_ERROR(contexts.RequireKnown(name));
  std::string text = fmt::format("name: {}\n", name);
  for (const auto& [flag, value] : contexts.by_name.at(name)) {
    text += fmt::format("{}: {}\n", flag, value);
  }
  PrintResult(arguments, text, ContextFields(contexts, name));
  return kOk;
}

}  // namespace

Command ContextCommand() {
  Command context{
      .name = "context",
      .summary = "Manage saved connection settings (endpoints, TLS and user)",
      .text =
          "Contexts are stored in ~/.config/kvd/config.yaml. Commands use the current\n"
          "context unless you select another with --context. Flags override environment\n"
          "variables, which override the context.\n\n"
          "A context applies only to the endpoints that it lists. To use it with other\n"
          "endpoints, pass both --context and --endpoints on the command line. With\n"
          "--context, kvctl ignores environment variables that point to a different\n"
          "cluster.\n\n"
          "Examples:\n"
          "  kvctl context set local --endpoints 127.0.0.1:2379\n"
          "  kvctl context use local\n"
          "  kvctl --context local status",
      .children =
          {{.name = "delete",
            .summary = "Delete a context",
            .arguments = "<context>",
            .run = DeleteContext},
           {.name = "list", .summary = "List the contexts", .run = ListContexts},
           {.name = "set",
            .summary = "Create or update a context",
            .arguments = "<context>",
            .text =
                "Saves the endpoint, TLS, user and timeout flags (see `kvctl options`). To clear\n"
                "a setting such as --cacert or --user, pass an empty value. Passwords are never\n"
                "saved, so use --password-file or --password-command instead.\n\n"
                "Examples:\n"
                "  kvctl context set prod --endpoints https://db1:2379 --cacert ca.crt\n"
                "  kvctl context set prod --user root --password-command 'pass show kvd'",
            .run = SetContext},
           {.name = "show",
            .summary = "Show a context's settings (default: the current context)",
            .arguments = "[context]",
            .run = WithUsageCheck(ShowContext)},
           {.name = "unset",
            .summary = "Unset the current context",
            .run = WithUsageCheck(UnsetContext)},
           {.name = "use",
            .summary = "Switch to a context",
            .arguments = "<context>",
            .run = UseContext}},
      .suggested_for = {"config"}};
  for (Command& child : context.children) child.offline = true;
  return context;
}

}  // namespace kv::kvctl
