#include "server/kv/range.h"

#include <algorithm>
#include <compare>
#include <functional>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "proto/etcd/rpc.pb.h"
#include "server/kv/encode.h"

namespace kv {
namespace {

using etcdserverpb::RangeRequest;
using etcdserverpb::RangeResponse;

// Whether to apply the limit before sorting, as etcd 3.7.3 does when no sort order is set.
bool LimitsBeforeSort(const RangeRequest& request) {
  return request.limit() > 0 && request.sort_order() == RangeRequest::NONE && !IsFiltered(request);
}

bool MatchesFilters(const RangeRequest& request, const RecordView& record) {
  const auto at_most = [](int64_t value, int64_t max) { return max == 0 || value <= max; };
  const auto at_least = [](int64_t value, int64_t min) { return min == 0 || value >= min; };
  return at_most(record.mod, request.max_mod_revision()) &&
         at_least(record.mod, request.min_mod_revision()) &&
         at_most(record.create, request.max_create_revision()) &&
         at_least(record.create, request.min_create_revision());
}

uint64_t BytesOf(const mvccpb::KeyValue& kv) {
  return kv.key().size() + kv.value().size() + kKeyValueFrameBytes;
}

// The size of a key-value in the response to `request`. Its value need not have been read.
uint64_t BytesInResponse(const RangeRequest& request, std::string_view key,
                         const RecordView& record) {
  return key.size() + (request.keys_only() ? 0 : record.value_bytes()) + kKeyValueFrameBytes;
}

// Adds key-values to a response, up to a size limit.
class ResponseBuilder {
 public:
  // If `encoded` is given, the key-values are appended to it instead of to `response`.
  ResponseBuilder(const RangeRequest& request, uint64_t bytes_max, RangeResponse& response,
                  std::string* encoded = nullptr)
      : request_(request), bytes_max_(bytes_max), response_(response), encoded_(encoded) {}

  void IncludeLeases() { with_leases_ = true; }

  absl::Status Add(std::string_view key, RecordView record) {
    KV_CHECK(request_.keys_only() || record.has_value(), "a value was not read for a response");
    if (request_.keys_only()) {
      record.value = "";
      // Omit the lease, as etcd 3.7 does for keys_only unless it sorts by value.
      if (request_.sort_target() != RangeRequest::VALUE && !with_leases_) record.lease = 0;
    }
    bytes_ += BytesInResponse(request_, key, record);
    RETURN_IF_ERROR(CheckFits(bytes_));
    if (encoded_ != nullptr) {
      AppendKeyValue(*encoded_, key, record);
    } else {
      FillKeyValue(key, record, *response_.add_kvs());
    }
    return absl::OkStatus();
  }
  absl::Status CheckFits(uint64_t bytes) const {
    return bytes > bytes_max_ ? TooLargeError(bytes_max_) : absl::OkStatus();
  }

 private:
  const RangeRequest& request_;
  const uint64_t bytes_max_;
  RangeResponse& response_;
  std::string* const encoded_;
  uint64_t bytes_ = 0;
  bool with_leases_ = false;
};

// A key-value in the sort buffer.
struct SortEntry {
  std::string key;
  RecordView record;
  std::string value;
};

// Orders by the sort target, then by key, so that all members return the same result.
bool SortsBefore(const RangeRequest& request, const SortEntry& a, const SortEntry& b) {
  const RangeRequest::SortTarget target = request.sort_target();
  std::strong_ordering order = std::strong_ordering::equal;
  if (target == RangeRequest::VERSION) order = a.record.version <=> b.record.version;
  if (target == RangeRequest::CREATE) order = a.record.create <=> b.record.create;
  if (target == RangeRequest::MOD) order = a.record.mod <=> b.record.mod;
  if (target == RangeRequest::VALUE) order = a.value <=> b.value;
  if (order == 0) return a.key < b.key;
  return request.sort_order() == RangeRequest::DESCEND ? order > 0 : order < 0;
}

absl::Status AnswerByKey(const ReadSource& source, const RangeRequest& request,
                         const KeyRange& range, ResponseBuilder builder, RangeResponse& response) {
  const bool filtered = IsFiltered(request);
  const int64_t limit = request.limit();
  const bool descending = request.sort_order() == RangeRequest::DESCEND;
  KeyIterator iterator =
      source.NewIterator(range, descending ? Direction::kDescending : Direction::kAscending);
  int64_t count_in_range = 0;
  int64_t taken = 0;
  const auto add = std::bind_front(&ResponseBuilder::Add, &builder);
  std::optional<ValueReader> values =
      request.keys_only() ? std::nullopt : source.NewValueReader(add);
  while (iterator.Next()) {
    ++count_in_range;
    if (filtered && !MatchesFilters(request, iterator.record())) continue;
    if (limit > 0 && taken == limit) {
      response.set_more(true);
      break;
    }
    if (!request.keys_only() && !values && !iterator.ReadValue()) break;
    const RecordView& record = iterator.record();
    RETURN_IF_ERROR(source.Charge(BytesInResponse(request, iterator.key(), record)));
    RETURN_IF_ERROR(values ? values->Add(iterator.key(), record) : add(iterator.key(), record));
    ++taken;
  }
  RETURN_IF_ERROR(iterator.status());
  if (values) RETURN_IF_ERROR(values->Flush());
  if (response.more()) {
    ASSIGN_OR_RETURN(count_in_range, source.Count(range));
  }
  response.set_count(count_in_range);
  return absl::OkStatus();
}

// Answers a range whose sort target is not the key. With a limit, a max-heap keeps only the first
// `limit` results in memory.
absl::Status AnswerSorted(const ReadSource& source, const RangeRequest& request,
                          const KeyRange& range, ResponseBuilder builder, RangeResponse& response) {
  const bool filtered = IsFiltered(request);
  const int64_t limit = request.limit();
  const bool limit_first = LimitsBeforeSort(request);
  const bool with_value = !request.keys_only() || request.sort_target() == RangeRequest::VALUE;
  const auto order = std::bind_front(SortsBefore, std::cref(request));
  std::vector<SortEntry> entries;
  uint64_t bytes = 0;
  uint64_t charged = 0;  // The high-water mark of `bytes`.
  int64_t count_in_range = 0;
  int64_t matching = 0;
  const auto cost = [](const SortEntry& each) {
    return each.key.size() + each.value.size() + kKeyValueFrameBytes;
  };

  KeyIterator iterator = source.NewIterator(range, Direction::kAscending);
  while (iterator.Next()) {
    ++count_in_range;
    if (filtered && !MatchesFilters(request, iterator.record())) continue;
    ++matching;
    SortEntry next{.key = std::string(iterator.key()), .record = iterator.record(), .value = {}};
    next.record.value = {};
    if (with_value) {
      if (!iterator.ReadValue()) break;
      next.value = iterator.record().value;
    }
    bytes += cost(next);
    entries.push_back(std::move(next));
    if (limit > 0) {
      std::push_heap(entries.begin(), entries.end(), order);
      if (matching > limit) {
        std::pop_heap(entries.begin(), entries.end(), order);
        bytes -= cost(entries.back());
        entries.pop_back();
      }
    }
    RETURN_IF_ERROR(builder.CheckFits(bytes));
    // Charge the memory meter for twice the growth, because the response will copy the entries.
    if (bytes > charged) {
      RETURN_IF_ERROR(source.Charge(2 * (bytes - charged)));
      charged = bytes;
    }
    if (limit_first && matching > limit) break;
  }
  RETURN_IF_ERROR(iterator.status());
  if (limit_first && matching > limit) {
    ASSIGN_OR_RETURN(count_in_range, source.Count(range));
  }
  std::sort(entries.begin(), entries.end(), order);
  for (SortEntry& each : entries) {
    each.record.value = each.value;
    RETURN_IF_ERROR(builder.Add(each.key, each.record));
  }
  response.set_more(limit > 0 && matching > limit);
  response.set_count(count_in_range);
  return absl::OkStatus();
}

}  // namespace

KeyRecordPtr ReadSource::WithValue(KeyRecordPtr record) const {
  return batch_ == nullptr ? record : batch_->WithValue(std::move(record));
}

absl::StatusOr<KeyRecordPtr> ReadSource::Get(std::string_view key) const {
  return view_ != nullptr ? view_->Get(key) : GetWithoutValue(key);
}

absl::StatusOr<KeyRecordPtr> ReadSource::GetWithoutValue(std::string_view key) const {
  if (batch_ != nullptr && at_ == 0) return batch_->Get(key);
  KeyIterator iterator = NewIterator(KeyRange::FromRequest(key, {}), Direction::kAscending);
  if (iterator.Next()) return CopyKeyRecord(iterator.record());
  RETURN_IF_ERROR(iterator.status());
  return nullptr;
}

KeyIterator ReadSource::NewIterator(const KeyRange& range, Direction direction) const {
  if (view_ != nullptr) return view_->NewIterator(range, direction);
  return batch_->NewIterator(range, direction, at_ == 0 ? batch_->read_revision() : at_);
}

absl::StatusOr<int64_t> ReadSource::Count(const KeyRange& range) const {
  if (view_ != nullptr) return view_->Count(range);
  return batch_->Count(range, at_ == 0 ? batch_->read_revision() : at_);
}

bool IsFiltered(const RangeRequest& request) {
  return request.min_mod_revision() != 0 || request.max_mod_revision() != 0 ||
         request.min_create_revision() != 0 || request.max_create_revision() != 0;
}

bool ReadsOneCurrentKey(const RangeRequest& request) {
  return request.range_end().empty() && request.revision() <= 0;
}

void FillKeyValue(std::string_view key, const RecordView& record, mvccpb::KeyValue& kv) {
  kv.set_key(key.data(), key.size());
  kv.set_create_revision(record.create);
  kv.set_mod_revision(record.mod);
  kv.set_version(record.version);
  kv.set_value(record.value.data(), record.value.size());
  kv.set_lease(record.lease);
}

absl::Status AnswerOneKey(const KeyRecord* record, const RangeRequest& request, uint64_t bytes_max,
                          RangeResponse& response, std::string* encoded) {
  if (record == nullptr) return absl::OkStatus();
  response.set_count(1);
  const RecordView view = ViewOf(*record);
  if (request.count_only() || !MatchesFilters(request, view)) return absl::OkStatus();
  return ResponseBuilder(request, bytes_max, response, encoded).Add(request.key(), view);
}

absl::Status AnswerRange(const ReadSource& source, const RangeRequest& request, uint64_t bytes_max,
                         RangeResponse& response) {
  if (request.range_end().empty()) {
    ASSIGN_OR_RETURN(KeyRecordPtr record, source.Get(request.key()));
    // Load the value and charge for its memory only if the key-value goes into the response.
    const bool returned =
        record != nullptr && !request.count_only() && MatchesFilters(request, ViewOf(*record));
    if (returned && !request.keys_only()) record = source.WithValue(std::move(record));
    if (returned) {
      RETURN_IF_ERROR(source.Charge(BytesInResponse(request, request.key(), ViewOf(*record))));
    }
    return AnswerOneKey(record.get(), request, bytes_max, response);
  }
  const KeyRange range = KeyRange::FromRequest(request.key(), request.range_end());
  if (request.count_only()) {
    ASSIGN_OR_RETURN(const int64_t count, source.Count(range));
    response.set_count(count);
    return absl::OkStatus();
  }
  const ResponseBuilder builder(request, bytes_max, response);
  if (request.sort_target() == RangeRequest::KEY) {
    return AnswerByKey(source, request, range, builder, response);
  }
  return AnswerSorted(source, request, range, builder, response);
}

absl::StatusOr<RangeSize> MeasureRange(const View& view, const RangeRequest& request,
                                       RangeSize most) {
  RangeSize size;
  if (request.count_only()) return size;
  const bool in_key_order = request.sort_target() == RangeRequest::KEY;
  const bool descending = request.sort_order() == RangeRequest::DESCEND;
  const int64_t limit = request.limit() > 0 ? request.limit() : INT64_MAX;
  // If the limit applies after sorting, the returned keys are unknown here, so count no bytes.
  const bool limits_after_sort = !in_key_order && request.limit() > 0 && !LimitsBeforeSort(request);
  KeyIterator iterator =
      view.NewIterator(KeyRange::FromRequest(request.key(), request.range_end()),
                       descending && in_key_order ? Direction::kDescending : Direction::kAscending);
  for (int64_t taken = 0; taken < limit && iterator.Next();) {
    size.keys += RowMeter::RowsOf(iterator.key());
    if (size.keys > most.keys) break;
    if (limits_after_sort || !MatchesFilters(request, iterator.record())) continue;
    ++taken;
    size.bytes += BytesInResponse(request, iterator.key(), iterator.record());
    if (size.bytes > most.bytes) break;
  }
  RETURN_IF_ERROR(iterator.status());
  return size;
}

RangePages::RangePages(View view, RangeRequest request, uint64_t page_bytes,
                       uint64_t sort_bytes_max)
    : view_(std::move(view)),
      request_(std::make_unique<const RangeRequest>(std::move(request))),
      page_bytes_(page_bytes),
      sort_bytes_max_(sort_bytes_max),
      range_(KeyRange::FromRequest(request_->key(), request_->range_end())),
      rest_(range_) {}

RangePages::~RangePages() = default;

// Reads and sorts the whole result into sorted_. This differs from etcd 3.7.3, which sorts each
// page separately and so repeats or misses keys after the first page.
absl::Status RangePages::Sort() {
  constexpr int kEtcdFirstPageKeys = 10;
  sorted_ = std::make_unique<RangeResponse>();
  const absl::Status status = AnswerRange(ReadSource(view_), *request_, sort_bytes_max_, *sorted_);
  if (absl::IsResourceExhausted(status)) {
    return WithReason(
        ErrorDetails::REASON_TOO_MUCH_WORK,
        ResourceExhausted(
            "sorting the range needs more than {} bytes; set a limit, or remove the sort target",
            sort_bytes_max_));
  }
  RETURN_IF_ERROR(status);
  for (const mvccpb::KeyValue& kv : sorted_->kvs()) sorted_bytes_ += BytesOf(kv);
  // If the limit truncated a result that fits in etcd's first page, match the count that etcd
  // reports: the number of returned keys plus the number of keys greater than the last of them.
  if (sorted_->more() && sorted_->kvs_size() <= kEtcdFirstPageKeys) {
    rest_.first = sorted_->kvs().rbegin()->key() + '\0';
    ASSIGN_OR_RETURN(const int64_t after, view_.Count(rest_));
    sorted_->set_count(sorted_->kvs_size() + after);
  }
  return absl::OkStatus();
}

absl::StatusOr<bool> RangePages::NextSorted(RangeResponse& page) {
  if (sorted_ == nullptr) RETURN_IF_ERROR(Sort());
  for (uint64_t bytes = 0; sent_ < sorted_->kvs_size(); ++sent_) {
    if (bytes >= page_bytes_) return false;
    mvccpb::KeyValue& kv = *page.add_kvs();
    kv.Swap(sorted_->mutable_kvs(static_cast<int>(sent_)));
    bytes += BytesOf(kv);
    // Keep counting kKeyValueFrameBytes, because the emptied message stays in sorted_.
    sorted_bytes_ -= kv.key().size() + kv.value().size();
  }
  page.set_more(sorted_->more());
  page.set_count(sorted_->count());
  page.mutable_header()->set_revision(view_.applied_state().revision);
  return true;
}

absl::StatusOr<bool> RangePages::FillPage(RangeResponse& page, std::string* encoded) {
  const int64_t limit = request_->limit();
  const bool keys_only = request_->keys_only();
  ResponseBuilder builder(*request_, kResponseBytesMax, page, encoded);
  if (with_leases_) builder.IncludeLeases();
  ValueReader values = view_.NewValueReader(std::bind_front(&ResponseBuilder::Add, &builder));
  KeyIterator iterator = view_.NewIterator(rest_, Direction::kAscending);
  bool is_last_page = true;
  for (uint64_t bytes = 0; iterator.Next(); ++sent_) {
    if (limit > 0 && sent_ == limit) {
      page.set_more(true);
      break;
    }
    if (bytes >= page_bytes_) {
      rest_.first = iterator.key();
      is_last_page = false;
      break;
    }
    const RecordView& record = iterator.record();
    bytes += BytesInResponse(*request_, iterator.key(), record);
    if (keys_only) {
      RETURN_IF_ERROR(builder.Add(iterator.key(), record));
    } else {
      RETURN_IF_ERROR(values.Add(iterator.key(), record));
    }
  }
  RETURN_IF_ERROR(iterator.status());
  RETURN_IF_ERROR(values.Flush());
  return is_last_page;
}

absl::StatusOr<bool> RangePages::Next(RangeResponse& page, std::string* encoded) {
  if (request_->sort_target() != RangeRequest::KEY) return NextSorted(page);
  if (!request_->count_only()) {
    ASSIGN_OR_RETURN(const bool is_last_page, FillPage(page, encoded));
    if (!is_last_page) return false;
  }
  int64_t count = sent_;
  if (request_->count_only() || page.more()) {
    ASSIGN_OR_RETURN(count, view_.Count(range_));
  }
  page.set_count(count);
  page.mutable_header()->set_revision(view_.applied_state().revision);
  return true;
}

}  // namespace kv
