#include "server/services/lock/lock_service.h"

#include <utility>

#include "server/services/common/answers.h"

namespace kv::api {

using etcdserverpb::DeleteRangeRequest;
using etcdserverpb::DeleteRangeResponse;
using v3lockpb::LockRequest;
using v3lockpb::LockResponse;
using v3lockpb::UnlockRequest;
using v3lockpb::UnlockResponse;

void LockService::Lock(const Call& call, LockRequest request, Writer<LockResponse>* writer) {
  queue_->Acquire(
      call,
      {.kind = PlaceRequest::Kind::kLock,
       .name = std::move(*request.mutable_name()),
       .lease = request.lease(),
       .value = {}},
      [writer](auto gone) { writer->OnGone(std::move(gone)); },
      [writer](absl::StatusOr<Place> place) {
        if (!place.ok()) return writer->Finish(place.status());
        LockResponse response;
        *response.mutable_header() = std::move(place->header);
        response.set_key(std::move(place->key));
        WriteLast(writer, std::move(response));
      });
}

void LockService::Unlock(const Call& call, const UnlockRequest& request,
                         Done<UnlockResponse> done) {
  DeleteRangeRequest deletion;
  deletion.set_key(request.key());
  inner_->Delete(call, std::move(deletion),
                 Mapped<DeleteRangeResponse>(std::move(done),
                                             WithHeaderOf<UnlockResponse, DeleteRangeResponse>));
}

}  // namespace kv::api
