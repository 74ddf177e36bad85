#include "storage/mvcc/keys.h"

#include <endian.h>

#include <algorithm>
#include <array>
#include <bit>

namespace kv {
namespace {

constexpr char kCurrentTable = 'k';
constexpr char kMilestoneTable = 'v';
constexpr char kHistoryTable = 'h';
constexpr char kValueTable = 'w';
constexpr char kMetadataTable = 'm';
constexpr char kBucketTable = 'n';
constexpr char kLeaseTable = 'l';
constexpr char kSessionTable = 's';
constexpr char kAttachedTable = 'a';
constexpr size_t kChangeKeyBytes = 13;  // The size of a key in the history and value tables.

// In the milestone table, a revision follows the key, so the key needs a terminator that preserves
// the sort order. A zero byte is escaped as 00 ff, and 00 01 is the terminator.
constexpr char kZero = '\0';
constexpr char kZeroEscaped = '\xff';
constexpr char kEnd = '\x01';
constexpr char kAfterEnd = '\x02';

void AppendEscaped(std::string& out, std::string_view key) {
  if (key.find(kZero) == std::string_view::npos) {
    out.append(key);
    return;
  }
  for (const char byte : key) {
    out.push_back(byte);
    if (byte == kZero) out.push_back(kZeroEscaped);
  }
}

// Returns `key` with the table's prefix, and reserves room for `more` additional bytes.
std::string RowKey(char table, std::string_view key, size_t more = 0) {
  std::string out;
  out.reserve(1 + key.size() + more);
  out.push_back(table);
  out.append(key);
  return out;
}

// The common prefix of the milestones of `key`, and of all keys that begin with it.
std::string MilestonePrefix(std::string_view key) {
  std::string out = RowKey(kMilestoneTable, {}, key.size() + 10);
  AppendEscaped(out, key);
  return out;
}

std::string AfterTable(char table) { return std::string(1, static_cast<char>(table + 1)); }

std::optional<ChangeId> ParseChangeKey(char table, std::string_view bytes) {
  if (bytes.size() != kChangeKeyBytes || bytes.front() != table) return std::nullopt;
  return ChangeId{.revision = static_cast<Revision>(ReadBigEndian(bytes.substr(1, 8))),
                  .sub = static_cast<uint32_t>(ReadBigEndian(bytes.substr(9, 4)))};
}

}  // namespace

void AppendBigEndian(std::string& out, uint64_t value, int bytes) {
  const auto all = std::bit_cast<std::array<char, 8>>(htobe64(value));
  out.append(all.data() + all.size() - bytes, static_cast<size_t>(bytes));
}

uint64_t ReadBigEndian(std::string_view bytes) {
  uint64_t value = 0;
  for (const char byte : bytes) value = value << 8 | static_cast<unsigned char>(byte);
  return value;
}

KeyRange KeyRange::FromRequest(std::string_view key, std::string_view range_end) {
  KeyRange range{.first = std::string(key), .end = std::string(range_end)};
  if (range_end.empty()) {
    range.end.reserve(key.size() + 1);
    range.end.assign(key);
    range.end.push_back('\0');
  } else if (range_end == std::string_view("\0", 1)) {
    range.end.clear();
  }
  return range;
}

void AppendCurrentKey(std::string& out, std::string_view key) {
  out.push_back(kCurrentTable);
  out.append(key);
}

void AppendHistoryKey(std::string& out, Revision revision, uint32_t sub) {
  out.push_back(kHistoryTable);
  AppendBigEndian(out, static_cast<uint64_t>(revision), 8);
  AppendBigEndian(out, sub, 4);
}

std::string ValueKey(Revision revision, uint32_t sub) {
  std::string out = HistoryKey(revision, sub);  // The two keys differ only in their table prefix.
  out.front() = kValueTable;
  return out;
}

std::string CurrentKey(std::string_view key) { return RowKey(kCurrentTable, key); }

std::string MilestoneKey(std::string_view key, Revision revision) {
  std::string out = MilestonePrefix(key) + kZero + kEnd;
  AppendBigEndian(out, ~static_cast<uint64_t>(revision), 8);
  return out;
}

std::string HistoryKey(Revision revision, uint32_t sub) {
  std::string out;
  AppendHistoryKey(out, revision, sub);
  return out;
}

std::string MetadataKey(std::string_view name) { return RowKey(kMetadataTable, name); }
std::string BucketKey(std::string_view first) { return RowKey(kBucketTable, first); }

std::string SessionKey(uint64_t session) {
  std::string out = RowKey(kSessionTable, {}, 8);
  AppendBigEndian(out, session, 8);
  return out;
}

std::string LeaseKey(int64_t lease) {
  std::string out = RowKey(kLeaseTable, {}, 8);
  AppendBigEndian(out, static_cast<uint64_t>(lease), 8);
  return out;
}

std::string AttachedKey(int64_t lease, std::string_view key) {
  std::string out = RowKey(kAttachedTable, {}, 8 + key.size());
  AppendBigEndian(out, static_cast<uint64_t>(lease), 8);
  out.append(key);
  return out;
}

std::string CurrentLower(const KeyRange& range) { return CurrentKey(range.first); }
std::string CurrentUpper(const KeyRange& range) {
  return range.unbounded() ? AfterTable(kCurrentTable) : CurrentKey(range.end);
}

std::string MilestoneLower(const KeyRange& range) { return MilestonePrefix(range.first); }
std::string MilestoneUpper(const KeyRange& range) {
  return range.unbounded() ? AfterTable(kMilestoneTable) : MilestonePrefix(range.end);
}
std::string MilestonesEnd(std::string_view key) { return MilestonePrefix(key) + kZero + kAfterEnd; }

std::string HistoryLower(Revision first) { return HistoryKey(first, 0); }
std::string HistoryUpper(Revision last) { return HistoryKey(last + 1, 0); }
std::string ValueUpper() { return AfterTable(kValueTable); }
std::string BucketLower() { return BucketKey({}); }
std::string BucketUpper() { return AfterTable(kBucketTable); }

std::string LeaseLower() { return std::string(1, kLeaseTable); }
std::string LeaseUpper() { return AfterTable(kLeaseTable); }
std::string SessionUpper() { return AfterTable(kSessionTable); }
std::string AttachedUpper(int64_t lease) {
  // Ids sort as unsigned numbers, so -1 is the last id, and its bound is the end of the table.
  return lease == -1 ? AfterTable(kAttachedTable)
                     : AttachedKey(static_cast<int64_t>(static_cast<uint64_t>(lease) + 1), {});
}

std::string_view KeyOfCurrent(std::string_view bytes) { return bytes.substr(1); }

std::optional<MilestoneId> ParseMilestoneKey(std::string_view bytes) {
  // The layout is the table prefix (1 byte), escaped key, terminator (2) and inverted revision (8).
  if (bytes.size() < 11 || bytes.front() != kMilestoneTable) return std::nullopt;
  MilestoneId milestone;
  const std::string_view tail = bytes.substr(bytes.size() - 8);
  const std::string_view escaped = bytes.substr(1, bytes.size() - 11);
  if (bytes[bytes.size() - 10] != kZero || bytes[bytes.size() - 9] != kEnd) return std::nullopt;
  milestone.key = escaped;
  // Unescape the key in place, starting at its first zero byte.
  char* const key = milestone.key.data();
  size_t size = std::min(escaped.find(kZero), escaped.size());
  for (size_t at = size; at < escaped.size(); ++at) {
    key[size++] = escaped[at];
    if (escaped[at] != kZero) continue;
    ++at;
    if (at == escaped.size() || escaped[at] != kZeroEscaped) return std::nullopt;
  }
  milestone.key.resize(size);
  milestone.revision = static_cast<Revision>(~ReadBigEndian(tail));
  return milestone;
}

std::optional<ChangeId> ParseHistoryKey(std::string_view bytes) {
  return ParseChangeKey(kHistoryTable, bytes);
}
std::optional<ChangeId> ParseValueKey(std::string_view bytes) {
  return ParseChangeKey(kValueTable, bytes);
}

std::optional<int64_t> ParseLeaseKey(std::string_view bytes) {
  if (bytes.size() != 9 || bytes.front() != kLeaseTable) return std::nullopt;
  return static_cast<int64_t>(ReadBigEndian(bytes.substr(1)));
}

std::string_view KeyOfAttached(std::string_view bytes) { return bytes.substr(9); }

}  // namespace kv
