#include "server/api/services/lock/election_service.h"

#include <atomic>
#include <deque>
#include <memory>
#include <string>
#include <utility>

#include "base/mutex.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "server/api/services/common/in_process_client.h"
#include "server/api/services/common/responses.h"
#include "server/api/services/lock/key_watch.h"
#include "server/kv/range.h"
#include "server/net/http/client_memory.h"

namespace kv::api {

using etcdserverpb::RangeResponse;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;
using v3electionpb::CampaignRequest;
using v3electionpb::CampaignResponse;
using v3electionpb::LeaderKey;
using v3electionpb::LeaderRequest;
using v3electionpb::LeaderResponse;
using v3electionpb::ProclaimRequest;
using v3electionpb::ProclaimResponse;
using v3electionpb::ResignRequest;
using v3electionpb::ResignResponse;

namespace {

// The memory used by an Observe stream and its watch, excluding copies of the name.
constexpr size_t kObserverBytes = 3 << 10;

// etcd sends these errors with the code Unknown, so only the details can say what happened.
absl::Status Rejection(ErrorDetails::Reason reason, std::string_view text) {
  return WithOutcome(ErrorDetails::OUTCOME_NOT_APPLIED, WithReason(reason, UnknownError(text)));
}
absl::Status NoLeaderKey() {
  return Rejection(ErrorDetails::REASON_INVALID_REQUEST, "\"leader\" field must be provided");
}
absl::Status NotLeader() {
  return Rejection(ErrorDetails::REASON_LOCK_LOST, "election: not leader");
}
absl::Status NoLeader() { return Rejection(ErrorDetails::REASON_NOT_FOUND, "election: no leader"); }

// Gives the error of an inner call the details that a direct call would have had.
absl::Status WithOriginalDetails(const absl::Status& error) {
  return WithDetails(error, DetailsOf(WithOriginalCode(error)));
}

TxnRequest IfStillLeader(const LeaderKey& leader) {
  return IfCreatedAt(leader.key(), leader.rev());
}

}  // namespace

// One Observe stream. It finds the election's leader, or waits for one, then watches the leader's
// key until it is deleted, and starts again. These steps run one after the other; only End and
// OnWritten may run at any time. The send queue holds at most one batch of watch events.
class ElectionService::Observer final : public WaitingCall,
                                        public KeyListener,
                                        public std::enable_shared_from_this<Observer> {
 public:
  Observer(const LockParts& parts, Call call, const std::string& name,
           Writer<LeaderResponse>* writer)
      : WaitingCall(call.require_leader),
        parts_(parts),
        call_(std::move(call)),
        prefix_(PrefixOf(name)),
        writer_(writer) {}

  // Ends the stream when the client disconnects. Call it right after the constructor.
  void EndOnCancel() {
    const MutexLock lock(mutex_);
    writer_->OnCancel([weak = weak_from_this()] {
      if (const auto self = weak.lock()) self->End(absl::CancelledError());
    });
  }

  void LookUp() {
    if (ended()) return;
    parts_.inner.Range(call_, OldestUnder(prefix_))
        .Start([self = shared_from_this()](absl::StatusOr<RangeResponse> response) {
          if (!response.ok()) return self->EndEarly(response.status());
          self->OnLookedUp(*std::move(response));
        });
  }

  void End(absl::Status status) override {
    WatchHub::StreamId watch = 0;
    {
      const MutexLock lock(mutex_);
      if (writer_ == nullptr) return;
      send_queue_.clear();
      SetQueuedBytes(0);
      watch = watch_id_;
      std::exchange(writer_, nullptr)->Finish(std::move(status));
    }
    if (watch != 0) parts_.hub.Close(watch);
    parts_.waiting.Remove(shared_from_this());
  }

  bool follows_changes() const override { return true; }
  bool full() const override { return full_.load(); }
  bool HasRoom(size_t bytes) const override {
    return own_memory_.HasRoom(bytes, ResponseKind::kEvents);
  }

  bool OnEvent(Revision store, const SharedEvent& event) override {
    if (event.deletion()) {
      LookUp();
      return false;
    }
    mvccpb::KeyValue kv;
    FillKeyValue(event.key(), ViewOf(event.record()), kv);
    if (has_leader_) {
      SendLeader(store, std::move(kv));
      return true;
    }
    // The first candidate has appeared, so replace the prefix watch with a watch on its key.
    const std::string key = kv.key();
    SendLeader(event.revision(), std::move(kv));
    WatchLeader(key, event.revision());
    return false;
  }
  void OnLost(absl::Status why) override {
    // `why` is OK if the watch fell behind a compaction, in which case the stream starts over.
    if (!why.ok()) return EndEarly(why);
    LookUp();
  }

 private:
  bool ended() {
    const MutexLock lock(mutex_);
    return writer_ == nullptr;
  }

  void EndEarly(const absl::Status& cause) {
    End(Rejection(ReasonOf(WithOriginalCode(cause)), "election: observe closed early"));
  }

  void OnLookedUp(RangeResponse response) {
    const auto seen = response.header().revision();
    if (response.kvs().empty()) {
      has_leader_ = false;
      return Watch({.range = RangeOfPrefix(prefix_), .start = seen + 1, .deletions = false});
    }
    const std::string key = response.kvs(0).key();
    SendLeader(seen, std::move(*response.mutable_kvs(0)));
    WatchLeader(key, seen);
  }

  void WatchLeader(const std::string& key, Revision seen) {
    has_leader_ = true;
    Watch({.range = KeyRange::FromRequest(key, {}), .start = seen + 1});
  }

  void Watch(WatchSpec spec) {
    const MutexLock lock(mutex_);
    if (writer_ == nullptr) return;
    watch_id_ = WatchKeys(&parts_.hub, call_.principal, std::move(spec), shared_from_this());
  }

  void SendLeader(Revision revision, mvccpb::KeyValue kv) {
    LeaderResponse response;
    parts_.context.FillHeader(response.mutable_header());
    response.mutable_header()->set_revision(revision);
    *response.mutable_kv() = std::move(kv);
    const MutexLock lock(mutex_);
    if (writer_ == nullptr) return;
    if (!writing_) return Write(std::move(response));
    SetQueuedBytes(queued_bytes_ + response.ByteSizeLong());
    send_queue_.push_back(std::move(response));
    full_ = true;
  }

  void SetQueuedBytes(size_t bytes) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    queued_bytes_ = bytes;
    held_.Resize(bytes);
  }

  void Write(LeaderResponse response) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    writing_ = true;
    writer_->Write(std::move(response), [self = shared_from_this()](bool taken) {
      if (taken) self->OnWritten();  // Otherwise OnCancel ends the stream.
    });
  }

  void OnWritten() {
    WatchHub::StreamId watch = 0;
    {
      const MutexLock lock(mutex_);
      writing_ = false;
      if (writer_ == nullptr || send_queue_.empty()) return;
      LeaderResponse next = std::move(send_queue_.front());
      send_queue_.pop_front();
      SetQueuedBytes(queued_bytes_ - next.ByteSizeLong());
      Write(std::move(next));
      if (!send_queue_.empty()) return;
      full_ = false;
      watch = watch_id_;
    }
    parts_.hub.Resume(watch);
  }

  const LockParts& parts_;
  const Call call_;
  const std::string prefix_;
  const HeldMemory own_memory_{call_.memory, kObserverBytes + 4 * prefix_.size()};
  // Whether the watch is on a leader's key. Needs no mutex, because only one step runs at a time.
  bool has_leader_ = false;

  std::atomic<bool> full_ = false;  // Whether responses are queued. Written under mutex_.

  Mutex mutex_;
  Writer<LeaderResponse>* writer_ ABSL_GUARDED_BY(mutex_);  // Null once the stream is over.
  bool writing_ ABSL_GUARDED_BY(mutex_) = false;
  std::deque<LeaderResponse> send_queue_ ABSL_GUARDED_BY(mutex_);
  size_t queued_bytes_ ABSL_GUARDED_BY(mutex_) = 0;
  HeldMemory held_ ABSL_GUARDED_BY(mutex_){call_.memory, 0, HeldMemory::Use::kResponses};
  WatchHub::StreamId watch_id_ ABSL_GUARDED_BY(mutex_) = 0;
};

void ElectionService::Campaign(const Call& call, CampaignRequest request,
                               Writer<CampaignResponse>* writer) {
  const std::string name = request.name();
  WaitInQueue(
      parts_, call,
      {.kind = QueueRequest::Kind::kElection,
       .name = name,
       .lease = request.lease(),
       .value = std::move(*request.mutable_value())},
      [writer](auto gone) { writer->OnCancel(std::move(gone)); },
      [writer, name](absl::StatusOr<QueueEntry> entry) {
        if (!entry.ok()) return writer->Finish(entry.status());
        CampaignResponse response;
        *response.mutable_header() = std::move(entry->header);
        LeaderKey& leader = *response.mutable_leader();
        leader.set_name(name);
        leader.set_key(std::move(entry->key));
        leader.set_rev(entry->revision);
        leader.set_lease(entry->lease);
        WriteLast(writer, std::move(response));
      });
}

Task<ProclaimResponse> ElectionService::Proclaim(const Call& call, ProclaimRequest request) {
  if (!request.has_leader()) co_return NoLeaderKey();
  const LeaderKey& leader = request.leader();
  CO_ASSIGN_OR_RETURN(const int64_t lease, co_await parts_.inner.EnsureLease(call, leader.lease()));
  TxnRequest txn = IfStillLeader(leader);
  auto& put = *txn.add_success()->mutable_request_put();
  put.set_key(leader.key());
  put.set_value(std::move(*request.mutable_value()));
  put.set_lease(lease);
  const auto response = co_await parts_.inner.Txn(call, std::move(txn));
  if (!response.ok()) co_return WithOriginalDetails(response.status());
  if (!response->succeeded()) co_return NotLeader();
  co_return WithHeaderOf<ProclaimResponse>(*response);
}

Task<LeaderResponse> ElectionService::Leader(const Call& call, LeaderRequest request) {
  etcdserverpb::RangeRequest range = OldestUnder(PrefixOf(request.name()));
  CO_ASSIGN_OR_RETURN(const auto oldest, co_await parts_.inner.Range(call, std::move(range)));
  if (oldest.kvs().empty()) co_return NoLeader();
  auto response = WithHeaderOf<LeaderResponse>(oldest);
  *response.mutable_kv() = oldest.kvs(0);
  co_return response;
}

void ElectionService::Observe(const Call& call, LeaderRequest request,
                              Writer<LeaderResponse>* writer) {
  const auto observer = std::make_shared<Observer>(parts_, call, request.name(), writer);
  observer->EndOnCancel();
  parts_.waiting.Add(observer);
  observer->LookUp();
}

Task<ResignResponse> ElectionService::Resign(const Call& call, ResignRequest request) {
  if (!request.has_leader()) co_return NoLeaderKey();
  TxnRequest txn = IfStillLeader(request.leader());
  txn.add_success()->mutable_request_delete_range()->set_key(request.leader().key());
  const auto response = co_await parts_.inner.Txn(call, std::move(txn));
  if (!response.ok()) co_return WithOriginalDetails(response.status());
  co_return WithHeaderOf<ResignResponse>(*response);
}

}  // namespace kv::api
