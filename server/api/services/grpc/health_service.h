// Implements grpc.health.v1.Health, which reports whether this member is serving clients. All of a
// member's services share one status. Thread-safe.
#pragma once

#include <memory>
#include <set>
#include <string>

#include "absl/base/thread_annotations.h"
#include "base/mutex.h"
#include "proto/grpc/health.pb.h"
#include "server/api/rpc/call.h"

namespace kv::api {

class HealthService {
 public:
  using Request = grpc::health::v1::HealthCheckRequest;
  using Response = grpc::health::v1::HealthCheckResponse;

  // Adds the name of a gRPC service. Must be called before the server listens.
  void AddService(std::string name) { names_.insert(std::move(name)); }

  void SetServing(bool serving);
  void Stop();  // Sets NOT_SERVING and ends all watches.

  void Check(const Call& call, const Request& request, Done<Response> done);
  void Watch(const Call& call, const Request& request, Writer<Response>* writer);

 private:
  using Status = Response::ServingStatus;
  struct Watcher {
    Writer<Response>* writer = nullptr;
    bool known = false;  // Whether the watched service exists.
    Status sent = Response::UNKNOWN;
    bool writing = false;
  };

  Status StatusOf(const Watcher& watcher) const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Notify(const std::shared_ptr<Watcher>& watcher) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  std::set<std::string, std::less<>> names_ = {""};  // Constant once the server listens.

  Mutex mutex_;
  bool serving_ ABSL_GUARDED_BY(mutex_) = false;
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  std::set<std::shared_ptr<Watcher>> watchers_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::api
