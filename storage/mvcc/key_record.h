// One version of a key, and its encoding. Format: storage/README.md, "State machine tables".
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "storage/mvcc/keys.h"

namespace kv {

// A value of at least this size is stored out of line, in its own row of the value table (keys.h).
// The key's record only refers to it, so neither updating the key nor a RocksDB compaction copies
// the value.
inline constexpr size_t kOutOfLineBytesMin = 1024;

// A reference to an out-of-line value. Both fields are 0 for an inline value.
struct OutOfLineValue {
  uint32_t bytes = 0;
  uint32_t checksum = 0;  // The CRC-32C of the value.
  explicit operator bool() const { return bytes > 0; }
};

// One version of a key: the result of a put or a delete.
template <typename Value>
struct BasicKeyRecord {
  Revision create = 0;  // Revision of the put that created the key.
  Revision mod = 0;     // Revision that wrote this version.
  uint32_t sub = 0;     // Position of the change within that revision.
  int64_t version = 0;  // Number of puts since the key was created; 0 in a tombstone.
  int64_t lease = 0;    // The attached lease, or 0 if there is none.
  bool tombstone = false;
  OutOfLineValue out_of_line = {};
  Value value = {};  // Empty if the value is out of line and has not been loaded.

  uint64_t value_bytes() const { return out_of_line ? out_of_line.bytes : value.size(); }
  bool has_value() const { return value.size() == value_bytes(); }
};
using KeyRecord = BasicKeyRecord<std::string>;
using KeyRecordPtr = std::shared_ptr<const KeyRecord>;
// A KeyRecord that does not own its value. It is valid as long as the bytes it was decoded from.
using RecordView = BasicKeyRecord<std::string_view>;

RecordView ViewOf(const KeyRecord& record);
// Encodes a live version. An out-of-line value is encoded as its size and checksum.
void AppendKeyRecord(std::string& out, const RecordView& record);
// The encoding in two parts, so that a caller can copy the value straight to its destination.
class EncodedRecord {
 public:
  explicit EncodedRecord(const RecordView& record);
  std::string_view head() const { return {head_.data(), head_bytes_}; }
  std::string_view value() const { return value_; }  // Points into the record.
  size_t size() const { return head_bytes_ + value_.size(); }

 private:
  std::array<char, 64> head_{};
  size_t head_bytes_ = 0;
  std::string_view value_;
};
bool DecodeKeyRecord(std::string_view bytes, RecordView& record);  // Returns false if malformed.
KeyRecordPtr CopyKeyRecord(const RecordView& view);
size_t EncodedBytes(const RecordView& record);  // The number of bytes that AppendKeyRecord writes.

// A history row: one change to one key, with the only copy of the version that it replaced. The
// version that the change wrote is found in the key's next history row, or else in its current
// record. `key` and `previous` point into the bytes that the row was decoded from.
struct HistoryRow {
  bool was_live = false;
  bool is_live = false;
  bool milestone = false;    // The change has a row in the milestone table.
  uint64_t value_bytes = 0;  // Size of the new value; 0 unless is_live.
  std::string_view key;
  RecordView previous;  // The replaced version. It is meaningful only if was_live.
};
// A milestone is an index entry that leads from a key to one of its history rows. Every deletion
// and every 32nd version has one, which bounds how far HistoryReader has to walk.
inline constexpr int64_t kMilestoneVersions = 32;
inline bool IsMilestone(const KeyRecord& record) {
  return record.tombstone || record.version % kMilestoneVersions == 0;
}
std::string EncodeMilestone(uint32_t sub);
std::optional<uint32_t> DecodeMilestone(std::string_view bytes);

inline constexpr int64_t kLeaseTtlMax = 9'000'000'000;  // The limit in seconds, as in etcd.
// All leases are kept in memory, so their number is limited.
inline constexpr size_t kLeasesMax = size_t{1} << 20;
// The size charged for a lease: its row in the database, plus a little for its memory.
inline constexpr uint64_t kLeaseBytes = 32;

// A lease. When it expires or is revoked, the keys that are attached to it are deleted.
struct Lease {
  // The value of `remaining` for an expired or revoked lease with too many keys to delete in one
  // command. Clients see the lease as gone, but its ID stays in use until all its keys are deleted.
  static constexpr int64_t kEnded = -1;
  bool ended() const { return remaining == kEnded; }

  int64_t id = 0;
  int64_t ttl = 0;        // Granted time to live, in seconds.
  int64_t remaining = 0;  // The seconds left at the latest checkpoint, or 0 for the whole TTL.
  uint64_t granted = 0;   // The grant's log index, which tells apart leases that reuse an ID.
  // The user who requested the lease. Empty if the lease was granted without authentication, before
  // cluster version 2, or by etcd. The internal leases that implement per-key TTLs have a fixed
  // owner name (server/kv/ttl_leases.h).
  std::string owner = {};
  friend bool operator==(const Lease&, const Lease&) = default;
};
std::string EncodeLease(const Lease& lease);  // Omits the id, which is in the row's key.
std::optional<Lease> DecodeLease(int64_t id, std::string_view bytes);

// Appends the row up to the replaced version's inline value, and returns that value.
std::string_view AppendHistoryHead(std::string& out, const HistoryRow& row);
std::optional<HistoryRow> DecodeHistoryRow(std::string_view bytes);

}  // namespace kv
