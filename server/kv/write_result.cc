#include "server/kv/write_result.h"

#include <algorithm>
#include <charconv>
#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "proto/error_details.h"
#include "server/kv/errors.h"

namespace kv {
namespace {

// The length of the lowest 64-bit integer.
constexpr size_t kCounterBytesMax = 20;

// The results of commands depend on this syntax, so it must not follow that of flags or files.
std::optional<int64_t> ParseCounter(std::string_view text) {
  int64_t number = 0;
  const auto [end, error] = std::from_chars(text.begin(), text.end(), number);
  return error == std::errc() && end == text.end() ? std::optional(number) : std::nullopt;
}

}  // namespace

kvd::internal::WriteResult ResultOfTxn(const Compares& compares,
                                       const etcdserverpb::TxnResponse& response) {
  kvd::internal::WriteResult result;
  result.mutable_header()->set_revision(response.header().revision());
  if (response.succeeded()) {
    for (const etcdserverpb::ResponseOp& op : response.responses()) {
      result.set_number(result.number() + op.response_delete_range().deleted());
    }
    return result;
  }
  result.set_failed_compare(0);
  for (int i = 0; i < std::min(compares.size(), response.responses_size()); ++i) {
    const auto& found = response.responses(i).response_range().kvs();
    const mvccpb::KeyValue& key = found.empty() ? mvccpb::KeyValue::default_instance() : found[0];
    const etcdserverpb::Compare& compare = compares[i];
    const bool holds = compare.target() == etcdserverpb::Compare::MOD
                           ? key.mod_revision() == compare.mod_revision()
                           : key.create_revision() == compare.create_revision();
    if (holds) continue;
    result.set_failed_compare(i);
    result.set_mod_revision(key.mod_revision());
    break;
  }
  return result;
}

absl::StatusOr<int64_t> ResolveIncrement(Batch& batch, etcdserverpb::TxnRequest& request) {
  if (request.success_size() != 1) return MalformedCommandError("increment");
  etcdserverpb::PutRequest& put = *request.mutable_success(0)->mutable_request_put();
  const std::optional<int64_t> delta = ParseCounter(put.value());
  if (!delta) return MalformedCommandError("increment");
  if (request.compare_size() > 1) return MalformedCommandError("increment");
  // A former holder of the lock must learn that it has lost it, and nothing about the value.
  for (const etcdserverpb::Compare& fence : request.compare()) {
    const KeyRecordPtr lock = batch.Get(fence.key());
    if ((lock == nullptr ? 0 : lock->create) != fence.create_revision()) return 0;
  }
  const KeyRecordPtr old = batch.Get(put.key());
  std::optional<int64_t> before = 0;
  if (old != nullptr) {
    before = old->value_bytes() > kCounterBytesMax ? std::nullopt : ParseCounter(old->value);
  }
  if (!before) {
    return WithReason(ErrorDetails::REASON_NOT_A_NUMBER,
                      FailedPrecondition("the value is not a decimal 64-bit integer without spaces "
                                         "or a line break; nothing was changed"));
  }
  int64_t sum = 0;
  if (__builtin_add_overflow(*before, *delta, &sum)) {
    return WithReason(
        ErrorDetails::REASON_OVERFLOW,
        FailedPrecondition("the sum would not fit into 64 bits; nothing was changed"));
  }
  put.set_value(std::to_string(sum));
  put.set_ignore_lease(old != nullptr);
  put.set_prev_kv(false);
  return sum;
}

}  // namespace kv
