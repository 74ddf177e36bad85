#include "server/api/services/native/native_kv_service.h"

#include <algorithm>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "base/text.h"
#include "proto/error_details.h"
#include "proto/internal/wire_writer.h"
#include "server/api/services/common/responses.h"
#include "server/api/services/kv/page_stream.h"
#include "server/api/services/native/native_errors.h"

namespace kv::api {
namespace {

namespace v1 = kvd::v1;
using etcdserverpb::RangeRequest;
using etcdserverpb::RangeResponse;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;

// The smallest key. As a range end, it means "up to the last key".
constexpr std::string_view kZeroByte("\0", 1);

void MoveToPair(mvccpb::KeyValue& from, v1::Pair& pair) {
  pair.set_key(std::move(*from.mutable_key()));
  pair.set_value(std::move(*from.mutable_value()));
  pair.set_create_revision(from.create_revision());
  pair.set_mod_revision(from.mod_revision());
  pair.set_version(from.version());
  pair.set_expires(from.lease() != 0);
}

Encoded<v1::GetResponse> EncodeGetResponse(const KeyRead& read, uint64_t cluster_id) {
  const auto write_pair = [&read, &record = *read.record](auto& out) {
    wire::WriteBytes(out, v1::Pair::kKeyFieldNumber, read.key);
    wire::WriteBytes(out, v1::Pair::kValueFieldNumber, record.value);
    wire::WriteInteger(out, v1::Pair::kCreateRevisionFieldNumber, record.create);
    wire::WriteInteger(out, v1::Pair::kModRevisionFieldNumber, record.mod);
    wire::WriteInteger(out, v1::Pair::kVersionFieldNumber, record.version);
    wire::WritePresentInteger(out, v1::Pair::kExpiresFieldNumber, record.lease != 0);
  };
  Encoded<v1::GetResponse> response;
  wire::Append(response.bytes, [&](auto& out) {
    wire::WriteMessage(out, v1::GetResponse::kPairFieldNumber, write_pair);
    wire::WriteInteger(out, v1::GetResponse::kRevisionFieldNumber, read.revision);
    wire::WriteInteger(out, v1::GetResponse::kClusterIdFieldNumber, cluster_id);
  });
  return response;
}

// An empty `first` or `end` leaves that side unbounded.
RangeRequest RangeBetween(std::string_view first, std::string_view end) {
  RangeRequest range;
  range.set_key(std::string(first.empty() ? kZeroByte : first));
  range.set_range_end(std::string(end.empty() ? kZeroByte : end));
  return range;
}

RangeRequest SpanToRange(const v1::Span& span) {
  if (span.end() != kZeroByte) return RangeBetween(span.first(), span.end());
  // No key sorts before this end, but etcd's API would take it to mean "no upper bound".
  const std::string first = span.first() + '\1';
  return RangeBetween(first, first);
}

absl::StatusOr<RangeRequest> ScanToRange(const v1::ScanRequest& scan) {
  if (scan.range_case() == v1::ScanRequest::RANGE_NOT_SET) {
    return InvalidArgument("a scan needs a prefix or a span; an empty prefix selects all keys");
  }
  if (scan.limit() < 0) return InvalidArgument("limit must not be negative; 0 means no limit");
  RangeRequest range = scan.has_span() ? SpanToRange(scan.span())
                                       : RangeBetween(scan.prefix(), EndOfPrefix(scan.prefix()));
  range.set_limit(scan.limit());
  range.set_revision(scan.revision());
  range.set_keys_only(scan.keys_only());
  range.set_serializable(scan.allow_stale());
  return range;
}

absl::StatusOr<RangeRequest> WatchToRange(const v1::WatchRequest& watch) {
  if (watch.after_revision() < 0) return InvalidArgument("after_revision must not be negative");
  if (watch.target_case() == v1::WatchRequest::kPrefix) {
    return RangeBetween(watch.prefix(), EndOfPrefix(watch.prefix()));
  }
  if (watch.key().empty()) {
    return InvalidArgument("a watch needs a key or a prefix; an empty prefix selects all keys");
  }
  RangeRequest range;
  range.set_key(watch.key());
  return range;
}

absl::Status KeyNotFoundAt(Revision revision) {
  return WithReason(ErrorDetails::REASON_KEY_NOT_FOUND,
                    NotFound("key not found at revision {}", revision));
}

}  // namespace

void NativeKvService::AddTo(RpcService& rpcs) {
  writes_.AddTo(rpcs);
  leases_.AddTo(rpcs);
  rpcs.AddUnary("KV/OpenSession", &native_, &NativeContext::OpenSession);
  rpcs.AddUnary("KV/Get", this, &NativeKvService::Get);
  rpcs.AddUnary("KV/BatchGet", this, &NativeKvService::BatchGet);
  rpcs.AddUnary("KV/GetTtl", this, &NativeKvService::GetTtl);
  rpcs.AddServerStream("KV/Scan", this, &NativeKvService::Scan);
  rpcs.AddServerStream("KV/Watch", this, &NativeKvService::Watch);
  rpcs.AddUnary("KV/Authenticate", this, &NativeKvService::Authenticate);
}

RpcMethod NativeKvService::WithNativeErrors(const Method& rule, RpcMethod method) const {
  method.translate = [complete = std::move(method.translate)](const absl::Status& error) {
    return ToNativeError(complete(error));
  };
  if (rule.effect() != Effect::kAtomic) return method;
  method.start = [this, start = std::move(method.start)](std::shared_ptr<RpcCall> call,
                                                         std::string message) {
    // If there is no leader, give up shortly before the client's deadline. The client then learns
    // that its write was not applied, instead of timing out with an unknown outcome.
    if (parts_.replica.leader() == 0) {
      absl::Duration& timeout = call->call().timeout;
      timeout -= std::min(timeout / 4, absl::Milliseconds(500));
    }
    start(std::move(call), std::move(message));
  };
  return method;
}

template <typename Request>
absl::Status NativeKvService::CheckRead(const Request& request) const {
  if (request.revision() < 0)
    return InvalidArgument("revision must not be negative; 0 means the latest");
  RETURN_IF_ERROR(native_.CheckCluster(request.cluster_id(), absl::StatusCode::kOutOfRange));
  return request.allow_stale() ? absl::OkStatus() : native_.CheckServes();
}

void NativeKvService::Get(const Call& call, v1::GetRequest request,
                          Done<Encoded<v1::GetResponse>> done) {
  absl::Status status = CheckRead(request);
  if (!status.ok()) return std::move(done)(std::move(status));
  RangeRequest range;
  range.set_key(std::move(*request.mutable_key()));
  range.set_revision(request.revision());
  range.set_serializable(request.allow_stale());
  const Revision requested = request.revision();
  const auto respond =
      [this, requested](const KeyRead& read) -> absl::StatusOr<Encoded<v1::GetResponse>> {
    if (read.record == nullptr) return KeyNotFoundAt(requested != 0 ? requested : read.revision);
    return EncodeGetResponse(read, native_.cluster_id());
  };
  parts_.kv.ReadKey(call, std::move(range), Mapped<KeyRead>(std::move(done), respond));
}

void NativeKvService::BatchGet(const Call& call, v1::BatchGetRequest request,
                               Done<v1::BatchGetResponse> done) {
  absl::Status status = CheckRead(request);
  if (!status.ok()) return std::move(done)(std::move(status));
  TxnRequest txn;
  for (std::string& key : *request.mutable_keys()) {
    RangeRequest& range = *txn.add_success()->mutable_request_range();
    range.set_key(std::move(key));
    range.set_revision(request.revision());
    range.set_serializable(request.allow_stale());
  }
  // An empty transaction would be served as a stale read, so add a no-op to make it linearizable.
  if (request.keys().empty() && !request.allow_stale()) txn.add_success()->mutable_request_txn();
  const auto respond = [this](TxnResponse reads) {
    v1::BatchGetResponse response;
    response.set_cluster_id(native_.cluster_id());
    response.set_revision(reads.header().revision());
    for (etcdserverpb::ResponseOp& read : *reads.mutable_responses()) {
      for (mvccpb::KeyValue& found : *read.mutable_response_range()->mutable_kvs()) {
        MoveToPair(found, *response.add_pairs());
      }
    }
    return response;
  };
  parts_.kv.Txn(call, Receive(std::move(txn)), Converted<TxnResponse>(std::move(done), respond));
}

Task<v1::GetTtlResponse> NativeKvService::GetTtl(const Call& call, v1::GetTtlRequest request) {
  CO_RETURN_IF_ERROR(native_.CheckServes());
  RangeRequest range;
  range.set_key(request.key());
  range.set_keys_only(true);
  v1::GetTtlResponse response;
  etcdserverpb::LeaseTimeToLiveRequest query;
  Revision created = 0;  // The key's create_revision in the last iteration.
  // Read the key, then ask for the TTL of its lease. If the lease has ended in between, the key
  // might have been deleted or overwritten, so start over.
  while (true) {
    const absl::StatusOr<KeyRead> read = co_await Await<absl::StatusOr<KeyRead>>(
        [&](auto done) { parts_.kv.ReadKey(call, range, std::move(done)); });
    CO_RETURN_IF_ERROR(read.status());
    if (read->record == nullptr) co_return KeyNotFoundAt(read->revision);
    response.set_cluster_id(native_.cluster_id());
    const int64_t lease = read->record->lease;
    if (lease == 0) co_return response;
    const Revision created_before = std::exchange(created, read->record->create);
    if (lease == query.id()) {
      // The key was deleted during the call and created again, with a lease that reuses the ID.
      if (created != created_before) co_return KeyNotFoundAt(created - 1);
      // The key still has the lease that the last iteration found expired, so it is about to go.
      response.set_ttl_seconds(0);
      co_return response;
    }
    query.set_id(lease);
    const auto encoded = co_await parts_.lease.TimeToLive(call, query);
    CO_RETURN_IF_ERROR(encoded.status());
    etcdserverpb::LeaseTimeToLiveResponse remaining;
    CO_RETURN_IF_ERROR(Decode(encoded->bytes, &remaining));
    if (remaining.ttl() < 0) continue;
    response.set_ttl_seconds(remaining.ttl());
    co_return response;
  }
}

void NativeKvService::Scan(const Call& call, v1::ScanRequest request,
                           Writer<v1::ScanResponse>* writer) {
  absl::StatusOr<RangeRequest> range = ScanToRange(request);
  absl::Status status = range.status();
  status.Update(CheckRead(request));
  if (!status.ok()) return writer->Finish(std::move(status));
  const auto shape = [this, end = range->range_end()](RangeResponse page, Revision revision,
                                                      bool last) {
    v1::ScanResponse response;
    response.set_cluster_id(native_.cluster_id());
    response.set_revision(revision);
    if (last) response.set_more(page.more());
    // `more` means that the limit was reached, so this page has at least one key.
    if (page.more()) {
      response.mutable_remaining()->set_first(page.kvs(page.kvs_size() - 1).key() + '\0');
      if (end != kZeroByte) response.mutable_remaining()->set_end(end);
    }
    for (mvccpb::KeyValue& found : *page.mutable_kvs()) MoveToPair(found, *response.add_pairs());
    return response;
  };
  parts_.kv.SendPages(call, *std::move(range), shape, writer, /*with_leases=*/true)
      .Start(std::bind_front(&Writer<v1::ScanResponse>::Finish, writer));
}

void NativeKvService::Watch(const Call& call, v1::WatchRequest request,
                            Writer<WatchService::Response>* writer) {
  absl::StatusOr<RangeRequest> range = WatchToRange(request);
  if (!range.ok()) return writer->Finish(range.status());
  KeyRange keys = KeyRange::FromRequest(range->key(), range->range_end());
  const bool allows_fragments = request.allow_fragments();
  // Capturing `call` by reference is safe, because it is valid until the writer finishes.
  BeginWatch(call, std::move(request), *std::move(range), writer)
      .Start([this, &call, writer, allows_fragments,
              keys = std::move(keys)](absl::StatusOr<Revision> after) mutable {
        if (!after.ok()) return writer->Finish(after.status());
        parts_.watch.SendChanges(call, std::move(keys), *after, allows_fragments, writer);
      });
}

Task<Revision> NativeKvService::BeginWatch(const Call& call, v1::WatchRequest request,
                                           RangeRequest range,
                                           Writer<WatchService::Response>* writer) {
  CO_RETURN_IF_ERROR(native_.CheckServes());
  CO_RETURN_IF_ERROR(native_.CheckCluster(request.cluster_id(), absl::StatusCode::kOutOfRange));
  Revision after = 0;
  if (request.send_contents()) {
    const auto shape = [this, &after](RangeResponse page, Revision revision, bool last) {
      after = revision;
      v1::WatchResponse part;
      part.set_cluster_id(native_.cluster_id());
      if (last) part.set_revision(revision);
      for (mvccpb::KeyValue& found : *page.mutable_kvs()) MoveToPair(found, *part.add_contents());
      return WatchService::Response{part.SerializeAsString()};
    };
    Task<> contents = parts_.kv.SendPages(call, std::move(range), shape, writer);
    CO_RETURN_IF_ERROR(co_await std::move(contents));
    co_return after;
  }
  // Catch up first, because the client may have got its revision from a member that is ahead.
  CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call));
  CO_RETURN_IF_ERROR(parts_.context.PermissionsOf(call.principal).Check(range));
  const AppliedState state = parts_.store.applied_state();
  const bool resumes = request.start_case() == v1::WatchRequest::kAfterRevision;
  after = resumes ? request.after_revision() : state.revision;
  if (after > state.revision) co_return ToStatus(Error::kFutureRevision);
  if (after + 1 < state.compacted) co_return ToStatus(Error::kCompacted);
  v1::WatchResponse first;
  first.set_revision(after);
  first.set_cluster_id(native_.cluster_id());
  const bool taken = co_await Await<bool>([&](auto on_written) {
    writer->Write(WatchService::Response{first.SerializeAsString()}, std::move(on_written));
  });
  if (!taken) co_return CanceledError();
  co_return after;
}

void NativeKvService::Authenticate(const Call& call, v1::AuthenticateRequest request,
                                   Done<v1::AuthenticateResponse> done) {
  etcdserverpb::AuthenticateRequest login;
  login.set_name(std::move(*request.mutable_user()));
  login.set_password(std::move(*request.mutable_password()));
  const auto respond = [](const etcdserverpb::AuthenticateResponse& logged_in) {
    v1::AuthenticateResponse response;
    response.set_token(logged_in.token());
    return response;
  };
  parts_.auth.Authenticate(call, std::move(login),
                           Mapped<etcdserverpb::AuthenticateResponse>(std::move(done), respond));
}

}  // namespace kv::api
