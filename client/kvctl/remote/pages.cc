#include "client/kvctl/remote/pages.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "client/kvctl/cli/session.h"

namespace kv::kvctl {
namespace {

constexpr size_t kPageBytes = 1 << 20;
constexpr int64_t kPageKeysMax = 5000;
constexpr int64_t kPartKeys = 10'000;
constexpr size_t kPairBytes = 32;  // Approximate overhead of a pair in a response.

}  // namespace

Pages::Pages(client::RpcClient* client, pb::RangeRequest request, client::CallOptions call)
    : client_(client),
      request_(std::move(request)),
      call_(call),
      left_(request_.limit() > 0 ? request_.limit() : INT64_MAX) {}

absl::StatusOr<const mvccpb::KeyValue*> Pages::Next() {
  if (at_ == page_.kvs_size() && more_) {
    RETURN_IF_ERROR(LoadPage());
  }
  if (at_ == page_.kvs_size()) return nullptr;
  return &page_.kvs(at_++);
}

client::Answer<pb::RangeResponse> Pages::RequestPage() {
  for (;;) {
    request_.set_limit(std::min(page_keys_, left_));
    // If the page exceeds the response limit or times out, retry with an eighth of the keys. Its
    // values may be much larger than those of the previous page.
    client::CallOptions call = call_;
    if (!first_ && request_.limit() > 1) call.diagnose = false;  // A timeout is retried.
    auto answer = client_->CallAndWait(client::kRange, request_, call);
    const bool too_much = absl::IsResourceExhausted(answer.status) ||
                          (absl::IsDeadlineExceeded(answer.status) && !first_);
    if (!too_much || request_.limit() == 1) return answer;
    page_keys_ = std::max<int64_t>(1, request_.limit() / 8);
  }
}

absl::Status Pages::LoadPage() {
  if (progress_ && !first_) {
    progress_->Show(fmt::format(
        "{} {} of {} keys", ProgressBar(static_cast<double>(read_) / static_cast<double>(total_)),
        read_, total_));
  }
  auto answer = RequestPage();
  if (!answer.ok()) {
    std::string text = ErrorText(answer);
    if (IsCompactedError(answer.status)) {
      text +=
          fmt::format(" (revision {}); run the command again to read a newer revision", revision());
    }
    return absl::Status(answer.status.code(), text);
  }
  page_ = std::move(answer.response);
  at_ = 0;
  if (request_.revision() == 0) request_.set_revision(page_.header().revision());
  if (std::exchange(first_, false)) total_ = page_.count();
  left_ -= page_.kvs_size();
  more_ = page_.more() && page_.kvs_size() > 0 && left_ > 0;
  if (!more_) {
    progress_.reset();
    return absl::OkStatus();
  }
  read_ += page_.kvs_size();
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

client::Answer<pb::DeleteRangeResponse> DeleteInParts(client::RpcClient* client,
                                                      const pb::DeleteRangeRequest& request,
                                                      const client::CallOptions& call) {
  client::Answer<pb::DeleteRangeResponse> whole;
  pb::RangeRequest first;  // Finds the keys of the next part.
  first.set_key(request.key());
  first.set_range_end(request.range_end());
  first.set_keys_only(true);
  first.set_limit(kPartKeys);
  for (bool more = true; more;) {
    const auto found = client->CallAndWait(client::kRange, first, call);
    if (!found.ok()) {
      whole.status = found.status;
      whole.outcome = client::WriteOutcome::kNotDone;
      whole.endpoint = found.endpoint;
      return whole;
    }
    more = found.response.more() && found.response.kvs_size() > 0;
    pb::DeleteRangeRequest part = request;
    part.set_key(first.key());
    if (more) part.set_range_end(found.response.kvs().rbegin()->key() + '\0');
    pb::DeleteRangeResponse so_far = std::move(whole.response);
    whole = client->CallAndWait(client::kDeleteRange, part, call);
    const int64_t deleted = so_far.deleted() + whole.response.deleted();
    so_far.MergeFrom(whole.response);
    so_far.set_deleted(deleted);
    whole.response = std::move(so_far);
    if (whole.ok()) {
      first.set_key(part.range_end());
    } else if (found.response.kvs_size() > 1 &&
               absl::StrContains(whole.status.message(), "--in-parts")) {
      first.set_limit(found.response.kvs_size() / 2);  // Too large: retry with half the keys.
      more = true;
    } else {
      break;
    }
  }
  return whole;
}

}  // namespace kv::kvctl
