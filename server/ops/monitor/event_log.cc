#include "server/ops/monitor/event_log.h"

#include <fmt/format.h>

#include <algorithm>
#include <map>
#include <tuple>
#include <utility>

#include "base/text.h"
#include "proto/etcd/rpc.pb.h"
#include "server/replica/forward.h"
#include "server/replica/leader_policy.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::api {
namespace {

constexpr size_t kEventTextBytesMax = 400;
constexpr size_t kEventBytesMax = 1024;

// Truncates `text` to at most kEventTextBytesMax bytes of valid UTF-8, which protobuf requires.
std::string EventText(std::string_view text) {
  return std::string(text.substr(0, Utf8Bytes(text.substr(0, kEventTextBytesMax))));
}

}  // namespace

bool EventLog::Observe(Facts facts) {
  if (!facts_) {
    facts_ = Facts{.members = facts.members, .maintenance = facts.maintenance};
    Record(Event::START, self_, "", MemberDisplayName(facts.members, self_) + " started",
           "no earlier run is recorded", facts.now - facts.uptime);
  }
  const Facts before = std::exchange(*facts_, std::move(facts));
  ObserveLeader(before);
  // A member that has just joined replays older membership changes. Don't report those as new.
  if (facts_->members != before.members && before.members.IsMember(self_)) {
    ObserveMembers(before.members);
  }
  for (const RaisedAlarm& alarm : facts_->maintenance.alarms()) {
    if (!HasAlarm(before.maintenance, alarm.type(), alarm.member_id())) {
      ObserveAlarm(alarm, /*raised=*/true);
    }
  }
  for (const RaisedAlarm& alarm : before.maintenance.alarms()) {
    if (!HasAlarm(facts_->maintenance, alarm.type(), alarm.member_id())) {
      ObserveAlarm(alarm, /*raised=*/false);
    }
  }
  ObserveDisk(before.disk);
  return std::exchange(has_new_event_, false);
}

// A leader change is recorded only by the new leader and, after a leadership transfer, by the old
// one. Other members may learn of it much later, so they would record the wrong time.
void EventLog::ObserveLeader(const Facts& before) {
  const MemberId leader = facts_->leader;
  const Term term = facts_->term;
  if (leader == 0 || (leader == before.leader && term == before.term)) return;
  const std::string occasion = fmt::format("term-{}", term);
  const std::string summary =
      fmt::format("{} became leader at term {}", MemberDisplayName(facts_->members, leader), term);
  if (facts_->transfer.to == leader && facts_->transfer.term + 1 == term) {
    Record(Event::TRANSFER, leader, occasion, summary, facts_->transfer.reason);
  } else if (leader == self_) {
    Record(Event::ELECTION, leader, occasion, summary, WhyElected());
  }
  last_leader_ = leader;
}

std::string EventLog::WhyElected() const {
  if (last_leader_ == 0) return "it had not seen a leader since it started";
  if (last_leader_ == self_) return "it lost leadership and was re-elected";
  if (!facts_->members.IsMember(last_leader_)) return "the previous leader was removed";
  const std::string name = MemberDisplayName(facts_->members, last_leader_);
  const Event* stop = Newest(Event::STOP, last_leader_);
  const Event* start = Newest(Event::START, last_leader_);
  if (stop != nullptr && (start == nullptr || start->time_ms() < stop->time_ms())) {
    return fmt::format("the leader {} shut down", name);
  }
  return fmt::format("the voters lost contact with the leader {}", name);
}

// Every member records membership changes, because the leader cannot report its own removal.
void EventLog::ObserveMembers(const raft::Members& before) {
  constexpr char kClientRequestReason[] = "a client requested it";
  const raft::Members& members = facts_->members;
  std::vector<std::string> names;
  for (const MemberId id : members.All()) {
    const MemberRecord record = RecordOf(members, id).value_or(MemberRecord());
    const MemberRecord old = RecordOf(before, id).value_or(record);
    const std::string& name = names.emplace_back(MemberDisplayName(members, id));
    if (!before.IsMember(id)) {
      Record(Event::MEMBERSHIP, id, "added", fmt::format("member {} was added", name),
             record.managed ? "its process asked to join" : kClientRequestReason);
    }
    if (members.IsVoter(id) && !before.IsVoter(id)) {
      std::string reason(kClientRequestReason);
      if (old.standby) {
        reason = "a voter slot became free, or a client requested it";
      } else if (old.managed || old.joins_as_voter) {
        reason = "it has caught up with the leader";
      }
      Record(Event::MEMBERSHIP, id, "voter", fmt::format("member {} became a voter", name), reason);
    }
    if (IsStandby(members, id) && !IsStandby(before, id)) {
      Record(Event::MEMBERSHIP, id, "standby", fmt::format("member {} became a standby", name),
             before.IsVoter(id) ? "the cluster had more voters than --max-voters allows"
                                : "it has caught up, and the cluster has enough voters");
    }
  }
  for (const MemberId id : before.All()) {
    if (members.IsMember(id) || !members.IsRemoved(id)) continue;
    const std::string name = MemberDisplayName(before, id);
    const bool managed = RecordOf(before, id).value_or(MemberRecord()).managed;
    std::string reason(kClientRequestReason);
    if (managed) {
      const bool replaced = std::ranges::count(names, name) > 0;
      reason = replaced ? "it was replaced by a member with a new disk"
                        : "a scale-down, or a client requested it";
    }
    Record(Event::MEMBERSHIP, id, "removed", fmt::format("member {} was removed", name), reason);
  }
}

// Only the leader records alarms. An alarm has no ID, so duplicates from several members could not
// be told apart from an alarm that was raised twice.
void EventLog::ObserveAlarm(const RaisedAlarm& alarm, bool raised) {
  const bool is_nospace = alarm.type() == etcdserverpb::NOSPACE;
  if (facts_->leader != self_ || (!is_nospace && alarm.type() != etcdserverpb::CORRUPT)) return;
  const std::string summary = fmt::format("alarm {} on {} {}", is_nospace ? "NOSPACE" : "CORRUPT",
                                          MemberDisplayName(facts_->members, alarm.member_id()),
                                          raised ? "was raised" : "ended");
  const Event* newest = Newest(Event::ALARM, alarm.member_id());
  // The previous leader has already recorded this event. It may run an older release, so the
  // wording of the summary must not change.
  if (newest != nullptr && newest->summary() == summary) return;
  const char* const cause = is_nospace
                                ? "the store was reported as full"
                                : "its data was reported to differ from that of other members";
  Record(Event::ALARM, alarm.member_id(),
         fmt::format("alarm-{}-{}", alarm.type(), absl::ToUnixMicros(facts_->now)), summary,
         raised ? cause : "the cause was resolved, or a client disarmed it");
}

void EventLog::ObserveDisk(const kvd::v1::DiskHealth& before) {
  const kvd::v1::DiskHealth& disk = facts_->disk;
  const std::string name = MemberDisplayName(facts_->members, self_);
  if (const int64_t second = disk.last_repair_time(); second != before.last_repair_time()) {
    // The repair time is stored in whole seconds. Round it up so that this event sorts after the
    // DAMAGE event that led to the repair.
    Record(Event::REPAIR, self_, fmt::format("repair-{}", second), name + " replaced corrupt files",
           before.damage().empty() ? "see its log for details" : before.damage(),
           std::min(facts_->now, absl::FromUnixSeconds(second + 1)));
  }
  if (before.damage().empty() && !disk.damage().empty()) {
    Record(Event::DAMAGE, self_, "", name + " reported disk corruption", disk.damage());
  }
}

void EventLog::RecordStop(absl::Time now) {
  Record(Event::STOP, self_, "", MemberDisplayName(facts_->members, self_) + " stopped",
         "a graceful shutdown", now);
}

// Every member records this event at each start, so unlike the others it survives a full restart.
void EventLog::RecordRestore(const RestoreRecord& restore) {
  const SourceCluster& source = restore.sources.back();
  std::string reason = "an operator supplied the backup";
  if (restore.kind == RestoreRecord::Kind::kAutomatic) {
    reason = "an automatic restore after all members lost their data";
  } else if (restore.kind == RestoreRecord::Kind::kForced) {
    reason = "a forced recovery from one member's disk";
  }
  const absl::Time time = absl::FromUnixMillis(restore.time_ms);
  if (restore.last_write_ms == 0) {
    reason += "; the age of the data is unknown";
  } else {
    const absl::Time written = absl::FromUnixMillis(restore.last_write_ms);
    const absl::Duration age = std::max(time - written, absl::ZeroDuration());
    reason += fmt::format("; the data was {} old, counting from its last change at {}",
                          absl::FormatDuration(absl::Trunc(age, absl::Seconds(1))),
                          absl::FormatTime("%Y-%m-%dT%H:%M:%SZ", written, absl::UTCTimeZone()));
  }
  Record(Event::RESTORE, 0, "restore",
         fmt::format("the cluster was restored from {} at revision {}", OriginOf(source.cluster_id),
                     source.revision),
         reason, time);
}

const EventLog::Event* EventLog::Newest(Event::Kind kind, MemberId member) const {
  const auto found = std::find_if(events_.rbegin(), events_.rend(), [&](const Event& event) {
    return event.kind() == kind && event.member_id() == member;
  });
  return found == events_.rend() ? nullptr : &*found;
}

void EventLog::Record(Event::Kind kind, MemberId member, const std::string& occasion,
                      const std::string& summary, const std::string& reason,
                      std::optional<absl::Time> time) {
  Event event;
  event.set_time_ms(absl::ToUnixMillis(time ? *time : facts_->now));
  event.set_id(fmt::format("{:x}-{}", member,
                           occasion.empty() ? std::to_string(event.time_ms()) : occasion));
  event.set_kind(kind);
  event.set_member_id(member);
  event.set_summary(EventText(summary));
  event.set_reason(EventText(reason));
  if (Insert(event)) has_new_event_ = true;
}

bool EventLog::Insert(const Event& event) {
  // Several members may record the same event with different details: only the old leader knows
  // about a transfer, and a lagging member sees changes late. So that all keep the same version,
  // the lowest rank wins: a transfer, then the earliest time, then the longest reason.
  const auto rank = [](const Event& e) {
    return std::tuple(e.kind() != Event::TRANSFER, e.time_ms(), -std::ssize(e.reason()));
  };
  const auto known = std::ranges::find(events_, event.id(), &Event::id);
  if (known != events_.end()) {
    if (rank(*known) <= rank(event)) return false;
    events_.erase(known);
  }
  const auto order = [](const Event& e) {
    return std::pair(e.time_ms(), std::string_view(e.id()));
  };
  events_.insert(std::ranges::upper_bound(events_, order(event), {}, order), event);
  if (std::ssize(events_) > kEventsMax) events_.erase(events_.begin());
  return true;
}

void EventLog::Merge(const Events& events) {
  for (int i = 0; i < std::min(events.size(), kEventsMax); ++i) {
    if (events[i].ByteSizeLong() <= kEventBytesMax) Insert(events[i]);
  }
}

// The reason for a START event is filled in here rather than when it is recorded, because a process
// learns about its earlier runs only later, from other members.
EventLog::Events EventLog::List() const {
  Events list(events_.begin(), events_.end());
  std::map<MemberId, Event::Kind> previous;
  for (Event& event : list) {
    if (event.kind() != Event::START && event.kind() != Event::STOP) continue;
    const Event::Kind before = std::exchange(previous[event.member_id()], event.kind());
    if (event.kind() == Event::STOP || before == Event::KIND_UNSPECIFIED) continue;
    event.set_reason(before == Event::STOP
                         ? "a restart after a graceful shutdown"
                         : "a restart without a recorded shutdown, as after a crash");
  }
  return list;
}

}  // namespace kv::api
