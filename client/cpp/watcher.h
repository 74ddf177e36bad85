// A watch that survives connection failures. It delivers the events of a range of keys from a given
// revision on, each exactly once and in order.
//
// When its stream fails, it opens another one at the next endpoint and continues after the last
// event or progress notification. Events of one revision are always delivered together; fragments
// are reassembled first. The watch ends on Cancel(), on a permanent error, when the server cancels
// it (for example after a compaction), or when the cluster ID changes (see ClusterIdGuard).
#pragma once

#include <condition_variable>
#include <functional>
#include <memory>
#include <mutex>
#include <optional>
#include <utility>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "client/cpp/rpc_client.h"

namespace kv::client {

// Only one thread may call Next, status and OnOutage; all other functions are thread-safe.
class Watcher {
 public:
  // With kNo, the watch ends with Unavailable when its first stream fails, which guarantees that
  // all events come from one server process.
  enum class Reconnect { kYes, kNo };

  // `client` must outlive the watcher. The watch ID in `request` is ignored, because each watcher
  // has its own stream. `cluster_id` is the cluster that the start revision came from, or 0 if that
  // is unknown.
  Watcher(RpcClient* client, pb::WatchCreateRequest request, Reconnect reconnect = Reconnect::kYes,
          uint64_t cluster_id = 0);

  // Blocks until the next response: events, a progress notification (no events), or the end of the
  // watch (`canceled` is set). After the end it returns nullopt.
  std::optional<pb::WatchResponse> Next();
  // Why the watch ended; OK while it runs.
  const absl::Status& status() const { return status_; }
  // Sets a callback that Next() calls once per outage, after several failed attempts in a row.
  // `report` gets the last error. The watcher keeps retrying.
  void OnOutage(std::function<void(const absl::Status&)> report) { on_outage_ = std::move(report); }

  // Requests a progress notification. It may not come if the connection fails or the watch lags.
  void RequestProgress();
  // Makes Next return nullopt soon.
  void Cancel();

 private:
  bool Connect();
  void Disconnect();
  void Pause();
  std::optional<pb::WatchResponse> HandleResponse(pb::WatchResponse response);
  pb::WatchResponse End(absl::Status status, pb::WatchResponse last);

  // These fields are constant after construction.
  RpcClient* const client_;
  const Reconnect reconnect_;

  // Only the thread that calls Next uses these fields.
  pb::WatchCreateRequest request_;  // Its start_revision is where to resume, or 0 if unknown.
  pb::WatchResponse fragments_;     // The fragments of an incomplete response.
  std::function<void(const absl::Status&)> on_outage_;
  int64_t failures_ = 0;  // Attempts that have failed since the last response.
  absl::Status failure_;  // The error of the last failed attempt.
  ClusterIdGuard cluster_;
  absl::Duration pause_;
  absl::Status status_;
  bool attempted_ = false;  // Whether the watcher has tried to open a stream.
  bool ended_ = false;

  std::mutex mutex_;
  std::condition_variable woken_;
  bool canceled_ = false;  // Guarded by mutex_.
  // Only the thread that calls Next changes this pointer, and it holds mutex_ to do so.
  std::unique_ptr<RpcClient::Stream> stream_;
};

}  // namespace kv::client
