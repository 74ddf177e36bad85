// Serves cluster-wide status and activity queries by collecting a report from each member, and
// provides this member's report to the others. It needs neither a leader nor a quorum, and its loop
// never reads the disk. Members also exchange their event logs after each new event, which is how a
// restarted member gets its events back.
//
// Concurrent callers share one survey of the members, and at most four surveys run per second, so
// the cost doesn't grow with the number of callers. Thread-safe. Each `done` is called exactly
// once, on any thread.
#pragma once

#include <atomic>
#include <functional>
#include <future>
#include <memory>
#include <string>
#include <vector>

#include "base/runtime/actor.h"
#include "server/api/admin/cluster_monitor.h"
#include "server/api/admin/metrics.h"
#include "server/api/rpc/call.h"
#include "server/kv/watch/watch_hub.h"
#include "server/ops/monitor/activity.h"
#include "server/ops/monitor/diagnosis.h"
#include "server/ops/monitor/event_log.h"
#include "server/ops/monitor/load_recorder.h"
#include "server/replica/peer_poll.h"
#include "server/replica/replica.h"

namespace kv::api {

class Monitor final : public ClusterMonitor {
 public:
  struct Parts {  // Dependencies. They must be valid until Stop returns.
    Runtime* runtime = nullptr;
    Network* network = nullptr;  // May be null if the cluster has only this member.
    Replica* replica = nullptr;
    const KvStore* store = nullptr;
    Metrics* metrics = nullptr;
    const Activity* activity = nullptr;
    std::function<absl::Time()> now;
    std::function<kvd::v1::DiskHealth()> disk_health = {};  // May be empty.
    absl::Duration slow_tolerance;                          // --slow-member-tolerance
  };
  explicit Monitor(Parts parts) : parts_(std::move(parts)) {}
  ~Monitor() override { Stop(); }

  void Start(MonitoredServices services) override;
  void Stop() override;
  std::future<void> AnnounceStop() override;
  void ClusterStatus(Encoding encoding, Done<std::string> done) override;
  void ClusterActivity(Done<std::string> done) override;

 private:
  using Report = kvd::internal::Report;
  // One kind of query (status or activity), with its waiting clients and its last answer.
  struct Query {
    bool activity = false;
    // The clients that wait for the running survey.
    std::vector<std::pair<Encoding, PeerCompletion>> callers = {};
    absl::Duration answered_at = -absl::InfiniteDuration();
    std::string protobuf = {};
    std::string with_clients = {};
    std::string json = {};

    const std::string& answer(Encoding encoding) const {
      if (encoding == Encoding::kWithClients) return with_clients;
      return encoding == Encoding::kJson ? json : protobuf;
    }
  };

  void Ask(Query* query, Encoding encoding, Done<std::string> done);

  // The functions below run on the loop.
  Task<> Survey(Query& query);  // Collects a report from every member, and answers the callers.
  // Measures how much of the data is MVCC history, and stores that in `history_share_`. Calls
  // `then` when done, or after kHistoryShareTimeout at the latest.
  void MeasureHistoryShare(Loop::Task then);
  void AnswerStatus(const raft::Members& members, kvd::v1::ClusterStatusResponse facts,
                    bool confirmed);
  void AnswerCallers(Query& query) const;
  void Serve(const std::string& request, absl::Duration timeout, PeerCompletion caller);
  // Answers `caller` with this member's own report.
  void ReportTo(PeerCompletion caller, bool activity);
  kvd::v1::MemberStatus OwnStatus() const;
  Task<> RecordLoad();
  Task<> PollEvents();
  bool FindEvents();  // Returns whether there is a new event.
  // Exchanges events with all other members. Keeps a reference to `pending` until all RPCs have
  // ended, so the caller can wait for its destruction.
  void ShareEvents(const std::shared_ptr<void>& pending = nullptr);
  void ServeEvents(const std::string& request, absl::Duration timeout, PeerCompletion caller);

  const Parts parts_;
  MonitoredServices services_;  // Start sets it.
  std::atomic<bool> started_ = false;
  EventLog events_{parts_.replica->id()};
  LoadRecorder load_recorder_;
  HistoryShare history_share_;
  uint64_t share_data_bytes_ = 0;    // The size of the data when `history_share_` was measured.
  absl::Duration next_measurement_;  // The earliest uptime to measure `history_share_` again.
  Query status_;
  Query activity_{.activity = true};
  Actor actor_{*parts_.runtime, "monitor"};
  const std::unique_ptr<Executor> reader_ = parts_.runtime->NewWorkQueue("monitor-read", 1);
};

// Answers the other members' report requests with this member's disk health, until a Monitor
// starts. `read` runs on any thread, until the network stops.
void ServeCorruptionReports(Network& network, std::function<kvd::v1::DiskHealth()> read);

std::string ToJson(const kvd::v1::ClusterStatusResponse& cluster);  // Uses the JSON API's format.

}  // namespace kv::api
