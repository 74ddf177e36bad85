// Recent cluster events, as known to one member. Events are derived by comparing the member's
// successive states, and merged with those of other members. They are kept only in memory, because
// they matter most when the quorum is lost or a disk hangs. Does no I/O. Not thread-safe.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/kv/maintenance.h"
#include "server/raft/members.h"
#include "server/replica/health_stats.h"
#include "storage/mvcc/restore_record.h"

namespace kv::api {

class EventLog {
 public:
  using Event = kvd::v1::ClusterEvent;
  using Events = google::protobuf::RepeatedPtrField<Event>;
  static constexpr int kEventsMax = 100;  // Older events are dropped.

  // The member's state at one point in time.
  struct Facts {
    absl::Time now{};
    absl::Duration uptime{};
    Term term = 0;
    MemberId leader = 0;
    LeaderTransfer transfer{};  // The last leadership transfer that this member began.
    raft::Members members{};    // The applied configuration.
    MaintenanceState maintenance{};
    kvd::v1::DiskHealth disk{};
  };

  explicit EventLog(MemberId self) : self_(self) {}

  // Records what has changed since the last call. The first call records the member's start.
  // Returns whether there is a new event.
  bool Observe(Facts facts);
  void RecordStop(absl::Time now);                   // Observe must have been called.
  void RecordRestore(const RestoreRecord& restore);  // The restore that created the cluster.
  void Merge(const Events& events);
  Events List() const;  // The oldest event comes first.

 private:
  void ObserveLeader(const Facts& before);
  void ObserveMembers(const raft::Members& before);
  void ObserveAlarm(const RaisedAlarm& alarm, bool raised);
  void ObserveDisk(const kvd::v1::DiskHealth& before);
  std::string WhyElected() const;
  const Event* Newest(Event::Kind kind, MemberId member) const;
  // The event's ID consists of `member` and `occasion`, such as "term-7", so members that see the
  // same event give it the same ID. If `occasion` is empty, the time takes its place.
  void Record(Event::Kind kind, MemberId member, const std::string& occasion,
              const std::string& summary, const std::string& reason,
              std::optional<absl::Time> time = {});
  // Returns false if the log already has an equal or better version of the event.
  bool Insert(const Event& event);

  const MemberId self_;
  std::optional<Facts> facts_;
  MemberId last_leader_ = 0;  // The last known leader, kept even while there is none.
  bool has_new_event_ = false;
  std::vector<Event> events_;  // Sorted by time.
};

}  // namespace kv::api
