#include "client/cpp/range_reader.h"

#include <algorithm>

#include "base/status.h"

namespace kv::client {
namespace {

constexpr size_t kPageBytes = 1 << 20;
constexpr int64_t kPageKeysMax = 5000;
constexpr size_t kPairOverheadBytes = 32;  // Approximate overhead of a pair in a response.

}  // namespace

RangeReader::RangeReader(RpcClient* client, pb::RangeRequest request, CallOptions call,
                         int64_t first_page_keys)
    : client_(client),
      request_(std::move(request)),
      call_(call),
      pairs_left_(request_.limit() > 0 ? request_.limit() : INT64_MAX),
      keys_per_page_(first_page_keys) {}

absl::StatusOr<const mvccpb::KeyValue*> RangeReader::Next() {
  if (next_index_ == page_.kvs_size() && more_) {
    RETURN_IF_ERROR(LoadPage());
  }
  if (next_index_ == page_.kvs_size()) return nullptr;
  return &page_.kvs(next_index_++);
}

CallResult<pb::RangeResponse> RangeReader::RequestPage() {
  for (;;) {
    request_.set_limit(std::min(keys_per_page_, pairs_left_));
    // If the page exceeds the response limit or times out, retry with an eighth of the keys. Its
    // values may be much larger than those of the previous page.
    CallOptions call = call_;
    // Don't look for the cause of a failure if a timeout would be retried below.
    if (!on_first_page_ && request_.limit() > 1) call.diagnose = false;
    auto answer = client_->CallAndWait(kRange, request_, call);
    const bool page_too_large = absl::IsResourceExhausted(answer.status) ||
                                (absl::IsDeadlineExceeded(answer.status) && !on_first_page_);
    if (!page_too_large || request_.limit() == 1) return answer;
    keys_per_page_ = std::max<int64_t>(1, request_.limit() / 8);
  }
}

absl::Status RangeReader::LoadPage() {
  auto answer = RequestPage();
  RETURN_IF_ERROR(answer.status);
  RETURN_IF_ERROR(cluster_.Check(answer.response.header()));
  page_ = std::move(answer.response);
  next_index_ = 0;
  if (request_.revision() == 0) request_.set_revision(page_.header().revision());
  if (on_first_page_) total_ = page_.count();
  on_first_page_ = false;
  pairs_left_ -= page_.kvs_size();
  more_ = page_.more() && page_.kvs_size() > 0 && pairs_left_ > 0;
  if (!more_) return absl::OkStatus();
  request_.set_key(page_.kvs(page_.kvs_size() - 1).key() + std::string(1, '\0'));
  // Size the next page to about kPageBytes, but let the key count grow at most eightfold.
  size_t bytes = 0;
  for (const mvccpb::KeyValue& pair : page_.kvs()) {
    bytes += pair.key().size() + pair.value().size() + kPairOverheadBytes;
  }
  const auto keys_that_fit =
      static_cast<int64_t>(static_cast<size_t>(page_.kvs_size()) * kPageBytes / bytes);
  keys_per_page_ =
      std::clamp<int64_t>(keys_that_fit, 1, std::min(kPageKeysMax, keys_per_page_ * 8));
  return absl::OkStatus();
}

}  // namespace kv::client
