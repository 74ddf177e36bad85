// Validates requests before they are executed. If a request breaks several rules, the error is the
// one that etcd 3.7 reports.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "absl/status/statusor.h"

namespace etcdserverpb {
class DeleteRangeRequest;
class PutRequest;
class RangeRequest;
class TxnRequest;
}  // namespace etcdserverpb

namespace kv::api {

// The maximum depth of nested transactions. Deeper ones fail with "too many operations". Each level
// takes two nested messages, and protobuf decodes at most 100.
inline constexpr int kTxnDepthMax = 40;

absl::Status CheckRange(const etcdserverpb::RangeRequest& request);
absl::Status CheckRangeStream(const etcdserverpb::RangeRequest& request);
absl::Status CheckPut(const etcdserverpb::PutRequest& request);
absl::Status CheckDeleteRange(const etcdserverpb::DeleteRangeRequest& request);
absl::Status CheckTxn(const etcdserverpb::TxnRequest& request, size_t ops_max);

// Returns the size of etcd's log entry for a request. --max-request-bytes limits this size.
size_t EntryBytes(size_t request_bytes);
absl::Status CheckEntryBytes(size_t request_bytes, size_t bytes_max);

// Applies --max-key-bytes to all puts. Existing longer keys can still be read and deleted.
absl::Status CheckKeyBytes(const etcdserverpb::PutRequest& request, size_t bytes_max);
absl::Status CheckKeyBytes(const etcdserverpb::TxnRequest& request, size_t bytes_max);

// Normalizes a downgrade target such as "3.6" or "3.6.5" to "3.6.0". Fails unless its minor version
// is kApiMinor - 1.
absl::StatusOr<std::string> DowngradeTarget(std::string_view version);

// Returns the bytes that a write counts against the quota. As in etcd, a put costs 256 + key +
// value, a delete is free, and a transaction costs as much as its more expensive branch. Unlike in
// etcd, nested transactions count, because they could otherwise fill the disk.
int64_t QuotaCost(const etcdserverpb::PutRequest& request);
int64_t QuotaCost(const etcdserverpb::TxnRequest& request);

// Whether all operations, including nested ones, are reads. Such a transaction bypasses the log.
bool IsReadOnlyTxn(const etcdserverpb::TxnRequest& request);
// Whether all operations are serializable reads.
bool IsSerializableTxn(const etcdserverpb::TxnRequest& request);

}  // namespace kv::api
