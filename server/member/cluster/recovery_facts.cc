#include "server/member/cluster/recovery_facts.h"

#include "base/status.h"
#include "server/replica/forward.h"

namespace kv::cluster {
namespace {

void AddAncestors(const Ancestors& ancestors, recovery::Ancestors& out) {
  for (const Ancestor& ancestor : ancestors.clusters()) {
    kvd::v1::Ancestor& added = *out.Add();
    added.set_cluster_id(ancestor.cluster_id());
    added.set_kept_index(ancestor.kept().index());
    added.set_kept_term(ancestor.kept().term());
  }
}

// Sets the fields that only a process with a log has.
void AddLogSummary(const NodeStatus& status, recovery::Disk& out) {
  const LogSummary& holds = status.holds();
  kvd::v1::Log& log = *out.mutable_log();
  log.set_term(holds.term());
  log.set_last_index(holds.last().index());
  log.set_last_term(holds.last().term());
  log.set_commit_index(holds.commit());
  log.set_revision(holds.revision());
  log.set_time_ms(holds.time_ms());

  kvd::v1::RecoveryDetails& details = *out.mutable_recovery();
  details.set_log_empty(LastOf(status) == kBootstrapPosition);
  details.set_log_corrupt(holds.log_corrupt());
  details.set_state_corrupt(holds.state_corrupt());
  details.set_only_bad_values(holds.only_bad_values());
  details.set_stale(holds.stale());
  details.set_given_up(IsGivenUp(status));
  const raft::Members members = MembersOf(status);
  for (const MemberId id : members.voters) details.add_voter_ids(id);
  for (const MemberId id : members.outgoing) details.add_outgoing_voter_ids(id);
  for (const MemberId id : members.All()) {
    if (const auto record = RecordOf(members, id))
      (*details.mutable_member_names())[id] = record->name;
  }
}

}  // namespace

kvd::v1::State ToApi(State state) {
  switch (state) {
    case State::kBlank:
      return kvd::v1::STATE_BLANK;
    case State::kPromised:
      return kvd::v1::STATE_PROMISED;
    case State::kMember:
      return kvd::v1::STATE_MEMBER;
    case State::kRemoved:
      return kvd::v1::STATE_REMOVED;
    case State::kHalted:
      return kvd::v1::STATE_HALTED;
    case State::kStale:
      return kvd::v1::STATE_STALE;
  }
  return kvd::v1::STATE_UNSPECIFIED;
}

recovery::Disk ToApi(const NodeStatus& status) {
  recovery::Disk out;
  out.set_name(status.name());
  out.set_state(ToApi(StateOf(status)));
  out.set_cluster_id(status.cluster_id());
  out.set_member_id(status.member_id());
  out.set_leader_id(status.leader_id());
  out.set_node_uuid(status.node_uuid());
  out.set_version(status.version());
  *out.mutable_peer_urls() = status.peer_urls();
  *out.mutable_client_urls() = status.client_urls();
  kvd::v1::RecoveryDetails& details = *out.mutable_recovery();
  details.set_unreadable(status.unreadable());
  details.set_has_restored_backup(!status.backup().empty());
  details.set_superseded_by(status.superseded_by());
  AddAncestors(status.ancestors(), *details.mutable_ancestors());
  details.set_stuck(status.stuck());
  details.set_next_force_number(status.next_force_number());
  if (status.has_holds()) AddLogSummary(status, out);
  return out;
}

recovery::Backup ToApi(const BackupEnd& end) {
  recovery::Backup out;
  out.set_url(end.url);
  out.set_key_file(end.key_file);
  out.set_cluster_id(end.cluster_id);
  out.set_error(end.error);
  out.set_complete(end.complete);
  AddAncestors(end.ancestors, *out.mutable_ancestors());
  out.set_foreign(end.foreign);
  out.set_continued_by(end.continued_by);
  out.set_restored_from(end.restored_from.cluster_id);
  out.set_restored_revision(end.restored_from.revision);
  if (!end.error.empty()) return out;
  kvd::v1::Log& log = *out.mutable_log();
  log.set_last_index(end.last.index);
  log.set_last_term(end.last.term);
  log.set_commit_index(end.last.index);
  log.set_revision(end.revision);
  log.set_time_ms(end.time_ms);
  return out;
}

recovery::Facts ToApi(const RecoveryFacts& facts) {
  recovery::Facts out;
  for (const auto& [who, status] : facts.processes) {
    recovery::Process& process = *out.add_processes();
    process.set_name(who.name);
    process.mutable_peer_urls()->Assign(who.peer_urls.begin(), who.peer_urls.end());
    if (status.ok()) {
      *process.mutable_node_status() = ToApi(*status);
    } else {
      process.set_error(std::string(Message(status.status())));
    }
  }
  for (const BackupEnd& end : facts.backups) *out.add_backups() = ToApi(end);
  return out;
}

}  // namespace kv::cluster
