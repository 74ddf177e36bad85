#include "server/api/services/common/validate.h"

#include <fmt/format.h>

#include <google/protobuf/io/coded_stream.h>

#include <algorithm>
#include <map>
#include <optional>
#include <set>
#include <utility>
#include <vector>

#include "base/status.h"
#include "base/text.h"
#include "base/version.h"
#include "proto/error_details.h"
#include "proto/etcd/rpc.pb.h"
#include "server/api/rpc/errors.h"
#include "server/kv/range.h"

namespace kv::api {
namespace {

using etcdserverpb::DeleteRangeRequest;
using etcdserverpb::PutRequest;
using etcdserverpb::RangeRequest;
using etcdserverpb::RequestOp;
using etcdserverpb::TxnRequest;
using Ops = google::protobuf::RepeatedPtrField<RequestOp>;

// A set of keys, as disjoint ranges [first, second).
class Ranges {
 public:
  void Add(std::string_view key, std::string_view range_end) {
    if (range_end.empty()) {
      AddHalfOpen(std::string(key), std::string(key) + '\0');
    } else if (key < range_end) {
      AddHalfOpen(std::string(key), std::string(range_end));
    }
    // A range_end of "\0" (all keys >= `key`) adds nothing, so such a delete conflicts with no put.
    // This reproduces an etcd bug.
  }

  void Add(Ranges other) {
    if (ranges_.size() < other.ranges_.size()) ranges_.swap(other.ranges_);
    for (auto& [begin, end] : other.ranges_) AddHalfOpen(begin, std::move(end));
  }

  bool Contains(std::string_view key) const {
    auto after = ranges_.upper_bound(key);
    return after != ranges_.begin() && key < std::prev(after)->second;
  }

 private:
  void AddHalfOpen(std::string begin, std::string end) {
    auto at = ranges_.upper_bound(begin);
    if (at != ranges_.begin() && begin <= std::prev(at)->second) --at;
    while (at != ranges_.end() && at->first <= end) {
      begin = std::min(begin, at->first);
      end = std::max(end, at->second);
      at = ranges_.erase(at);
    }
    ranges_.emplace(std::move(begin), std::move(end));
  }

  std::map<std::string, std::string, std::less<>> ranges_;
};

// The keys that the operations of a branch write.
struct Written {
  std::set<std::string_view> puts;
  Ranges deletes;
};

bool Collides(std::string_view put, const Written& written) {
  return written.puts.contains(put) || written.deletes.Contains(put);
}

std::optional<Written> CheckOverlaps(const Ops& ops);

// Adds the keys of both branches of a nested transaction. Only one branch runs, so both may write
// the same key. Returns false if a key conflicts with `written`.
bool AddNested(const TxnRequest& txn, Written* written) {
  std::optional<Written> then = CheckOverlaps(txn.success());
  std::optional<Written> otherwise = CheckOverlaps(txn.failure());
  if (!then || !otherwise) return false;
  const auto collides = [written](std::string_view put) { return Collides(put, *written); };
  if (std::ranges::any_of(then->puts, collides) || std::ranges::any_of(otherwise->puts, collides)) {
    return false;
  }
  // For speed, merge the smaller set into the larger one.
  if (written->puts.size() < then->puts.size()) written->puts.swap(then->puts);
  written->puts.merge(then->puts);
  written->puts.merge(otherwise->puts);
  written->deletes.Add(std::move(then->deletes));
  written->deletes.Add(std::move(otherwise->deletes));
  return true;
}

// Returns the keys that `ops` write, or nullopt if a key is written twice. Like etcd, it checks the
// deletes in `ops` first, then the nested transactions, then the puts. So a nested put conflicts
// with the deletes in `ops` and in earlier nested transactions, but not with those in later ones.
std::optional<Written> CheckOverlaps(const Ops& ops) {
  Written written;
  for (const RequestOp& op : ops) {
    if (!op.has_request_delete_range()) continue;
    written.deletes.Add(op.request_delete_range().key(), op.request_delete_range().range_end());
  }
  for (const RequestOp& op : ops) {
    if (op.has_request_txn() && !AddNested(op.request_txn(), &written)) return std::nullopt;
  }
  for (const RequestOp& op : ops) {
    if (!op.has_request_put()) continue;
    if (Collides(op.request_put().key(), written)) return std::nullopt;
    written.puts.insert(op.request_put().key());
  }
  return written;
}

absl::Status CheckOps(const TxnRequest& request, size_t ops_max, int depth);

absl::Status CheckOp(const RequestOp& op, size_t ops_max, int depth) {
  switch (op.request_case()) {
    case RequestOp::kRequestRange:
      return CheckRange(op.request_range());
    case RequestOp::kRequestPut:
      return CheckPut(op.request_put());
    case RequestOp::kRequestDeleteRange:
      return CheckDeleteRange(op.request_delete_range());
    case RequestOp::kRequestTxn:
      return CheckOps(op.request_txn(), ops_max, depth + 1);
    // etcd reports an empty operation as "key not found".
    case RequestOp::REQUEST_NOT_SET:
      return ToStatus(Error::kKeyNotFound);
  }
  return ToStatus(Error::kKeyNotFound);
}

// A nested transaction may use only the part of `ops_max` that its parents leave.
absl::Status CheckOps(const TxnRequest& request, size_t ops_max, int depth) {
  const auto ops = static_cast<size_t>(
      std::max({request.compare_size(), request.success_size(), request.failure_size()}));
  if (ops > ops_max || depth > kTxnDepthMax) return ToStatus(Error::kTooManyOps);
  for (const etcdserverpb::Compare& compare : request.compare()) {
    if (compare.key().empty()) return ToStatus(Error::kEmptyKey);
  }
  for (const RequestOp& op : request.success()) RETURN_IF_ERROR(CheckOp(op, ops_max - ops, depth));
  for (const RequestOp& op : request.failure()) RETURN_IF_ERROR(CheckOp(op, ops_max - ops, depth));
  return absl::OkStatus();
}

int64_t PutCost(const Ops& ops) {
  int64_t cost = 0;
  for (const RequestOp& op : ops) {
    if (op.has_request_put()) cost += QuotaCost(op.request_put());
    if (op.has_request_txn()) cost += QuotaCost(op.request_txn());
  }
  return cost;
}

bool AllOps(const TxnRequest& request, bool (*holds)(const RequestOp&)) {
  return std::all_of(request.success().begin(), request.success().end(), holds) &&
         std::all_of(request.failure().begin(), request.failure().end(), holds);
}

}  // namespace

absl::Status CheckRange(const RangeRequest& request) {
  if (request.key().empty()) return ToStatus(Error::kEmptyKey);
  if (!RangeRequest::SortOrder_IsValid(request.sort_order()) ||
      !RangeRequest::SortTarget_IsValid(request.sort_target())) {
    return ToStatus(Error::kInvalidSortOption);
  }
  return absl::OkStatus();
}

absl::Status CheckRangeStream(const RangeRequest& request) {
  RETURN_IF_ERROR(CheckRange(request));
  // Explicit orders other than ascending by key are rejected. As in etcd, any sort target is
  // accepted if the order is NONE, which then means ascending.
  const bool by_key = request.sort_target() == RangeRequest::KEY;
  if (request.sort_order() == RangeRequest::DESCEND ||
      (request.sort_order() != RangeRequest::NONE && !by_key)) {
    return Unimplemented("RangeStream does not support custom sort orders");
  }
  if (IsFiltered(request)) return Unimplemented("RangeStream does not support revision filters");
  return absl::OkStatus();
}

absl::Status CheckPut(const PutRequest& request) {
  if (request.key().empty()) return ToStatus(Error::kEmptyKey);
  if (request.ignore_value() && !request.value().empty()) return ToStatus(Error::kValueProvided);
  if (request.ignore_lease() && request.lease() != 0) return ToStatus(Error::kLeaseProvided);
  return absl::OkStatus();
}

absl::Status CheckDeleteRange(const DeleteRangeRequest& request) {
  if (request.key().empty()) return ToStatus(Error::kEmptyKey);
  return absl::OkStatus();
}

absl::Status CheckTxn(const TxnRequest& request, size_t ops_max) {
  RETURN_IF_ERROR(CheckOps(request, ops_max, /*depth=*/1));
  if (!CheckOverlaps(request.success()) || !CheckOverlaps(request.failure())) {
    return ToStatus(Error::kDuplicateKey);
  }
  return absl::OkStatus();
}

size_t EntryBytes(size_t request_bytes) {
  // etcd's entry begins with a header for the request's id: a tag of two bytes, a length, a tag,
  // and nine bytes for most ids. The request follows with its own tag and length.
  constexpr size_t kHeaderBytes = 2 + 1 + 1 + 9;
  const size_t length_bytes = google::protobuf::io::CodedOutputStream::VarintSize64(request_bytes);
  return kHeaderBytes + 1 + length_bytes + request_bytes;
}

absl::Status CheckEntryBytes(size_t request_bytes, size_t bytes_max) {
  if (EntryBytes(request_bytes) > bytes_max) return ToStatus(Error::kRequestTooLarge);
  return absl::OkStatus();
}

absl::Status CheckKeyBytes(const PutRequest& request, size_t bytes_max) {
  if (request.key().size() <= bytes_max) return absl::OkStatus();
  return WithReason(ErrorDetails::REASON_REQUEST_TOO_LARGE,
                    InvalidArgument("the key is too long ({} bytes, limit {}); nothing was "
                                    "changed; use a shorter key, or raise "
                                    "--max-key-bytes on all members",
                                    request.key().size(), bytes_max),
                    bytes_max);
}

absl::Status CheckKeyBytes(const TxnRequest& request, size_t bytes_max) {
  for (const Ops* ops : {&request.success(), &request.failure()}) {
    for (const RequestOp& op : *ops) {
      if (op.has_request_put()) RETURN_IF_ERROR(CheckKeyBytes(op.request_put(), bytes_max));
      if (op.has_request_txn()) RETURN_IF_ERROR(CheckKeyBytes(op.request_txn(), bytes_max));
    }
  }
  return absl::OkStatus();
}

absl::StatusOr<std::string> DowngradeTarget(std::string_view version) {
  // The format is major.minor or major.minor.patch. A suffix with '-' or '+' may follow the patch.
  const std::string_view core = version.substr(0, version.find_first_of("-+"));
  const auto dots = std::ranges::count(core, '.');
  const bool is_complete = dots == 2 || (dots == 1 && core == version);
  if (!is_complete || version.ends_with('.')) return ToStatus(Error::kWrongDowngradeVersionFormat);
  std::vector<int> numbers;
  for (const std::string& part : Split(core, '.')) {
    const std::optional<int> number = ParseNumber<int>(part);
    if (!number) return ToStatus(Error::kWrongDowngradeVersionFormat);
    numbers.push_back(*number);
  }
  if (numbers[0] != kApiMajor || numbers[1] != kApiMinor - 1) {
    return ToStatus(Error::kInvalidDowngradeTargetVersion);
  }
  return fmt::format("{}.{}.0", numbers[0], numbers[1]);
}

int64_t QuotaCost(const PutRequest& request) {
  return 256 + static_cast<int64_t>(request.key().size() + request.value().size());
}

int64_t QuotaCost(const TxnRequest& request) {
  return std::max(PutCost(request.success()), PutCost(request.failure()));
}

bool IsReadOnlyTxn(const TxnRequest& request) {
  return AllOps(request, [](const RequestOp& op) {
    return op.has_request_range() || (op.has_request_txn() && IsReadOnlyTxn(op.request_txn()));
  });
}

bool IsSerializableTxn(const TxnRequest& request) {
  return AllOps(request, [](const RequestOp& op) { return op.request_range().serializable(); });
}

}  // namespace kv::api
