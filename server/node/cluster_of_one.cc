#include "server/node/cluster_of_one.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/quoting.h"
#include "base/status.h"
#include "server/cluster/fork.h"
#include "server/node/refusal.h"
#include "server/replica/forward.h"
#include "server/replica/recovery.h"

namespace kv {
namespace {

// Whether a client ever wrote data. Also checks unapplied entries, which may be acknowledged.
bool WasWrittenTo(const MemberData& data) {
  const std::shared_ptr<const Users> users = data.machine->users();
  return data.machine->applied_state().revision > AppliedState().revision ||
         data.machine->lease_count() > 0 || !users->users.empty() || !users->roles.empty() ||
         std::ranges::any_of(data.stored.entries, [&data](const EntryPtr& entry) {
           return entry->index > data.stored.applied && cluster::MayWriteData(*entry);
         });
}

// Returns the operator's instructions, with each command on its own indented line. They move the
// files, not the data directory, which may be a mount point or impossible for kvd to create again.
std::string HowToKeepOrDiscard(const NodeConfig& config, uint64_t cluster_id,
                               const std::vector<std::string>& client_urls) {
  const std::string aside = fmt::format("{}-{:x}", config.data_dir, cluster_id);
  const std::string move = fmt::format("mkdir -m 700 {1} && mv {0}/* {1}",
                                       ShellQuoted(config.data_dir), ShellQuoted(aside));
  return fmt::format(
      "{dir} holds a cluster of one that has data, but {flag} names other members. kvd has not "
      "changed the data, and serves it again if you return to the earlier settings. The commands "
      "below may need a shell of root.\n"
      "To keep the data in the new cluster, follow these steps on one machine only. If that "
      "cluster already runs, copy the keys with \"kvctl export\" and \"kvctl import\" instead.\n"
      "1. Start kvd with the earlier settings. Stop all clients that write. Save a backup; add the "
      "flags for TLS and users if kvctl needs them.\n"
      "    kvctl --endpoints={endpoints} snapshot save {backup}\n"
      "2. Stop kvd. Move its files aside, and restore the backup.\n"
      "    {move}\n"
      "    kvctl snapshot restore {backup} --data-dir={quoted_dir} --bump-revision=0\n"
      "3. Start kvd with the new settings. The cluster begins with the data once all members run.\n"
      "To discard the data, move the files aside, and start kvd again.\n"
      "    {move}",
      fmt::arg("dir", config.data_dir), fmt::arg("quoted_dir", ShellQuoted(config.data_dir)),
      fmt::arg("flag", config.discovery ? "--join" : "--initial-cluster"),
      fmt::arg("endpoints", ShellQuotedList(client_urls)),
      fmt::arg("backup", ShellQuoted(aside + ".db")), fmt::arg("move", move));
}

}  // namespace

bool IsFoundedAloneButListsOthers(const NodeConfig& config, const cluster::Identity& identity) {
  const bool founded_alone = identity.state == cluster::State::kMember && identity.record &&
                             identity.record->founders.size() == 1;
  const bool forced = identity.supersedes != 0 || config.force_new_cluster == identity.cluster_id;
  if (!founded_alone || forced) return false;
  const cluster::Founder& founder = identity.record->founders.front();
  const bool renamed = founder.name != config.name;
  if (config.discovery) {
    // If there is no data yet and the name is unchanged, assume that --join founded this cluster.
    return !config.discovery->counts_slots() && (identity.initialized || renamed);
  }
  if (config.initial_cluster.size() < 2) return false;
  const auto listed =
      std::ranges::find(config.initial_cluster, founder.name, &cluster::ListedMember::name);
  if (listed == config.initial_cluster.end()) return true;
  if (renamed) return false;  // DataDirectory refuses the disk of another listed member.
  // Return false after a restore on a correctly listed member: the others may be added later.
  return founder.backup.empty() || listed->peer_urls != founder.peer_urls;
}

absl::StatusOr<bool> ShouldGiveUpClusterOfOne(const NodeConfig& config,
                                              const cluster::Identity& identity,
                                              const MemberData* data) {
  std::optional<MemberRecord> self;
  if (data != nullptr) {
    const raft::Members members = NewestMembers(data->stored);
    self = RecordOf(members, identity.member_id);
    if (!self || self->managed || members.All().size() > 1 || !members.removed.empty())
      return false;
  }
  if (!config.initial_cluster_error.ok())
    return FinalRefusal(std::string(Message(config.initial_cluster_error)));
  if (data == nullptr) return true;
  if (!HoldsBackup(identity.record->founders) && !WasWrittenTo(*data)) return true;
  return FinalRefusal(HowToKeepOrDiscard(config, identity.cluster_id, self->client_urls));
}

}  // namespace kv
