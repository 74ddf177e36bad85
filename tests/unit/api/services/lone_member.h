// A member for tests, in this process and without running peers: Replica and KvStateMachine in a
// temporary directory, the services on a port of 127.0.0.1, and a gRPC channel to it.
#pragma once

#include <grpcpp/channel.h>
#include <grpcpp/client_context.h>

#include <memory>
#include <string>

#include "base/runtime/thread_runtime.h"
#include "proto/etcd/rpc.grpc.pb.h"
#include "server/api/admin/metrics.h"
#include "server/api/services/services.h"
#include "server/kv/kv_state_machine.h"
#include "server/kv/lease_manager.h"
#include "server/replica/network.h"
#include "server/replica/replica.h"
#include "tests/support/temporary_directory.h"

namespace kv::api {

// The other members of the cluster. None of them ever runs.
enum class Cluster { kAlone, kWithAbsentVoter, kAsLearner, kAsJoiningVoter };

class LoneMember {
 public:
  static constexpr MemberId kId = 0xfedcba9876543210;
  static constexpr uint64_t kClusterId = 0x123456789abcdef0;

  // Waits until this member is the leader, if it can become one.
  explicit LoneMember(Options options = {}, Cluster cluster = Cluster::kAlone);
  ~LoneMember();

  std::string address() const;
  std::shared_ptr<grpc::Channel> channel() const { return channel_; }
  etcdserverpb::KV::Stub& kv() { return *kv_; }
  etcdserverpb::Maintenance::Stub& maintenance() { return *maintenance_; }
  etcdserverpb::Lease::Stub& lease() { return *lease_; }

  Services& services() { return *services_; }
  Replica& replica() { return *replica_; }
  KvStateMachine& machine() { return *machine_; }
  KvStore& store() { return machine_->store(); }
  KvBackend& backend() { return machine_->backend(); }
  Metrics& metrics() { return metrics_; }
  ThreadRuntime& runtime() { return runtime_; }
  const Options& options() const { return options_; }

  grpc::Status Put(const std::string& key, const std::string& value);

 private:
  void StartServices();
  void Connect();

  const test::TemporaryDirectory directory_;
  Options options_;
  Metrics metrics_;
  ThreadRuntime runtime_;
  std::unique_ptr<Network> network_;
  std::unique_ptr<Executor> work_;
  std::unique_ptr<KvStateMachine> machine_;
  std::unique_ptr<LeaseManager> leases_;
  std::unique_ptr<Replica> replica_;
  std::unique_ptr<ActivityRecorder> activity_;
  std::unique_ptr<ClusterMonitor> monitor_;
  std::unique_ptr<Services> services_;
  std::shared_ptr<grpc::Channel> channel_;
  std::unique_ptr<etcdserverpb::KV::Stub> kv_;
  std::unique_ptr<etcdserverpb::Maintenance::Stub> maintenance_;
  std::unique_ptr<etcdserverpb::Lease::Stub> lease_;
};

}  // namespace kv::api
