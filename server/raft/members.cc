#include "server/raft/members.h"

#include "base/bytes.h"

namespace kv::raft {
namespace {

using Ids = std::vector<MemberId>;

constexpr char kVersion = 1;
constexpr size_t kTombstonesMax = size_t{1} << 20;

bool Contains(const Ids& ids, MemberId id) {
  return std::binary_search(ids.begin(), ids.end(), id);
}

void Insert(Ids& ids, MemberId id) {
  const auto at = std::lower_bound(ids.begin(), ids.end(), id);
  if (at == ids.end() || *at != id) ids.insert(at, id);
}

// Whether `ids` is sorted and has no duplicates or zeros.
bool IsSet(const Ids& ids) {
  const bool ascends =
      std::adjacent_find(ids.begin(), ids.end(), std::greater_equal<>()) == ids.end();
  return ascends && (ids.empty() || ids.front() != 0);
}

bool Disjoint(const Ids& a, const Ids& b) {
  return std::none_of(a.begin(), a.end(), [&b](MemberId id) { return Contains(b, id); });
}

void PutIds(std::string& out, const Ids& ids) {
  PutU32(out, static_cast<uint32_t>(ids.size()));
  for (const MemberId id : ids) PutU64(out, id);
}

// Returns false if the list is truncated or has more than `count_max` ids.
bool ReadIds(ByteReader& reader, size_t count_max, Ids& ids) {
  const uint32_t count = reader.U32();
  if (count > count_max || reader.rest().size() / 8 < count) return false;
  ids.resize(count);
  for (MemberId& id : ids) id = reader.U64();
  return reader.ok();
}

bool TargetsAreValid(const MemberChange& change) {
  Ids named;
  for (const MemberTarget& target : change.targets) {
    if (target.id == 0 || Contains(named, target.id)) return false;
    Insert(named, target.id);
    if (!target.record) continue;
    if (target.role == TargetRole::kRemoved || target.record->size() > kRecordBytesMax)
      return false;
  }
  return true;
}

// Gives one member the role and record that `target` specifies. `next` must not be joint.
ChangeRefusal MoveMember(Members& next, const MemberTarget& target) {
  if (next.IsRemoved(target.id)) return ChangeRefusal::kWasRemoved;
  if (target.role == TargetRole::kRemoved && !next.IsMember(target.id)) {
    return ChangeRefusal::kUnknownMember;
  }
  std::erase(next.voters, target.id);
  std::erase(next.learners, target.id);
  switch (target.role) {
    case TargetRole::kVoter:
      Insert(next.voters, target.id);
      break;
    case TargetRole::kLearner:
      Insert(next.learners, target.id);
      break;
    case TargetRole::kRemoved:
      Insert(next.removed, target.id);
      next.records.erase(target.id);
      break;
  }
  if (target.record) next.records[target.id] = *target.record;
  return ChangeRefusal::kNone;
}

// Turns `next`, the final configuration of a change, into the joint configuration that leads to it.
void EnterJoint(const Members& from, Members& next) {
  next.outgoing = from.voters;
  for (const MemberId id : from.voters) {
    if (Contains(next.learners, id)) {
      std::erase(next.learners, id);
      Insert(next.learners_next, id);
    }
    if (!Contains(next.removed, id)) continue;
    // Postpone the removal: an outgoing voter keeps its vote and its record until LeaveJoint.
    std::erase(next.removed, id);
    const auto record = from.records.find(id);
    if (record != from.records.end()) next.records.insert(*record);
  }
}

}  // namespace

bool Members::IsVoter(MemberId id) const { return Contains(voters, id) || Contains(outgoing, id); }
bool Members::IsLearner(MemberId id) const { return Contains(learners, id); }
bool Members::IsMember(MemberId id) const { return IsVoter(id) || IsLearner(id); }
bool Members::IsRemoved(MemberId id) const { return Contains(removed, id); }

bool Members::IsSoleVoter(MemberId id) const {
  return voters == Ids{id} && (outgoing.empty() || outgoing == Ids{id});
}

std::vector<MemberId> Members::All() const {
  Ids all = voters;
  for (const MemberId id : outgoing) Insert(all, id);
  for (const MemberId id : learners) Insert(all, id);
  return all;
}

bool Members::IsValid() const {
  for (const Ids* ids : {&voters, &outgoing, &learners, &learners_next, &removed}) {
    if (!IsSet(*ids)) return false;
  }
  if (voters.size() > kVotersMax || outgoing.size() > kVotersMax) return false;
  if (removed.size() > kTombstonesMax) return false;
  const Ids all = All();
  if (all.size() > kMembersMax) return false;
  if (voters.empty() && !(all.empty() && removed.empty())) return false;
  if (!Disjoint(learners, voters) || !Disjoint(learners, outgoing)) return false;
  if (!Disjoint(learners_next, voters) || !Disjoint(removed, all)) return false;
  if (!std::includes(outgoing.begin(), outgoing.end(), learners_next.begin(),
                     learners_next.end())) {
    return false;
  }
  return std::all_of(records.begin(), records.end(), [&all](const auto& record) {
    return Contains(all, record.first) && record.second.size() <= kRecordBytesMax;
  });
}

// The format is little-endian: the version byte, five lists (u32 count, u64 ids), the u32 count of
// records, and the records (u64 id, u32 size, bytes).
std::string Encode(const Members& members) {
  std::string out(1, kVersion);
  PutIds(out, members.voters);
  PutIds(out, members.outgoing);
  PutIds(out, members.learners);
  PutIds(out, members.learners_next);
  PutIds(out, members.removed);
  PutU32(out, static_cast<uint32_t>(members.records.size()));
  for (const auto& [id, record] : members.records) {
    PutU64(out, id);
    PutBytes(out, record);
  }
  return out;
}

std::optional<Members> DecodeMembers(std::string_view bytes) {
  ByteReader reader(bytes);
  if (reader.U8() != kVersion) return std::nullopt;
  Members members;
  if (!ReadIds(reader, kVotersMax, members.voters) ||
      !ReadIds(reader, kVotersMax, members.outgoing) ||
      !ReadIds(reader, kMembersMax, members.learners) ||
      !ReadIds(reader, kVotersMax, members.learners_next) ||
      !ReadIds(reader, kTombstonesMax, members.removed)) {
    return std::nullopt;
  }
  const uint32_t records = reader.U32();
  if (records > kMembersMax) return std::nullopt;
  for (uint32_t i = 0; i < records && reader.ok(); ++i) {
    const MemberId id = reader.U64();
    // Require ascending ids, so that each configuration has exactly one encoding.
    if (!members.records.empty() && members.records.rbegin()->first >= id) return std::nullopt;
    const std::string_view record = reader.Bytes();
    if (record.size() > kRecordBytesMax) return std::nullopt;
    members.records.emplace_hint(members.records.end(), id, record);
  }
  if (!reader.AtEnd() || !members.IsValid()) return std::nullopt;
  return members;
}

std::string_view Describe(ChangeRefusal refusal) {
  switch (refusal) {
    case ChangeRefusal::kNone:
      return "accepted";
    case ChangeRefusal::kNotLeader:
      return "not the leader";
    case ChangeRefusal::kInProgress:
      return "another membership change is in progress";
    case ChangeRefusal::kNotEstablished:
      return "the leader has not committed an entry in its term yet";
    case ChangeRefusal::kTransferring:
      return "a leadership transfer is in progress";
    case ChangeRefusal::kNoVoter:
      return "no voters would remain";
    case ChangeRefusal::kUnknownMember:
      return "not a member";
    case ChangeRefusal::kWasRemoved:
      return "a removed member's ID cannot be reused";
    case ChangeRefusal::kNothingChanges:
      return "nothing would change";
    case ChangeRefusal::kInvalid:
      return "the change is invalid or exceeds a limit";
    case ChangeRefusal::kTooMany:
      return "too many members";
    case ChangeRefusal::kConfigChanged:
      return "the membership was changed concurrently";
    case ChangeRefusal::kInactive:
      return "too few members are reachable";
    case ChangeRefusal::kNotCaughtUp:
      return "the member's log is too far behind";
  }
  return "unknown reason";
}

ChangeOutcome PlanChange(const Members& from, const MemberChange& change) {
  if (from.IsJoint()) return {ChangeRefusal::kInProgress, {}};
  if (!TargetsAreValid(change)) return {ChangeRefusal::kInvalid, {}};
  if (change.from && *change.from != from) return {ChangeRefusal::kConfigChanged, {}};
  ChangeOutcome outcome{ChangeRefusal::kNone, from};
  Members& next = outcome.next;
  for (const MemberTarget& target : change.targets) {
    if (const ChangeRefusal refusal = MoveMember(next, target); refusal != ChangeRefusal::kNone) {
      return {refusal, {}};
    }
  }
  if (next.voters.empty()) return {ChangeRefusal::kNoVoter, {}};
  if (next == from) return {ChangeRefusal::kNothingChanges, {}};
  if (next.voters != from.voters) EnterJoint(from, next);
  if (next.voters.size() > kVotersMax || next.All().size() > kMembersMax) {
    return {ChangeRefusal::kTooMany, {}};
  }
  return outcome;
}

Members LeaveJoint(const Members& joint) {
  Members next = joint;
  next.outgoing.clear();
  next.learners_next.clear();
  for (const MemberId id : joint.outgoing) {
    if (Contains(joint.voters, id)) continue;
    if (Contains(joint.learners_next, id)) {
      Insert(next.learners, id);
    } else {
      Insert(next.removed, id);
      next.records.erase(id);
    }
  }
  return next;
}

}  // namespace kv::raft
