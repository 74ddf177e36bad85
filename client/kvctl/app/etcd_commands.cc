// The commands that kvctl offers when it is invoked as etcdctl or etcdutl.
#include <unistd.h>

#include "base/version.h"
#include "client/kvctl/app/root.h"
#include "client/kvctl/backup/commands.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/exit_codes.h"
#include "client/kvctl/cli/printing.h"

namespace kv::kvctl {
namespace {

struct DirectoryArguments : Arguments {
  std::string data_dir = Bind(&data_dir, "data-dir", "data directory of a stopped member");
};

struct MigrateArguments : DirectoryArguments {
  std::string to = Bind(&to, "target-version", "target etcd version");
  bool force = Bind(&force, "force", "ignored");
};

// Accepts `defrag --data-dir` and `migrate` without doing anything. kvd needs neither, but startup
// scripts written for etcd often call them.
Outcome LeaveDirectoryAlone(const DirectoryArguments& arguments) {
  if (arguments.data_dir.empty() || access((arguments.data_dir + "/member").c_str(), F_OK) != 0) {
    return Fail(
        kError,
        fmt::format("cannot find a member in --data-dir=\"{}\"; check the path and its permissions",
                    arguments.data_dir));
  }
  Warn(fmt::format("nothing was changed, because kvd does not need \"{}\"", arguments.path));
  return kOk;
}

Outcome Migrate(const MigrateArguments& arguments) {
  if (arguments.to != api::kApiMinorVersion) {
    return Fail(kError, fmt::format("kvd supports only --target-version={}; to switch to etcd, "
                                    "restore a snapshot with etcd's own etcdutl",
                                    api::kApiMinorVersion));
  }
  return LeaveDirectoryAlone(arguments);
}

// Removes all subcommands except `names`, because the others would make abbreviations ambiguous.
void KeepCommands(Command& parent, std::string_view names) {
  std::erase_if(parent.children, [kept = Split(names, ' ')](const Command& child) {
    return std::ranges::count(kept, child.name) == 0;
  });
}

Command& ChildNamed(Command& parent, std::string_view name) {
  return *std::ranges::find(parent.children, name, &Command::name);
}

}  // namespace

Command EtcdRoot(Command root) {
  root.summary = "This is kvctl, the kvd client, running in etcd compatibility mode.";
  root.text = "";
  ChildNamed(root, "version").summary = "Print the etcd API version that kvd implements";
  ChildNamed(ChildNamed(root, "snapshot"), "status").offline = true;
  Command& defrag = ChildNamed(root, "defrag");
  defrag.flags = DirectoryArguments().flags;
  defrag.offline = ProgramName() == "etcdutl";
  // With --data-dir, or as etcdutl, `defrag` is a no-op. Otherwise it runs kvctl's usual command.
  defrag.run.call = [online = defrag.run.call](const Arguments& arguments) {
    const auto given = arguments.As<DirectoryArguments>();
    return given.command->offline || !given.data_dir.empty() ? LeaveDirectoryAlone(given)
                                                             : online(given);
  };
  if (ProgramName() == "etcdctl") {
    KeepCommands(
        root,
        "alarm auth check compaction completion defrag del downgrade elect endpoint get help lease "
        "lock make-mirror member move-leader options put role snapshot txn user version watch");
    return root;
  }
  KeepCommands(root, "completion defrag help snapshot version");
  KeepCommands(ChildNamed(root, "snapshot"), "restore status");
  root.children.push_back(FileHashCommand());
  root.children.push_back(
      {.name = "migrate",
       .summary = "No-op, for compatibility: kvd upgrades its files automatically",
       .run = Migrate,
       .offline = true});
  for (Command& command : root.children) {
    command.group = "Commands";
    command.flags.emplace_back("timeout", cli::Type::kDuration, "ignored");
  }
  return root;
}

}  // namespace kv::kvctl
