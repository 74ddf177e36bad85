#include "client/range_reader.h"

#include <algorithm>

#include "base/status.h"

namespace kv::client {
namespace {

constexpr size_t kPageBytes = 1 << 20;
constexpr int64_t kPageKeysMax = 5000;
constexpr size_t kPairBytes = 32;  // Approximate overhead of a pair in a response.

}  // namespace

RangeReader::RangeReader(RpcClient* client, pb::RangeRequest request, CallOptions call)
    : client_(client),
      request_(std::move(request)),
      call_(call),
      left_(request_.limit() > 0 ? request_.limit() : INT64_MAX) {}

absl::StatusOr<const mvccpb::KeyValue*> RangeReader::Next() {
  if (at_ == page_.kvs_size() && more_) {
    RETURN_IF_ERROR(LoadPage());
  }
  if (at_ == page_.kvs_size()) return nullptr;
  return &page_.kvs(at_++);
}

CallResult<pb::RangeResponse> RangeReader::RequestPage() {
  for (;;) {
    request_.set_limit(std::min(page_keys_, left_));
    // If the page exceeds the response limit or times out, retry with an eighth of the keys. Its
    // values may be much larger than those of the previous page.
    CallOptions call = call_;
    // No diagnosis is needed, since a timeout is retried.
    if (!first_ && request_.limit() > 1) call.diagnose = false;
    auto answer = client_->CallAndWait(kRange, request_, call);
    const bool too_much = absl::IsResourceExhausted(answer.status) ||
                          (absl::IsDeadlineExceeded(answer.status) && !first_);
    if (!too_much || request_.limit() == 1) return answer;
    page_keys_ = std::max<int64_t>(1, request_.limit() / 8);
  }
}

absl::Status RangeReader::LoadPage() {
  auto answer = RequestPage();
  RETURN_IF_ERROR(answer.status);
  RETURN_IF_ERROR(cluster_.Check(answer.response.header()));
  page_ = std::move(answer.response);
  at_ = 0;
  if (request_.revision() == 0) request_.set_revision(page_.header().revision());
  if (first_) total_ = page_.count();
  first_ = false;
  left_ -= page_.kvs_size();
  more_ = page_.more() && page_.kvs_size() > 0 && left_ > 0;
  if (!more_) return absl::OkStatus();
  request_.set_key(page_.kvs(page_.kvs_size() - 1).key() + std::string(1, '\0'));
  size_t bytes = 0;
  for (const mvccpb::KeyValue& pair : page_.kvs()) {
    bytes += pair.key().size() + pair.value().size() + kPairBytes;
  }
  const auto fitting =
      static_cast<int64_t>(static_cast<size_t>(page_.kvs_size()) * kPageBytes / bytes);
  page_keys_ = std::clamp<int64_t>(fitting, 1, std::min(kPageKeysMax, page_keys_ * 8));
  return absl::OkStatus();
}

}  // namespace kv::client
