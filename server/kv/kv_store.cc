#include "server/kv/kv_store.h"

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/kv/ttl_leases.h"

namespace kv {

KvStore::KvStore(std::shared_ptr<Mvcc> map, StateMetadata metadata,
                 std::shared_ptr<StateCorruption> findings)
    : corruption_(std::move(findings)), mvcc_(std::move(map)), metadata_(std::move(metadata)) {}

absl::StatusOr<Mvcc::Current> KvStore::Get(std::string_view key, Revision revision) const {
  if (revision <= 0) return mvcc()->GetCurrent(key);
  ASSIGN_OR_RETURN(const View view, mvcc()->At(revision));
  ASSIGN_OR_RETURN(KeyRecordPtr record, view.Get(key));
  return Mvcc::Current{.record = std::move(record), .revision = view.applied_state().revision};
}

absl::StatusOr<etcdserverpb::RangeResponse> KvStore::Range(
    const etcdserverpb::RangeRequest& request, uint64_t bytes_max, ShouldContinue should_continue,
    View::Meter meter) const {
  const std::shared_ptr<const Mvcc> map = mvcc();
  etcdserverpb::RangeResponse response;
  if (ReadsOneCurrentKey(request)) {
    ASSIGN_OR_RETURN(const Mvcc::Current current, map->GetCurrent(request.key()));
    response.mutable_header()->set_revision(current.revision);
    RETURN_IF_ERROR(AnswerOneKey(current.record.get(), request, bytes_max, response));
    return response;
  }
  const KeyRange range = KeyRange::FromRequest(request.key(), request.range_end());
  ASSIGN_OR_RETURN(const View view, map->At(request.revision(), &range));
  response.mutable_header()->set_revision(view.applied_state().revision);
  const View read = view.WithCancel(std::move(should_continue)).WithMeter(std::move(meter));
  RETURN_IF_ERROR(AnswerRange(ReadSource(read), request, bytes_max, response));
  return response;
}

absl::StatusOr<std::unique_ptr<RangePages>> KvStore::OpenRange(etcdserverpb::RangeRequest request,
                                                               uint64_t page_bytes,
                                                               ShouldContinue should_continue,
                                                               uint64_t sort_bytes_max,
                                                               View::Meter sort_meter) const {
  const KeyRange range = KeyRange::FromRequest(request.key(), request.range_end());
  ASSIGN_OR_RETURN(const View view, mvcc()->At(request.revision(), &range));
  return std::make_unique<RangePages>(
      view.WithCancel(std::move(should_continue)).WithMeter(std::move(sort_meter)),
      std::move(request), page_bytes, sort_bytes_max);
}

std::shared_ptr<const Users> KvStore::users() const {
  const MutexLock lock(mutex_);
  return metadata_.users;
}

std::shared_ptr<const TokenExpiries> KvStore::token_expiries() const {
  const MutexLock lock(mutex_);
  return metadata_.token_expiries;
}

Permissions KvStore::PermissionsWithLeases(const Principal& principal) const {
  auto find = [map = mvcc(), view = Latest()](
                  int64_t lease,
                  std::string_view from) -> absl::StatusOr<std::optional<std::string>> {
    // kvd shares a TTL lease among unrelated keys (ttl_leases.h). Clients can't renew or revoke it,
    // so they need no permission for its other keys.
    if (IsTtlLease(lease) && IsTtlLease(map->FindLease(lease).value_or(Lease()))) {
      return std::optional<std::string>();
    }
    return view.FindAttached(lease, from);
  };
  return {users(), principal, std::move(find)};
}

raft::Members KvStore::members() const {
  const MutexLock lock(mutex_);
  return metadata_.members;
}

uint32_t KvStore::cluster_version() const {
  const MutexLock lock(mutex_);
  return metadata_.cluster_version;
}

std::shared_ptr<const MaintenanceState> KvStore::maintenance() const {
  const MutexLock lock(mutex_);
  return metadata_.maintenance;
}

std::string KvStore::Ancestors() const {
  return Latest().GetMetadata(kAncestorsRow).value_or(std::nullopt).value_or("");
}

raft::Health KvStore::health() const {
  const StateCorruption::Kind kind = corruption();
  if (kind == StateCorruption::Kind::kNone) return raft::Health::kHealthy;
  return kind < StateCorruption::Kind::kStalled ? raft::Health::kCorrupt : raft::Health::kStalled;
}

void KvStore::SetApplyListener(std::shared_ptr<ApplyListener> listener) {
  const MutexLock lock(mutex_);
  apply_listener_.swap(listener);
}

std::shared_ptr<Mvcc> KvStore::mutable_mvcc() const {
  const MutexLock lock(mutex_);
  return mvcc_;
}

std::shared_ptr<ApplyListener> KvStore::apply_listener() const {
  const MutexLock lock(mutex_);
  return apply_listener_;
}

StateMetadata KvStore::metadata() const {
  const MutexLock lock(mutex_);
  return metadata_;
}

void KvStore::PublishUsers(std::shared_ptr<const Users> next) {
  const MutexLock lock(mutex_);
  metadata_.users = std::move(next);
}

void KvStore::PublishTokenExpiries(std::shared_ptr<const TokenExpiries> next) {
  const MutexLock lock(mutex_);
  metadata_.token_expiries = std::move(next);
}

void KvStore::PublishMetadata(const StateMetadata& next) {
  const MutexLock lock(mutex_);
  metadata_ = next;
}

std::shared_ptr<Mvcc> KvStore::Replace(std::shared_ptr<Mvcc> map, StateMetadata next) {
  const MutexLock lock(mutex_);
  metadata_ = std::move(next);
  return std::exchange(mvcc_, std::move(map));
}

}  // namespace kv
