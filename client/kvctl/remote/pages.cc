#include "client/kvctl/remote/pages.h"

#include <fmt/format.h>

#include <utility>

#include "client/cpp/backend.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

constexpr int64_t kKeysPerDeletion = 10'000;

}  // namespace

absl::StatusOr<const mvccpb::KeyValue*> Pages::Next() {
  // Update the progress bar before fetching each page after the first.
  if (progress_ && read_ > 0 && ends_page() && !on_last_page()) {
    const std::string bar = ProgressBar(read_, static_cast<uint64_t>(total()));
    progress_->Show(fmt::format("{} {} of {} keys", bar, read_, total()));
  }
  auto pair = RangeReader::Next();
  ++read_;
  if (on_last_page()) progress_.reset();
  if (pair.ok()) return pair;
  std::string text = ErrorText(pair.status(), client::WriteOutcome::kNotDone, "");
  if (kvd::IsCompacted(pair.status()) && !client::ClusterIdGuard::IsMismatch(pair.status())) {
    text +=
        fmt::format(" (revision {}); run the command again to read a newer revision", revision());
  }
  return Annotate(pair.status(), "{}", text);
}

client::CallResult<pb::DeleteRangeResponse> DeleteInParts(client::RpcClient* client,
                                                          const pb::DeleteRangeRequest& request,
                                                          const client::CallOptions& call) {
  client::CallResult<pb::DeleteRangeResponse> whole;
  // Each round lists the keys of one batch, and then deletes up to the last of those keys.
  pb::RangeRequest next_keys = client::RequestFor({request.key(), request.range_end()});
  next_keys.set_keys_only(true);
  next_keys.set_limit(kKeysPerDeletion);
  for (bool more = true; more;) {
    const auto found = client->CallAndWait(client::kRange, next_keys, call);
    if (!found.ok()) {
      return {found.status, client::WriteOutcome::kNotDone, whole.response, found.endpoint};
    }
    more = found.response.more() && found.response.kvs_size() > 0;
    pb::DeleteRangeRequest part = request;
    part.set_key(next_keys.key());
    if (more) part.set_range_end(found.response.kvs().rbegin()->key() + '\0');
    // Keep this batch's status, but add its response to those of the earlier batches.
    pb::DeleteRangeResponse so_far = std::move(whole.response);
    whole = client->CallAndWait(client::kDeleteRange, part, call);
    const int64_t deleted = so_far.deleted() + whole.response.deleted();
    so_far.MergeFrom(whole.response);
    so_far.set_deleted(deleted);
    whole.response = std::move(so_far);
    if (whole.ok()) {
      next_keys.set_key(part.range_end());
    } else if (found.response.kvs_size() > 1 && absl::IsResourceExhausted(whole.status)) {
      next_keys.set_limit(found.response.kvs_size() / 2);  // Too large: retry with half the keys.
      more = true;
    } else {
      break;
    }
  }
  return whole;
}

}  // namespace kv::kvctl
