// Answers range requests from a consistent view of the keys.
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "server/kv/errors.h"
#include "storage/mvcc/mvcc.h"

namespace mvccpb {
class KeyValue;
}
namespace etcdserverpb {
class RangeRequest;
class RangeResponse;
}  // namespace etcdserverpb

namespace kv {

// The maximum size of a gRPC message.
inline constexpr uint64_t kResponseBytesMax = 2147483647;
// The maximum protobuf overhead of an encoded KeyValue: tags, lengths and integer fields.
inline constexpr uint64_t kKeyValueFrameBytes = 64;

// The source of a read: a View, or the batch of the transaction that the read is part of.
class ReadSource {
 public:
  explicit ReadSource(const View& view) : view_(&view) {}
  ReadSource(Batch& batch, Revision at) : batch_(&batch), at_(at) {}

  // Returns the key's record or null. A large value may be omitted; WithValue loads it.
  absl::StatusOr<KeyRecordPtr> Get(std::string_view key) const;
  // Like Get, but never reads a large value from disk.
  absl::StatusOr<KeyRecordPtr> GetWithoutValue(std::string_view key) const;
  KeyRecordPtr WithValue(KeyRecordPtr record) const;
  KeyIterator NewIterator(const KeyRange& range, Direction direction) const;
  // Returns nullopt for a batch, whose iterators must load their own values.
  std::optional<ValueReader> NewValueReader(ValueReader::Visit visit) const {
    if (view_ == nullptr) return std::nullopt;
    return view_->NewValueReader(std::move(visit));
  }
  absl::StatusOr<int64_t> Count(const KeyRange& range) const;
  // Accounts for `bytes` more memory in the result (see View::WithMeter).
  absl::Status Charge(uint64_t bytes) const {
    return view_ != nullptr ? view_->Charge(bytes) : absl::OkStatus();
  }
  // Whether the lease exists. A View can't look up leases, so it always returns true and leaves the
  // check to the state machine.
  bool HasLease(int64_t id) const { return batch_ == nullptr || batch_->HasLease(id); }
  // Returns `read`. If it is an error, also marks the batch as failed: a read error is local to
  // this member, so it must not become the result of a replicated command.
  absl::Status Require(absl::Status read) const {
    if (batch_ != nullptr) batch_->Require(read);
    return read;
  }

 private:
  const View* view_ = nullptr;
  Batch* batch_ = nullptr;
  // The revision at which to read the batch. 0 means the newest one, including the current
  // command's writes.
  Revision at_ = 0;
};

// Whether the request filters keys by create or mod revision.
bool IsFiltered(const etcdserverpb::RangeRequest& request);
// Whether the current record of one key is enough to answer the request.
bool ReadsOneCurrentKey(const etcdserverpb::RangeRequest& request);

// Fills in `kvs`, `more` and `count`. The cost is proportional to the result if it is unfiltered
// and sorted by key, and otherwise to the whole range. Fails if the key-values exceed `bytes_max`.
absl::Status AnswerRange(const ReadSource& source, const etcdserverpb::RangeRequest& request,
                         uint64_t bytes_max, etcdserverpb::RangeResponse& response);

// Acts like AnswerRange for a single key. `record` is null if the key does not exist. If `encoded`
// is given, the key-value is appended to it instead of to `response` (encode.h).
absl::Status AnswerOneKey(const KeyRecord* record, const etcdserverpb::RangeRequest& request,
                          uint64_t bytes_max, etcdserverpb::RangeResponse& response,
                          std::string* encoded = nullptr);

// MeasureRange returns lower bounds for the bytes that AnswerRange would return and the keys that
// it would scan. It doesn't read large values, and stops once either count exceeds its limit in
// `most`.
struct RangeSize {
  uint64_t bytes = 0;
  uint64_t keys = 0;
};
absl::StatusOr<RangeSize> MeasureRange(const View& view, const etcdserverpb::RangeRequest& request,
                                       RangeSize most);

void FillKeyValue(std::string_view key, const RecordView& record, mvccpb::KeyValue& kv);

// Produces a range response in pages, all from one View. Call Next until it returns true. A page
// ends once its key-values reach `page_bytes`. The caller must reject requests that have filters,
// or an explicit sort_order other than ascending by key.
//
// A request without a sort_order may still have a sort_target other than the key. The first call of
// Next then reads and sorts the whole result, and fails if that exceeds `sort_bytes_max`.
class RangePages {
 public:
  RangePages(View view, etcdserverpb::RangeRequest request, uint64_t page_bytes,
             uint64_t sort_bytes_max);
  ~RangePages();

  Revision revision() const { return view_.revision(); }  // All pages have this revision.

  // Makes a keys_only read in key order report the keys' leases, which etcd omits.
  void IncludeLeases() { with_leases_ = true; }

  // The memory held by sorted key-values that haven't been returned yet.
  uint64_t sorted_bytes() const { return sorted_bytes_; }

  // Fills the empty message `page` and returns true if it is the last page. Only the last page has
  // a header (with just the revision), `more` and `count`. If `encoded` is given and the sort
  // target is the key, the key-values are appended to it instead (encode.h). Calls must not
  // overlap.
  absl::StatusOr<bool> Next(etcdserverpb::RangeResponse& page, std::string* encoded = nullptr);

 private:
  absl::Status Sort();
  // Adds the key-values of the next page. Returns whether it is the last one.
  absl::StatusOr<bool> FillPage(etcdserverpb::RangeResponse& page, std::string* encoded);
  absl::StatusOr<bool> NextSorted(etcdserverpb::RangeResponse& page);

  const View view_;
  const std::unique_ptr<const etcdserverpb::RangeRequest> request_;
  const uint64_t page_bytes_;
  const uint64_t sort_bytes_max_;
  const KeyRange range_;
  KeyRange rest_;  // The part of range_ that has not been returned yet.
  bool with_leases_ = false;
  int64_t sent_ = 0;
  std::unique_ptr<etcdserverpb::RangeResponse> sorted_;
  uint64_t sorted_bytes_ = 0;
};

}  // namespace kv
