// The Prometheus metrics of kvd. Metrics with the same meaning as in etcd have etcd's names.
// The others begin with kvd_.
//
// Counters and histograms are updated through the methods below, from any thread. Gauges are
// computed on each scrape by the callback passed to SetGaugeSource().
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/time/time.h"
#include "base/entry.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/api/limits/space_guard.h"
#include "server/api/rpc/call.h"
#include "server/kv/lease_manager.h"
#include "server/kv/watch/watch_hub.h"
#include "server/net/http/server.h"
#include "server/replica/replica.h"

namespace kv::api {

struct QuotaReport {
  std::vector<kvd::v1::QuotaStatus> quotas = {};
  bool public_prefixes = false;  // Whether unauthenticated clients may see the prefixes.
};

// The state of a member at the time of a scrape. The references are valid during the scrape.
struct Gauges {
  const KvStore& store;
  const SpaceGuard& space;
  ReplicaStatus replica;
  uint64_t member_id = 0;
  kvd::v1::Memory memory;
  WatchHub::Counts watch;
  uint64_t audit_lines_lost = 0;
  kvd::v1::ContinuousBackup backup = {};  // Empty if the backup is off.
  absl::Duration slow_tolerance = {};     // --slow-member-tolerance
  QuotaReport quotas = {};
};

// Returns why a member is slow ("disk", "processor", "link" or "apply"), or "" if its delay is
// below `tolerance`.
std::string ReportedCause(const Slowness& slow, absl::Duration tolerance);

// Totals for KV and lease requests since the process started.
struct RequestTotals {
  double reads = 0;  // Operations, including those in transactions.
  double writes = 0;
  double failures = 0;  // Requests that failed through no fault of their client.
  // A cumulative latency histogram, which maps an upper bound in seconds to a request count. The
  // last bound is infinity.
  std::map<double, double> within = {};
};

uint64_t ResidentBytes();  // The resident set size of this process.

class Metrics {
 public:
  Metrics();
  ~Metrics();

  // The hooks for Replica::Parts::metrics. This object must outlive the returned functions.
  ReplicaMetrics ForReplica();
  LeaseMetrics ForLeases();
  const std::shared_ptr<HttpStats>& ForClientPort();
  // The peer network reports its events through these functions.
  void PeerSent(MemberId to, size_t bytes);
  void PeerReceived(MemberId from, size_t bytes);
  void PeerSendFailed(MemberId to);
  void PeerReceiveFailed(MemberId from);
  void PeerRoundTrip(MemberId to, absl::Duration took);
  void PeerConnected(MemberId peer, bool connected);  // Call on every change.

  void SetCertificateExpiry(const std::string& port, absl::Duration left);
  // Sets the callback that reports disk health on each scrape, even before the member is serving.
  void SetDiskHealthSource(std::function<kvd::v1::DiskHealth()> read);

  // Returns the counters of one RPC method. They record latencies only if `timed` is true.
  RpcMetrics* ForRpc(std::string_view service, std::string_view method, RpcType type, bool timed);

  // Sets the callback that supplies the gauges on each scrape, or removes it if `gauges` is empty.
  // The previous callback is never invoked after this returns.
  void SetGaugeSource(std::function<Gauges()> gauges);
  // These count the operations of this member's clients, including those in transactions.
  void CountRange();
  void CountPut(size_t bytes);
  void CountDelete();
  void CountTxn();
  void CountSlowRequest();
  void CountSpans(int64_t exported, int64_t dropped);
  // Counts one result of a probe. `type` is livez or readyz.
  void CountProbe(std::string_view type, std::string_view name, bool ok);
  void CountHealth(bool ok);  // Counts one result of /health.

  RequestTotals Totals();
  // All metrics in Prometheus' text format.
  std::string Scrape();

 private:
  struct State;
  class CountedRpc;
  std::unique_ptr<State> state_;
};

}  // namespace kv::api
