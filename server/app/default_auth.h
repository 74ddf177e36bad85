// Implements --auth-new-clusters-only: decides, before a member serves its first client, whether
// --auth-root-password-file applies to its cluster. The Helm chart can't decide that, because a
// template doesn't know whether it creates a cluster or upgrades one.
//
// The file applies if the bootstrap marker shows that the installation began with this flag
// (server/member/kube/marker.h), and the cluster either has authentication or is still empty. So a
// restored cluster with authentication takes its root password from the file, while an upgraded
// cluster is left alone, as is one whose data was open to anonymous clients.
//
//   <data>/default-auth    the cluster ID and the decision, for restarts without the API server
#pragma once

#include <functional>
#include <string>

#include "absl/status/status.h"
#include "base/mutex.h"
#include "base/runtime/actor.h"
#include "server/kv/kv_store.h"
#include "server/member/kube/marker.h"
#include "server/replica/replica.h"

namespace kv {

class DefaultAuth {
 public:
  // The pointers must stay valid until Stop.
  struct Parts {
    kube::ConfigMapMarker* marker = nullptr;
    Replica* replica = nullptr;
    const KvStore* store = nullptr;
    std::function<void(bool applies)> decided;  // Called at most once, on any thread.
  };

  DefaultAuth(Runtime* runtime, const std::string& data_dir);

  // Call it once the member has its cluster's data. Retries until it has a decision.
  void Decide(Parts parts);
  // Deletes the saved decision. Call it when running without the flag, because an operator can then
  // disable authentication, and after a crash the local state may not show that yet.
  absl::Status Forget() const;
  void Stop() { actor_.Stop(); }
  // What the decision is waiting for, or an empty string. Thread-safe.
  std::string waits() const;

 private:
  std::string TextOf(bool applies) const;
  Task<> Run(Parts parts);
  Task<bool> ReadMarker();
  Task<bool> CheckData();
  Task<> RepairMarker();
  Task<> WriteMarker(bool on);
  void ReportWait(std::string reason);

  const std::string path_;
  Parts parts_;  // Only the loop uses it.

  mutable Mutex mutex_;
  std::string waits_ ABSL_GUARDED_BY(mutex_);
  Actor actor_;
};

}  // namespace kv
