#include "server/services/services.h"

#include <algorithm>
#include <condition_variable>
#include <string_view>
#include <utility>

#include "base/mutex.h"
#include "base/status.h"
#include "proto/internal/parse.h"
#include "server/limits/memory_guard.h"
#include "server/rpc/errors.h"
#include "server/rpc/json_gateway.h"
#include "server/services/service_set.h"

namespace kv::api {
namespace {

using etcdserverpb::CORRUPT;
using etcdserverpb::NOSPACE;

// Below the usual timeout of a prober.
constexpr absl::Duration kProbeReadTimeout = absl::Seconds(3);
// A raft loop that is alive answers a read within this deadline.
constexpr absl::Duration kProbeLoopTimeout = absl::Milliseconds(100);
constexpr Index kLagMax = 5000;  // Committed entries that a ready member may still have to apply.

// The transport accepts messages larger than request_bytes_max by this much, so that clients get
// etcd's error instead of the transport's.
constexpr size_t kReceiveOverhead = size_t{512} << 10;

HttpOptions ClientPortOptions(const Options& options) {
  HttpOptions front;
  front.listen_urls = options.listen_client_urls;
  front.listen_http_urls = options.listen_client_http_urls;
  front.tls = options.tls;
  front.loops = FrontLoops(options.processors);
  front.message_bytes_max = options.request_bytes_max + kReceiveOverhead;
  front.message_fields_max =
      std::max(front.message_fields_max, kFieldsPerTxnOp * options.txn_ops_max);
  front.concurrent_streams_max = options.concurrent_streams_max;
  front.memory_bytes_max = options.memory_bytes_max;
  front.keepalive_min_time = options.keepalive_min_time;
  front.keepalive_interval = options.keepalive_interval;
  front.keepalive_timeout = options.keepalive_timeout;
  front.reuse_connections = true;
  front.allowed_origins = options.allowed_origins;
  front.allowed_hosts = options.allowed_hosts;
  return front;
}

// Counts operations in progress.
class Pending {
 public:
  void Begin() {
    MutexLock lock(mutex_);
    ++count_;
  }
  void End() {
    MutexLock lock(mutex_);
    if (--count_ == 0) none_.notify_all();
  }
  void AwaitNone() {
    MutexLock lock(mutex_);
    while (count_ > 0) mutex_.Await(none_);
  }

 private:
  Mutex mutex_;
  std::condition_variable none_;
  int count_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace

class Services::Running {
 public:
  Running(const Options& options, const Parts& parts)
      : parts_(WithMemory(parts)),
        memory_guard_(parts.machine),
        services_(
            options, parts_,
            {.queued_response_bytes = [this] { return server_.queued_response_bytes(); },
             .each_second = [this] { memory_guard_.Measure(); },
             // Never reached, because the same clients run out of the client port's memory first.
             .watch = {.watcher_bytes_max = options.memory_bytes_max}}) {}
  ~Running() { Stop(absl::ZeroDuration()); }

  absl::Status Start() {
    RpcMethods methods = services_.TakeMethods();
    const HttpOptions http = ClientPortOptions(context_.options());
    if (context_.options().json_gateway) json_.emplace(parts_.runtime, http).AddTo(methods);
    RETURN_IF_ERROR(
        server_.Start(parts_.runtime, http, std::move(methods), context_.options().routes));
    started_ = true;
    parts_.metrics->Watch([this] { return ReadGauges(); });
    OpenProbes();
    services_.Start();
    return absl::OkStatus();
  }

  void Drain() { services_.Drain(); }
  void SetQuota(int64_t bytes) { context_.space().SetQuota(bytes); }

  void Stop(absl::Duration grace) {
    if (!started_) return;
    started_ = false;
    probes_->Close("the member is stopping");
    services_.BeginStop();
    server_.Stop(grace);
    running_probes_.AwaitNone();
    services_.Stop();
    parts_.metrics->Watch(nullptr);
  }

  std::shared_ptr<Probes> probes() const { return probes_; }
  int port() const { return server_.port(); }

 private:
  Parts WithMemory(Parts parts) const {
    parts.admin.memory = [this] {
      // Runs on a front loop, so it must not touch the disk.
      const ReplicaStatus replica = parts_.replica->Status();
      const DatabaseMemory state = parts_.machine->Memory();
      kvd::v1::Memory memory;
      memory.set_resident(ResidentBytes());
      memory.set_log(replica.log_bytes + replica.log_buffer_bytes);
      memory.set_write_buffers(state.write_buffers);
      memory.set_caches(state.caches);
      memory.set_clients(server_.client_bytes());
      return memory;
    };
    return parts;
  }

  Gauges ReadGauges() {
    const Head head = parts_.machine->head();
    return {.replica = parts_.replica->Status(),
            .member_id = parts_.replica->id(),
            .learner = context_.learner(),
            .db_bytes = parts_.machine->data_bytes(),
            .db_file_bytes = parts_.machine->SizeOnDisk(),
            .db_memory = parts_.machine->Memory(),
            .client_bytes = server_.client_bytes(),
            .db_bytes_max = context_.space().limit(),
            .revision = head.revision,
            .compact_revision = head.compacted,
            .watch = services_.hub().counts()};
  }

  void OpenProbes() {
    Probes::Set set;
    const auto add = [this, &set](ProbeKind kind, std::string name, auto ask) {
      const auto counted = [this, ask = std::move(ask)](Probe::Done done) {
        running_probes_.Begin();
        ask([this, done = std::move(done)](absl::Status status) mutable {
          std::move(done)(std::move(status));
          running_probes_.End();
        });
      };
      set.push_back({kind, {.name = std::move(name), .ask = counted}});
    };
    const auto local_read = [this](Probe::Done done) { ReadLocally(std::move(done)); };
    const auto shared_read = [this](Probe::Done done) { ReadLinearizably(std::move(done)); };
    add(ProbeKind::kLive, "serializable_read", local_read);
    add(ProbeKind::kLive, "raft_loop", [this](Probe::Done done) {
      // Any result, even an error, shows that the loop is alive.
      parts_.replica->Read(kProbeLoopTimeout, [done = std::move(done)](ReadResult) mutable {
        std::move(done)(absl::OkStatus());
      });
    });
    add(ProbeKind::kReady, "serializable_read", local_read);
    add(ProbeKind::kReady, "linearizable_read", shared_read);
    add(ProbeKind::kReady, "non_learner", [this](Probe::Done done) {
      std::move(done)(context_.learner() ? ToStatus(Error::kNotSupportedForLearner)
                                         : absl::OkStatus());
    });
    add(ProbeKind::kReady, "applied", [this](Probe::Done done) {
      const ReplicaStatus status = parts_.replica->Status();
      const Index lag = status.commit - std::min(status.commit, status.applied.index);
      std::move(done)(lag <= kLagMax
                          ? absl::OkStatus()
                          : MakeStatus(absl::StatusCode::kUnavailable,
                                       "{} committed entries are not applied yet, limit {}", lag,
                                       kLagMax));
    });
    add(ProbeKind::kReady, "not_draining", [this](Probe::Done done) {
      std::move(done)(services_.draining() ? MakeStatus(absl::StatusCode::kUnavailable,
                                                        "the member is shutting down")
                                           : absl::OkStatus());
    });
    const auto no_alarm = [this](etcdserverpb::AlarmType type, std::string_view text) {
      return [this, type, text](Probe::Done done) {
        std::move(done)(parts_.machine->maintenance().Raised(type)
                            ? MakeStatus(absl::StatusCode::kUnavailable, "{} {}", text,
                                         etcdserverpb::AlarmType_Name(type))
                            : absl::OkStatus());
      };
    };
    add(ProbeKind::kReady, "data_corruption", no_alarm(CORRUPT, "alarm activated:"));
    for (const ProbeKind kind : {ProbeKind::kHealth, ProbeKind::kHealthSerializable}) {
      add(kind, "NOSPACE", no_alarm(NOSPACE, "ALARM"));
      add(kind, "CORRUPT", no_alarm(CORRUPT, "ALARM"));
    }
    add(ProbeKind::kHealth, "health", [this, shared_read](Probe::Done done) {
      if (parts_.replica->leader() == 0) {
        std::move(done)(MakeStatus(absl::StatusCode::kUnavailable, "RAFT NO LEADER"));
        return;
      }
      shared_read([done = std::move(done)](absl::Status status) mutable {
        std::move(done)(status.ok() ? status
                                    : MakeStatus(status.code(), "RANGE ERROR:{}", Message(status)));
      });
    });
    add(ProbeKind::kHealthSerializable, "health", local_read);
    if (context_.users_required()) {
      add(ProbeKind::kReady, "users",
          [this](Probe::Done done) { std::move(done)(context_.CheckUsersReady()); });
    }
    probes_->Open(std::move(set));
  }

  absl::Status ReadOneKey() const {
    etcdserverpb::RangeRequest request;
    request.set_key("a");  // Any key; it need not exist.
    request.set_keys_only(true);
    return parts_.machine->Range(request).status();
  }

  void ReadLocally(Probe::Done done) {
    // Not through the ReadScheduler, where it would wait for the reads of all clients.
    context_.After(absl::ZeroDuration(),
                   [this, done = std::move(done)]() mutable { std::move(done)(ReadOneKey()); });
  }

  void ReadLinearizably(Probe::Done done) {
    parts_.replica->Read(kProbeReadTimeout,
                         [this, done = std::move(done)](ReadResult result) mutable {
                           if (result.error != ReplicaError::kNone) {
                             std::move(done)(ToStatus(result.error));
                           } else {
                             ReadLocally(std::move(done));
                           }
                         });
  }

  const Parts parts_;
  const std::shared_ptr<Probes> probes_ = std::make_shared<Probes>();
  MemoryGuard memory_guard_;  // Only for the services loop.
  ServiceSet services_;
  ServiceContext& context_ = services_.context();
  std::optional<JsonGateway> json_;
  HttpServer server_;
  Pending running_probes_;
  bool started_ = false;
};

Services::Services(const Options& options, const Parts& parts)
    : running_(std::make_unique<Running>(options, parts)) {}
Services::~Services() = default;
absl::Status Services::Start() { return running_->Start(); }
void Services::Drain() { running_->Drain(); }
void Services::SetQuota(int64_t bytes) { running_->SetQuota(bytes); }
void Services::Stop(absl::Duration grace) { running_->Stop(grace); }
std::shared_ptr<Probes> Services::probes() const { return running_->probes(); }
int Services::port() const { return running_->port(); }

}  // namespace kv::api
