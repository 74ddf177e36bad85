// Keys of the state machine's tables in the database. A table is a one-byte prefix. Within a table
// the encoded keys have the same order as the values that they encode.
//
//     k <key>            the current record of a live key
//     h <rev> <sub>      history: each change of a revision, with the version that it replaced
//     v <key> <~rev>     milestones: some changes of each key, newest first; see history_reader.h
//     w <rev> <sub>      the value that a change wrote, if it is large; see key_record.h
//     l <lease>          a lease
//     a <lease> <key>    a live key that is attached to a lease
//     s <session>        a client session; see server/kv/sessions.h
//     m <name>           metadata: applied position, members, compaction, format
//     n <key>            number of live keys in the bucket that begins here; see counts.h
//
// Format: storage/README.md, "State machine tables".
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace kv {

// Revision of the key space. An empty store has revision 1, and every command that changes a key
// adds one. Signed, as in etcd's API.
using Revision = int64_t;

inline constexpr size_t kDefaultKeyBytesMax = size_t{16} << 10;  // See --max-key-bytes.

// The keys from `first` (included) to `end` (excluded). An empty `end` means no upper bound.
struct KeyRange {
  std::string first;
  std::string end;

  // Converts a request's `key` and `range_end`. As in etcd, an empty range_end selects only `key`,
  // and "\0" selects all keys from `key` on.
  static KeyRange FromRequest(std::string_view key, std::string_view range_end);
  static KeyRange Everything() { return {}; }

  bool empty() const { return !end.empty() && first >= end; }
  bool unbounded() const { return end.empty(); }
  bool Contains(std::string_view key) const { return key >= first && (end.empty() || key < end); }
  friend bool operator==(const KeyRange&, const KeyRange&) = default;
};

// Like CurrentKey and HistoryKey, but they append to `out`, to avoid allocations on the write path.
void AppendCurrentKey(std::string& out, std::string_view key);
void AppendHistoryKey(std::string& out, Revision revision, uint32_t sub);

std::string CurrentKey(std::string_view key);
std::string MilestoneKey(std::string_view key, Revision revision);
std::string HistoryKey(Revision revision, uint32_t sub);
std::string ValueKey(Revision revision, uint32_t sub);
std::string MetadataKey(std::string_view name);
std::string BucketKey(std::string_view first);
std::string LeaseKey(int64_t lease);
std::string SessionKey(uint64_t session);
std::string AttachedKey(int64_t lease, std::string_view key);

// Bounds of tables and of ranges within them. Lower bounds are included, upper bounds excluded.
std::string CurrentLower(const KeyRange& range);
std::string CurrentUpper(const KeyRange& range);
std::string MilestoneLower(const KeyRange& range);
std::string MilestoneUpper(const KeyRange& range);
std::string MilestonesEnd(std::string_view key);  // The bound after the oldest milestone of `key`.
std::string HistoryLower(Revision first);
std::string HistoryUpper(Revision last);  // The range includes the revision `last`.
std::string ValueUpper();
std::string BucketLower();
std::string BucketUpper();
std::string LeaseLower();
std::string LeaseUpper();
std::string SessionUpper();
std::string AttachedUpper(int64_t lease);

// Numbers in keys are big-endian, so that they sort by their value. `bytes` is at most 8.
void AppendBigEndian(std::string& out, uint64_t value, int bytes);
uint64_t ReadBigEndian(std::string_view bytes);

// These decode the tables' keys. The Parse functions return nullopt if the bytes are malformed.
std::string_view KeyOfCurrent(std::string_view bytes);
struct MilestoneId {
  std::string key;
  Revision revision = 0;
};
std::optional<MilestoneId> ParseMilestoneKey(std::string_view bytes);
struct ChangeId {
  Revision revision = 0;
  uint32_t sub = 0;
};
std::optional<ChangeId> ParseHistoryKey(std::string_view bytes);
std::optional<ChangeId> ParseValueKey(std::string_view bytes);
std::optional<int64_t> ParseLeaseKey(std::string_view bytes);
std::string_view KeyOfAttached(std::string_view bytes);

}  // namespace kv
