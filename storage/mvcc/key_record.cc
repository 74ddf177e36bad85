#include "storage/mvcc/key_record.h"

#include <bit>

#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr uint8_t kWasLive = 1;
constexpr uint8_t kIsLive = 2;
constexpr uint8_t kMilestone = 4;

size_t VarintBytes(uint64_t value) {
  return (static_cast<size_t>(std::bit_width(value | 1)) + 6) / 7;
}

bool TakeVarint(std::string_view& bytes, uint64_t& value) {
  value = 0;
  for (int shift = 0; shift < 64; shift += 7) {
    if (bytes.empty()) return false;
    const auto byte = static_cast<unsigned char>(bytes.front());
    bytes.remove_prefix(1);
    value |= static_cast<uint64_t>(byte & 0x7f) << shift;
    if ((byte & 0x80) == 0) return true;
  }
  return false;
}

bool TakeVarint(std::string_view& bytes, int64_t& value) {
  uint64_t raw = 0;
  if (!TakeVarint(bytes, raw)) return false;
  value = static_cast<int64_t>(raw);
  return true;
}

bool TakeVarint(std::string_view& bytes, uint32_t& value) {
  uint64_t raw = 0;
  if (!TakeVarint(bytes, raw) || raw > UINT32_MAX) return false;
  value = static_cast<uint32_t>(raw);
  return true;
}

template <typename To, typename From>
BasicKeyRecord<To> Convert(const BasicKeyRecord<From>& from) {
  return {.create = from.create,
          .mod = from.mod,
          .sub = from.sub,
          .version = from.version,
          .lease = from.lease,
          .tombstone = from.tombstone,
          .out_of_line = from.out_of_line,
          .value = To(from.value)};
}

}  // namespace

RecordView ViewOf(const KeyRecord& record) { return Convert<std::string_view>(record); }

KeyRecordPtr CopyKeyRecord(const RecordView& view) {
  return std::make_shared<const KeyRecord>(Convert<std::string>(view));
}

// An extra 0 before `version` marks an out-of-line value. This is unambiguous, because the version
// of a live key is never 0.
EncodedRecord::EncodedRecord(const RecordView& record) {
  const auto add = [this](auto integer) {
    auto value = static_cast<uint64_t>(integer);
    for (; value >= 0x80; value >>= 7) head_[head_bytes_++] = static_cast<char>(value | 0x80);
    head_[head_bytes_++] = static_cast<char>(value);
  };
  add(record.mod);
  add(record.sub);
  add(record.create);
  if (record.out_of_line) add(0);
  add(record.version);
  add(record.lease);
  if (record.out_of_line) {
    add(record.out_of_line.bytes);
    add(record.out_of_line.checksum);
  } else {
    value_ = record.value;
  }
}

void AppendKeyRecord(std::string& out, const RecordView& record) {
  const EncodedRecord encoded(record);
  out.append(encoded.head()).append(encoded.value());
}

size_t EncodedBytes(const RecordView& record) {
  const size_t value = record.out_of_line ? 1 + VarintBytes(record.out_of_line.bytes) +
                                                VarintBytes(record.out_of_line.checksum)
                                          : record.value.size();
  return VarintBytes(static_cast<uint64_t>(record.mod)) + VarintBytes(record.sub) +
         VarintBytes(static_cast<uint64_t>(record.create)) +
         VarintBytes(static_cast<uint64_t>(record.version)) +
         VarintBytes(static_cast<uint64_t>(record.lease)) + value;
}

bool DecodeKeyRecord(std::string_view bytes, RecordView& record) {
  record = {};
  if (!TakeVarint(bytes, record.mod) || !TakeVarint(bytes, record.sub) ||
      !TakeVarint(bytes, record.create) || !TakeVarint(bytes, record.version)) {
    return false;
  }
  const bool out_of_line = record.version == 0;
  if (out_of_line && !TakeVarint(bytes, record.version)) return false;
  if (!TakeVarint(bytes, record.lease)) return false;
  if (!out_of_line) {
    record.value = bytes;
    return true;
  }
  return TakeVarint(bytes, record.out_of_line.bytes) &&
         TakeVarint(bytes, record.out_of_line.checksum) && bytes.empty() &&
         record.out_of_line.bytes > 0;
}

std::string EncodeLease(const Lease& lease) {
  std::string out;
  PutVarint(out, static_cast<uint64_t>(lease.ttl));
  PutVarint(out, static_cast<uint64_t>(lease.remaining));
  PutVarint(out, lease.granted);
  out += lease.owner;
  return out;
}

std::optional<Lease> DecodeLease(int64_t id, std::string_view bytes) {
  Lease lease{.id = id};
  if (!TakeVarint(bytes, lease.ttl) || !TakeVarint(bytes, lease.remaining) ||
      !TakeVarint(bytes, lease.granted)) {
    return std::nullopt;
  }
  lease.owner = bytes;
  return lease;
}

std::string_view AppendHistoryHead(std::string& out, const HistoryRow& row) {
  out.push_back(static_cast<char>((row.was_live ? kWasLive : 0) | (row.is_live ? kIsLive : 0) |
                                  (row.milestone ? kMilestone : 0)));
  PutVarint(out, row.value_bytes);
  PutVarint(out, row.key.size());
  out.append(row.key);
  if (!row.was_live) return {};
  const EncodedRecord previous(row.previous);
  out.append(previous.head());
  return previous.value();
}

std::optional<HistoryRow> DecodeHistoryRow(std::string_view bytes) {
  if (bytes.empty()) return std::nullopt;
  const auto flags = static_cast<uint8_t>(bytes.front());
  bytes.remove_prefix(1);
  HistoryRow row;
  row.was_live = (flags & kWasLive) != 0;
  row.is_live = (flags & kIsLive) != 0;
  row.milestone = (flags & kMilestone) != 0;
  uint64_t key_bytes = 0;
  if ((flags & ~(kWasLive | kIsLive | kMilestone)) != 0 || !TakeVarint(bytes, row.value_bytes) ||
      !TakeVarint(bytes, key_bytes) || key_bytes > bytes.size()) {
    return std::nullopt;
  }
  row.key = bytes.substr(0, key_bytes);
  bytes.remove_prefix(key_bytes);
  const bool valid_tail = row.was_live ? DecodeKeyRecord(bytes, row.previous) : bytes.empty();
  if (!valid_tail) return std::nullopt;
  return row;
}

std::string EncodeMilestone(uint32_t sub) {
  std::string out;
  PutVarint(out, sub);
  return out;
}

std::optional<uint32_t> DecodeMilestone(std::string_view bytes) {
  uint32_t sub = 0;
  if (!TakeVarint(bytes, sub) || !bytes.empty()) return std::nullopt;
  return sub;
}

}  // namespace kv
