// The clients of a simulated cluster. They send requests and record the operations of a history.
//
// They call the services as root. If a process dies, the outcome of its requests is unknown.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "tests/sim/cluster.h"
#include "tests/sim/history.h"

namespace kv::sim {

class Retriers;

// Sends requests and records each with its response.
class History {
 public:
  explicit History(Cluster* cluster) : cluster_(cluster) {}

  using Done = std::function<void(const Operation&)>;
  // Sends a request to the member on `host`, which must be serving. `done` may be empty.
  OperationId Issue(Host& host, Request request, absl::Duration deadline, Done done = {});

  // For callers that send the request themselves. SetAnswer may also follow End, if the answer
  // arrives after the client has given up. End calls `done`.
  OperationId Begin(Request request, Done done);
  void SetAnswer(OperationId id, Answer answer);
  void End(OperationId id);

  // Renews leases on one stream to the member on `host`, which must be serving. `done` gets whether
  // the last one was renewed.
  void Renew(Host& host, const std::vector<int64_t>& leases, std::function<void(bool)> done);

  const Operations& operations() const { return operations_; }
  const std::vector<Renewal>& renewals() const { return renewals_; }  // Successful ones only.
  const Operation& operation(OperationId id) const { return operations_[id - 1]; }
  size_t open() const { return open_; }  // Requests without a response.
  uint64_t answered() const { return answered_; }

 private:
  void Finish(OperationId id, const absl::Status& status, const std::string& response);

  Cluster* const cluster_;
  Operations operations_;
  std::vector<Done> waiting_;  // By operation id, minus 1.
  std::vector<Renewal> renewals_;
  size_t open_ = 0;
  uint64_t answered_ = 0;
};

struct WorkloadOptions {
  uint64_t clients = 4;
  Delay think{.least = 5 * kMillisecond, .spread = 100 * kMillisecond};
  uint64_t keys = 8;
  uint64_t value_bytes = 12;
  Delay deadline{.least = kSecond, .spread = 5 * kSecond};
  // The share of each kind of request.
  uint64_t puts = 40;
  uint64_t deletes = 8;
  uint64_t ranges = 30;
  uint64_t txns = 15;
  uint64_t compactions = 1;
  uint64_t grants = 0;
  uint64_t revokes = 0;
  uint64_t alarms = 0;
  uint64_t leased_permille = 0;  // Puts with a lease.
  uint64_t serializable_permille = 100;
  uint64_t old_revision_permille = 150;
  uint64_t range_permille = 300;  // Reads and deletions of several keys.
  bool faithful = false;          // Each client stays with one member as long as that one serves.
  bool native = false;            // Half of the requests use kvd.v1.KV.
};

// Random load. Each client sends a request, waits for the response, pauses, and repeats.
class Workload {
 public:
  // With `retriers`, most native writes have an identity and are retried, and some are increments.
  Workload(Cluster* cluster, History* history, const WorkloadOptions& options,
           Retriers* retriers = nullptr);
  void Start();
  void Stop() { stopped_ = true; }

 private:
  struct Client {
    int host = 0;  // The member that it stays with. 0: none yet.
  };
  void Think(size_t client);
  void Ask(size_t client);
  void Send(size_t client, Host& host, Request request);
  Request Draw();
  Request DrawNative();
  Request DrawIncrement();
  Request DrawNativeRead(NativeMethod method);
  Request DrawNativePut(bool with_expiry);
  std::string DrawPrefix();
  void AfterNative(size_t client, const Operation& operation);
  void MeddleWithTtl(const std::string& key);
  Request DrawTxn();
  Request DrawOfLease(Kind kind);
  Request DrawAlarm();
  int64_t DrawLease();
  void Granted(const Operation& grant);
  void KeepAlive(int64_t lease, Time every, Time until);
  Request DrawPart();
  std::string DrawKey();
  void DrawRange(Request& request);
  int64_t DrawRevision();
  Host* DrawHost(Client& client);

  Cluster* const cluster_;
  History* const history_;
  Retriers* const retriers_;  // May be null.
  Scheduler& scheduler_;
  const WorkloadOptions options_;
  std::vector<Client> clients_;
  bool stopped_ = false;
  std::map<std::string, int64_t> mod_revisions_;  // As last written by a native client.
  uint64_t values_ = 0;
  int64_t revision_seen_ = 1;
  int64_t leases_ = 0;                    // Number of lease ids used so far.
  std::vector<int64_t> leases_seen_;      // The last few that were granted.
  std::vector<std::string> values_seen_;  // The last few, for conditions of transactions.
};

}  // namespace kv::sim
