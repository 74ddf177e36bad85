#include "server/api/services/kv/native_kv_service.h"

#include <string>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "server/api/services/common/in_process_client.h"
#include "server/api/services/common/responses.h"
#include "server/api/services/kv/page_stream.h"

namespace kv::api {
namespace {

using etcdserverpb::DeleteRangeRequest;
using etcdserverpb::DeleteRangeResponse;
using etcdserverpb::RangeRequest;
using etcdserverpb::RangeResponse;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;
using kvd::v1::DeleteRequest;
using kvd::v1::DeleteResponse;
using kvd::v1::GetRequest;
using kvd::v1::GetResponse;
using kvd::v1::ScanRequest;
using kvd::v1::ScanResponse;

constexpr std::string_view kEnd("\0", 1);  // etcd's range end for "up to the last key".

// The error of a write whose if_mod_revision did not match. Nothing was changed.
absl::Status ConditionFailed(int64_t expected, int64_t store_revision) {
  if (expected == 0) {
    return FailedPrecondition(
        "the key already exists at revision {}; read it and pass its mod_revision", store_revision);
  }
  return FailedPrecondition(
      "the key's mod_revision at revision {} is not {}; read the key and try again", store_revision,
      expected);
}

void FillPair(mvccpb::KeyValue* kv, kvd::v1::Pair* pair) {
  pair->set_key(std::move(*kv->mutable_key()));
  pair->set_value(std::move(*kv->mutable_value()));
  pair->set_create_revision(kv->create_revision());
  pair->set_mod_revision(kv->mod_revision());
  pair->set_version(kv->version());
}

absl::StatusOr<RangeRequest> ToRange(const ScanRequest& scan) {
  RangeRequest range;
  switch (scan.range_case()) {
    case ScanRequest::kPrefix:
      range.set_key(scan.prefix());
      range.set_range_end(EndOfPrefix(scan.prefix()));
      break;
    case ScanRequest::kSpan:
      range.set_key(scan.span().first());
      range.set_range_end(scan.span().end());
      break;
    case ScanRequest::RANGE_NOT_SET:
      return InvalidArgument("a scan needs a prefix or a span; an empty prefix selects all keys");
  }
  if (range.key().empty()) range.set_key(std::string(kEnd));
  if (range.range_end().empty()) range.set_range_end(std::string(kEnd));
  if (scan.limit() < 0 || scan.revision() < 0) {
    return InvalidArgument(
        "limit and revision must not be negative; 0 means no limit, and the newest revision");
  }
  range.set_limit(scan.limit());
  range.set_revision(scan.revision());
  range.set_keys_only(scan.keys_only());
  range.set_serializable(scan.allow_stale());
  return range;
}

absl::StatusOr<GetResponse> ToGetResponse(RangeResponse range) {
  const int64_t revision = range.header().revision();
  if (range.kvs().empty()) return NotFound("key not found at revision {}", revision);
  GetResponse response;
  response.set_revision(revision);
  FillPair(range.mutable_kvs(0), response.mutable_pair());
  return response;
}

ScanResponse ToScanned(RangeResponse page, Revision revision, bool) {
  ScanResponse response;
  response.set_revision(revision);
  for (mvccpb::KeyValue& kv : *page.mutable_kvs()) FillPair(&kv, response.add_pairs());
  return response;
}

}  // namespace

void NativeKvService::Put(const Call& call, kvd::v1::PutRequest request,
                          Done<kvd::v1::PutResponse> done) {
  etcdserverpb::PutRequest put;
  put.set_key(request.key());
  put.set_value(std::move(*request.mutable_value()));
  const auto answer = [](const auto& put_or_txn) {
    kvd::v1::PutResponse response;
    response.set_revision(put_or_txn.header().revision());
    return response;
  };
  if (!request.has_if_mod_revision()) {
    return kv_->Put(call, Receive(std::move(put)),
                    Converted<etcdserverpb::PutResponse>(std::move(done), answer));
  }
  const int64_t expected = request.if_mod_revision();
  TxnRequest txn = IfPutAt(request.key(), expected);
  *txn.add_success()->mutable_request_put() = std::move(put);
  const auto convert = [=](const TxnResponse& response) -> absl::StatusOr<kvd::v1::PutResponse> {
    if (!response.succeeded()) return ConditionFailed(expected, response.header().revision());
    return answer(response);
  };
  kv_->Txn(call, Receive(std::move(txn)), Converted<TxnResponse>(std::move(done), convert));
}

void NativeKvService::Get(const Call& call, GetRequest request, Done<GetResponse> done) {
  if (request.revision() < 0) {
    return std::move(done)(InvalidArgument("revision must not be negative; 0 means the newest"));
  }
  RangeRequest range;
  range.set_key(request.key());
  range.set_revision(request.revision());
  range.set_serializable(request.allow_stale());
  kv_->Range(call, std::move(range), Converted<RangeResponse>(std::move(done), ToGetResponse));
}

void NativeKvService::Delete(const Call& call, DeleteRequest request, Done<DeleteResponse> done) {
  DeleteRangeRequest deletion;
  deletion.set_key(request.key());
  const auto answer = [](bool deleted, int64_t revision) {
    DeleteResponse response;
    response.set_deleted(deleted);
    response.set_revision(revision);
    return response;
  };
  if (!request.has_if_mod_revision()) {
    const auto convert = [answer](const DeleteRangeResponse& response) {
      return answer(response.deleted() > 0, response.header().revision());
    };
    return kv_->DeleteRange(call, Receive(std::move(deletion)),
                            Converted<DeleteRangeResponse>(std::move(done), convert));
  }
  const int64_t expected = request.if_mod_revision();
  TxnRequest txn = IfPutAt(request.key(), expected);
  *txn.add_success()->mutable_request_delete_range() = std::move(deletion);
  const auto convert = [=](const TxnResponse& response) -> absl::StatusOr<DeleteResponse> {
    const int64_t revision = response.header().revision();
    if (!response.succeeded()) return ConditionFailed(expected, revision);
    return answer(response.responses(0).response_delete_range().deleted() > 0, revision);
  };
  kv_->Txn(call, Receive(std::move(txn)), Converted<TxnResponse>(std::move(done), convert));
}

void NativeKvService::Scan(const Call& call, ScanRequest request, Writer<ScanResponse>* writer) {
  if (!request.allow_stale() && context_->learner()) {
    return writer->Finish(ToStatus(Error::kNotSupportedForLearner));
  }
  absl::StatusOr<RangeRequest> range = ToRange(request);
  if (!range.ok()) return writer->Finish(range.status());
  kv_->SendPages(call, *std::move(range), ToScanned, writer)
      .Start(std::bind_front(&Writer<ScanResponse>::Finish, writer));
}

}  // namespace kv::api
