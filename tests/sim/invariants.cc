#include "tests/sim/invariants.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/check.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/kv/command.h"
#include "server/kv/ttl_leases.h"
#include "tests/unit/raft/describe.h"

namespace kv::sim {
namespace {

// Above every revision of users and roles, so that root accepts such a login.
constexpr uint64_t kFirstTag = uint64_t{1} << 40;

// The effect of a command that the lock or the election service has proposed.
Request InnerRequestOf(const kvd::internal::Command& command) {
  if (command.kind() == kvd::internal::DELETE_RANGE) {
    etcdserverpb::DeleteRangeRequest unlock;
    KV_CHECK(unlock.ParseFromString(command.body()));
    return {.kind = Kind::kDelete, .key = unlock.key()};
  }
  etcdserverpb::TxnRequest txn;
  KV_CHECK(txn.ParseFromString(command.body()));
  Request request{.kind = Kind::kTxn};
  const etcdserverpb::Compare& compare = txn.compare(0);
  const bool by_put = compare.target() == etcdserverpb::Compare::MOD;
  request.conditions.push_back(
      {.key = compare.key(),
       .field = by_put ? Condition::Field::kMod : Condition::Field::kCreate,
       .number = by_put ? compare.mod_revision() : compare.create_revision()});
  const etcdserverpb::PutRequest& put = txn.success(0).request_put();
  request.then.push_back(
      txn.success(0).has_request_put()
          ? Request{.kind = Kind::kPut,
                    .key = put.key(),
                    .value = put.value(),
                    .keeps_value = put.ignore_value(),
                    .lease = put.lease()}
          : Request{.kind = Kind::kDelete, .key = txn.success(0).request_delete_range().key()});
  return request;
}

}  // namespace

void FailRun(std::string_view violation) {
  FailCheck("tests/sim", 0, "invariant violated", violation);
}

Principal PrincipalFor(OperationId id) { return {.user = "root", .revision = kFirstTag + id}; }

OperationId OperationOf(std::string_view command) {
  const uint64_t tag = ReadCommand(command).value_or(CommandView()).auth_revision;
  return tag > kFirstTag && tag < 2 * kFirstTag ? tag - kFirstTag : 0;
}

Row RowOf(const mvccpb::KeyValue& kv) {
  return {.key = kv.key(),
          .value = kv.value(),
          .create = kv.create_revision(),
          .mod = kv.mod_revision(),
          .version = kv.version(),
          .lease = IsTtlLease(kv.lease()) ? kTtlLease : kv.lease()};
}

std::vector<Row> RowsIn(const KvStore& store, Revision revision) {
  etcdserverpb::RangeRequest all;
  all.set_revision(revision);
  all.set_key(std::string(1, '\0'));
  all.set_range_end(std::string(1, '\0'));
  const auto found = store.Range(all);
  KV_CHECK(found.ok(), kv::Describe(found.status()));
  std::vector<Row> held;
  for (const mvccpb::KeyValue& kv : found->kvs()) held.push_back(RowOf(kv));
  return held;
}

bool HaveDisjointQuorums(const raft::Members& a, const raft::Members& b) {
  std::vector<MemberId> all;
  for (const auto* ids : {&a.voters, &a.outgoing, &b.voters, &b.outgoing}) {
    all.insert(all.end(), ids->begin(), ids->end());
  }
  std::sort(all.begin(), all.end());
  all.erase(std::unique(all.begin(), all.end()), all.end());
  KV_CHECK(all.size() < 20, "too many voters to try every subset");
  for (uint32_t set = 0; set < (uint32_t{1} << all.size()); ++set) {
    const auto in = [&](MemberId id) {
      const auto at = std::lower_bound(all.begin(), all.end(), id) - all.begin();
      return (set >> at & 1) != 0;
    };
    if (raft::IsQuorum(a, in) && raft::IsQuorum(b, [&](MemberId id) { return !in(id); })) {
      return true;
    }
  }
  return false;
}

void InvariantChecker::Voted(MemberId voter, Term term, MemberId candidate) {
  const auto [vote, fresh] = votes_.try_emplace({voter, term}, candidate);
  if (vote->second != candidate) {
    FailRun(fmt::format("member {:x} voted for {:x} in term {} after voting for {:x}", voter,
                        candidate, term, vote->second));
  }
}

void InvariantChecker::Sent(const raft::Envelope& envelope) {
  ++sent_[envelope.message.index()];
  // Only messages that rely on the disk count. A member may forget a term without a promise.
  const bool promises = std::holds_alternative<raft::VoteReply>(envelope.message) ||
                        std::holds_alternative<raft::VoteRequest>(envelope.message) ||
                        std::holds_alternative<raft::AppendReply>(envelope.message);
  if (promises) {
    Term& term = terms_[envelope.from];
    if (envelope.term < term) {
      FailRun(fmt::format("member {:x} made a promise in term {} after one in term {}",
                          envelope.from, envelope.term, term));
    }
    term = envelope.term;
  }
  if (const auto* reply = std::get_if<raft::VoteReply>(&envelope.message)) {
    if (reply->vote == raft::Vote::kGranted) Voted(envelope.from, envelope.term, envelope.to);
  } else if (std::holds_alternative<raft::VoteRequest>(envelope.message)) {
    Voted(envelope.from, envelope.term, envelope.from);
  }
}

void InvariantChecker::AfterRaft(Life& life, const raft::Core& core, Time now) {
  if (++life.looks % thorough_ == 0) core.CheckInvariants();
  if (core.term() < life.term) FailRun("a member's term went back");
  const bool leads = core.status().role == raft::Role::kLeader;
  const bool news = leads && (!life.led || core.term() != life.term);
  life.term = core.term();
  if (core.log().last() != life.last) CheckTail(life, core);
  if (news) CheckLeader(core);
  life.led = leads;
  if (leads && (news || core.log().members_version() != life.members_version)) {
    CheckConfigurations(core);
  }
  CheckCommits(life, core, now);
  life.members_version = core.log().members_version();
}

// Log matching (Raft thesis §3.5): a position identifies one entry and one predecessor. Stops at
// the first position that was checked before, because everything below it was checked, too.
void InvariantChecker::CheckTail(Life& life, const raft::Core& core) {
  const raft::Log& log = core.log();
  const Index last = log.last_index();
  life.last = log.last();
  if (life.terms.size() <= last) life.terms.resize(last + 1, 0);
  for (Index index = last; index > log.base().index; --index) {
    const Entry& entry = *log.At(index);
    if (life.terms[index] == entry.term) break;
    life.terms[index] = entry.term;
    const Term before = *log.TermAt(index - 1);
    const auto [seen, fresh] = entries_.try_emplace(
        entry.position(), Seen{.checksum = entry.checksum, .term_before = before});
    if (seen->second.checksum != entry.checksum || seen->second.term_before != before) {
      FailRun(fmt::format("two different entries at index {} of term {}", index, entry.term));
    }
  }
  // Entries that were truncated may be replaced by others.
  std::fill(life.terms.begin() + static_cast<std::ptrdiff_t>(last) + 1, life.terms.end(), 0);
}

void InvariantChecker::CheckLeader(const raft::Core& core) {
  const auto [leader, fresh] = leaders_.try_emplace(core.term(), core.self());
  if (leader->second != core.self()) {
    FailRun(fmt::format("two leaders in term {}: {:x} and {:x}", core.term(), leader->second,
                        core.self()));
  }
  Voted(core.self(), core.term(), core.self());
  // Raft thesis §4.2: a leader is a voter, or was one before the newest configuration.
  const raft::Members* before = core.log().previous_members();
  if (!core.members().IsVoter(core.self()) &&
      (before == nullptr || !before->IsVoter(core.self()))) {
    FailRun(fmt::format("member {:x} is leader but not a voter", core.self()));
  }
  // Raft thesis §3.6.3: a leader has all entries committed in earlier terms. Entries of later terms
  // do not count: a candidate can learn late that it won.
  Index last = last_committed();
  while (last > base_.index && committed_in_[last - base_.index - 1] >= core.term()) --last;
  if (last == base_.index || core.log().base().index >= last) return;
  if (core.log().TermAt(last) != Committed(last)->term) {
    FailRun(fmt::format("leader {:x} of term {} lacks the committed entry {} of term {}",
                        core.self(), core.term(), last, Committed(last)->term));
  }
}

// The newest configuration in a log and the one before it can be in force at the same time. Only
// leaders are checked, because every change begins in a leader's log, and because a member that has
// just joined only guesses its first configuration.
void InvariantChecker::CheckConfigurations(const raft::Core& core) {
  const raft::Members* before = core.log().previous_members();
  if (before == nullptr || before->voters.empty()) return;
  const raft::Members& now = core.log().members();
  if (!adjacent_.emplace(raft::Encode(*before), raft::Encode(now)).second) return;
  if (HaveDisjointQuorums(*before, now)) {
    FailRun("a membership change led to a quorum that is disjoint from the old configuration's");
  }
}

void InvariantChecker::CheckCommits(Life& life, const raft::Core& core, Time now) {
  const raft::Log& log = core.log();
  if (core.commit() < life.commit) FailRun("a member's commit index went back");
  if (core.commit() == life.commit && life.begun) return;
  life.begun = true;
  for (Index index = std::max({life.commit, log.base().index, base_.index}) + 1;
       index <= core.commit(); ++index) {
    const EntryPtr& entry = log.At(index);
    if (index <= last_committed()) {
      const Entry& committed = *Committed(index);
      if (committed.term != entry->term || committed.checksum != entry->checksum) {
        FailRun(fmt::format("the committed entry {} changed from term {} to term {}", index,
                            committed.term, entry->term));
      }
      continue;
    }
    if (index != last_committed() + 1) FailRun("the committed log has a gap");
    if (core.status().role == raft::Role::kLeader || core.members().voters.size() == 1) {
      // One batch can commit an entry and then change the members.
      const bool changed = log.members_version() != life.members_version;
      const raft::Members* before = changed ? log.previous_members() : nullptr;
      if (!IsDurable(core.members(), *entry) &&
          (before == nullptr || !IsDurable(*before, *entry))) {
        FailRun(
            fmt::format("member {:x} committed entry {} of term {}, which is not durable on "
                        "a quorum",
                        core.self(), entry->index, entry->term));
      }
    }
    committed_.push_back(entry);
    committed_in_.push_back(core.term());
    committed_at_.push_back(now);
    if (entry->kind == EntryKind::kMembers) {
      configurations_[index] = raft::MembersOf(*entry);
    }
    if (entry->kind == EntryKind::kCommand) TrackSessions(*entry);
  }
  life.commit = core.commit();
}

void InvariantChecker::TrackSessions(const Entry& entry) {
  const CommandView command = ReadCommand(entry.data).value_or(CommandView());
  if (command.kind == kvd::internal::SESSION_OPEN) sessions_.Open(entry.index);
  const WriteIdentity& identity = command.identity;
  if (identity.session != 0 &&
      !sessions_.Attempt(identity.session, identity.sequence, entry.index)) {
    skipped_attempts_.insert(entry.index);
  }
}

// An entry may be committed only if it is durable on a quorum of the current configuration.
bool InvariantChecker::IsDurable(const raft::Members& members, const Entry& entry) const {
  return raft::IsQuorum(members, [&](MemberId id) {
    const SimDisk* disk = disk_of_(id);
    if (disk == nullptr) return true;
    const std::optional<SimDisk::Held> held = disk->DurableEntry(entry.index);
    return held && (held->term == entry.term || held->base.index >= entry.index);
  });
}

void InvariantChecker::AfterApply(Life& life, MemberId id, const KvStateMachine& machine,
                                  Time now) {
  const AppliedState head = machine.store().applied_state();
  const Index applied = head.applied.index;
  if (applied == life.applied) return;
  if (applied < life.applied) FailRun("a member's applied index went back");
  life.applied = applied;
  if (applied > last_committed()) {
    FailRun(fmt::format("member {:x} applied entry {} before it was committed", id, applied));
  }
  while (base_.index + applied_at_.size() < applied) applied_at_.push_back(now);
  if (applied > base_.index && Committed(applied)->term != head.applied.term) {
    FailRun(fmt::format("member {:x} applied entry {} of term {} instead of the committed one", id,
                        applied, head.applied.term));
  }
  const auto configuration = configurations_.upper_bound(applied);
  if (configuration != configurations_.begin() &&
      std::prev(configuration)->first != life.configured) {
    life.configured = std::prev(configuration)->first;
    if (machine.members() != std::prev(configuration)->second) {
      FailRun(
          fmt::format("member {:x} has the wrong cluster members after entry {}: entry {} "
                      "says otherwise",
                      id, applied, life.configured));
    }
  }
  if (digests_.size() <= applied) digests_.resize(applied + 1);
  std::pair<uint64_t, Revision>& known = digests_[applied];
  if (known.second == 0) known = {head.digest, head.revision};
  if (known != std::pair(head.digest, head.revision)) {
    FailRun(
        fmt::format("member {:x} is at revision {} after entry {}, another was at {}: digests "
                    "{:x} and {:x}",
                    id, head.revision, applied, known.second, head.digest, known.first));
  }
}

std::vector<Configuration> InvariantChecker::Configurations() const {
  std::vector<Configuration> configurations = {{.since = 0, .members = bootstrap_record_}};
  for (const auto& [index, members] : configurations_) {
    configurations.push_back({.since = committed_at_[index - base_.index - 1], .members = members});
  }
  return configurations;
}

std::vector<CommittedCommand> InvariantChecker::Log() const {
  std::vector<CommittedCommand> log;
  log.reserve(committed_.size());
  for (size_t i = 0; i < committed_.size(); ++i) {
    const Entry& entry = *committed_[i];
    if (entry.kind != EntryKind::kCommand || skipped_attempts_.contains(entry.index)) continue;
    CommittedCommand& committed = log.emplace_back();
    committed.id = OperationOf(entry.data);
    committed.index = entry.index;
    committed.at = committed_at_[i];
    if (i < applied_at_.size()) committed.applied_at = applied_at_[i];
    if (committed.id != 0) continue;
    kvd::internal::Command command;
    if (!command.ParseFromString(entry.data)) FailRun("a log entry holds no valid command");
    if (command.kind() == kvd::internal::TXN || command.kind() == kvd::internal::DELETE_RANGE) {
      committed.inner = InnerRequestOf(command);
    }
    if (command.kind() == kvd::internal::ALARM) {
      etcdserverpb::AlarmRequest alarm;
      if (!alarm.ParseFromString(command.body())) FailRun("an alarm command cannot be parsed");
      const Alarm named{.type = static_cast<Alarm::Type>(alarm.alarm()),
                        .member = alarm.memberid()};
      if (alarm.action() == etcdserverpb::AlarmRequest::DEACTIVATE) {
        committed.lifted = named;
        continue;
      }
      if (alarm.alarm() != etcdserverpb::NOSPACE) {
        FailRun("a member raised a CORRUPT alarm although no state is damaged");
      }
      if (!bounded_.contains(alarm.memberid())) FailRun("a member without a quota raised NOSPACE");
      committed.raised = named;
    }
    kvd::internal::LeaseExpiry expiry;
    if (command.kind() != kvd::internal::LEASE_EXPIRE) continue;
    if (!expiry.ParseFromString(command.body())) FailRun("a lease expiry cannot be parsed");
    if (expiry.term() != entry.term) continue;
    for (const auto& lease : expiry.leases())
      committed.expired.emplace_back(lease.id(), lease.granted());
  }
  return log;
}

}  // namespace kv::sim
