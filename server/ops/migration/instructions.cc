#include "server/ops/migration/instructions.h"

#include <fmt/format.h>

#include <vector>

#include "base/quoting.h"
#include "base/status.h"

namespace kv {
namespace {

void AddToList(std::vector<std::string>& list, const std::string& name,
               const std::vector<std::string>& urls) {
  for (const std::string& url : urls) list.push_back(fmt::format("{}={}", name, url));
}

// Returns the remaining steps for a cluster that uses --initial-cluster. Only this member restores
// its data and the others join it, because the files of etcd members differ from each other.
std::string StepsWithList(const StartOptions& config, const std::string& new_dir) {
  std::vector<std::string> list;
  AddToList(list, config.member.name, config.member.peer_urls);
  std::string text = fmt::format(
      "3. Start kvd here with these flags appended. It runs as a single-member cluster.\n"
      "    --data-dir={} --initial-cluster={}\n"
      "4. Add the other members one at a time, each with an empty data directory. Pass kvctl the "
      "same TLS and authentication flags that you used with etcdctl.",
      new_dir, ShellQuotedList(list));
  for (const cluster::ListedMember& other : config.member.initial_cluster) {
    if (other.name == config.member.name) continue;
    AddToList(list, other.name, other.peer_urls);
    text += fmt::format(
        "\n"
        "    kvctl --endpoints={} member add {} --peer-urls={}\n"
        "  Then start kvd on {} with its empty --data-dir and these flags appended:\n"
        "    --initial-cluster={} --initial-cluster-state=existing",
        ShellQuotedList(config.member.client_urls), ShellQuoted(other.name),
        ShellQuotedList(other.peer_urls), other.name, ShellQuotedList(list));
  }
  if (config.member.initial_cluster.size() > 1) return text;
  return text + " \"kvctl member add NAME --peer-urls=URL\" prints the settings for each one.";
}

}  // namespace

std::string EtcdMigrationInstructions(const StartOptions& config, const absl::Status& reason) {
  const std::string& old_dir = config.storage.configured_dir();
  const std::string refusal = fmt::format(
      "{} is an etcd data directory. kvd cannot convert it and has left it unchanged: {}.", old_dir,
      Message(reason));
  // Restoring this database could lose writes, so ask for a clean shutdown of etcd instead. The
  // steps include a put, because etcd 3.4 saves its applied index only together with a write.
  if (absl::IsDataLoss(reason)) {
    return refusal +
           " Restart etcd on this directory and stop its clients. Then write any key, stop etcd "
           "with SIGTERM, and start kvd with the same flags. If etcd does not start, restore a "
           "backup.";
  }
  if (!absl::IsFailedPrecondition(reason)) return std::string(Message(reason));
  const std::string new_dir = ShellQuoted(old_dir + ".kvd");
  const std::string restore = fmt::format(
      "{} The following steps migrate the data to kvd, preserving all revisions. Follow them on "
      "one member only, or you will end up with several clusters. If you have already done so on "
      "another member, start this one with an empty --data-dir. If you use --config-file, put the "
      "flags below in that file.\n"
      "1. Stop all writers. Check that this member is up to date: \"etcdctl endpoint status "
      "--cluster\" must show the same Raft index for every member. Then stop all etcd members.\n"
      "2. Restore this member's data. If etcd's directory is a volume, choose a new --data-dir on "
      "a volume too.\n"
      "    kvctl snapshot restore {} --data-dir={} --bump-revision=0\n",
      refusal, ShellQuoted(old_dir), new_dir);
  if (!config.member.discovery) return restore + StepsWithList(config, new_dir);
  return restore + fmt::format(
                       "3. Start kvd here with this flag appended.\n"
                       "    --data-dir={}\n"
                       "4. Start the other members with empty data directories.",
                       new_dir);
}

}  // namespace kv
