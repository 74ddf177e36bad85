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

// The size of the log entry that etcd would write for a request. etcd's size limit applies to it.
size_t EntryBytes(size_t request_bytes);
absl::Status CheckEntryBytes(size_t request_bytes, size_t bytes_max);

// Parses the target version of a downgrade, for example "3.6" or "3.6.5", and returns "3.6.0". It
// must be the minor version before this one.
absl::StatusOr<std::string> DowngradeTarget(std::string_view version);

// The bytes that a write counts against the quota, as in etcd: 256 + key + value for a put, the
// puts of the larger branch for a transaction, nothing for a delete. Unlike in etcd, nested
// transactions count, because they could otherwise fill the disk.
int64_t QuotaCost(const etcdserverpb::PutRequest& request);
int64_t QuotaCost(const etcdserverpb::TxnRequest& request);

// Whether all operations are reads, so that the transaction need not enter the log. A nested
// transaction counts as a write.
bool OnlyReads(const etcdserverpb::TxnRequest& request);
// Whether all operations are serializable reads.
bool OnlySerializable(const etcdserverpb::TxnRequest& request);

}  // namespace kv::api
