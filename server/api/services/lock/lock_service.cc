#include "server/api/services/lock/lock_service.h"

#include <utility>

#include "proto/error_details.h"
#include "server/api/services/common/in_process_client.h"
#include "server/api/services/common/responses.h"

namespace kv::api {

using etcdserverpb::DeleteRangeRequest;
using v3lockpb::LockRequest;
using v3lockpb::LockResponse;
using v3lockpb::UnlockRequest;
using v3lockpb::UnlockResponse;

void LockService::Lock(const Call& call, LockRequest request, Writer<LockResponse>* writer) {
  WaitInQueue(
      parts_, call,
      {.kind = QueueRequest::Kind::kLock,
       .name = std::move(*request.mutable_name()),
       .lease = request.lease(),
       .value = {}},
      [writer](auto gone) { writer->OnCancel(std::move(gone)); },
      [writer](absl::StatusOr<QueueEntry> entry) {
        if (!entry.ok()) return writer->Finish(entry.status());
        LockResponse response;
        *response.mutable_header() = std::move(entry->header);
        response.set_key(std::move(entry->key));
        WriteLast(writer, std::move(response));
      });
}

Task<UnlockResponse> LockService::Unlock(const Call& call, UnlockRequest request) {
  DeleteRangeRequest deletion;
  deletion.set_key(std::move(*request.mutable_key()));
  const auto deleted = co_await parts_.inner.Delete(call, std::move(deletion));
  if (!deleted.ok()) {
    // etcd's code for every failure is Unknown, but the outcome is that of the deletion.
    co_return WithDetails(deleted.status(), DetailsOf(WithOriginalCode(deleted.status())));
  }
  co_return WithHeaderOf<UnlockResponse>(*deleted);
}

}  // namespace kv::api
