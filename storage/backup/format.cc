#include "storage/backup/format.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <array>
#include <bit>

#include "base/text.h"
#include "storage/disk/files.h"

namespace kv::backup {
namespace {

constexpr size_t kNumberDigits = 16;
constexpr char kTimeInName[] = "%E4Y-%m-%dT%H-%M-%E3SZ";

std::string TimeName(absl::Time time) {
  return absl::FormatTime(kTimeInName, time, absl::UTCTimeZone());
}
std::string PointName(const Point& point) {
  return fmt::format("{}_{}_{}", NumberName(point.index), point.revision, TimeName(point.time));
}

// Parses the '_'-separated fields of an object name. A malformed field yields a default value;
// Checked() detects that by formatting the parsed object and comparing the two names.
class NameReader {
 public:
  explicit NameReader(std::string_view name)
      : name_(name), parts_(Split(name.substr(name.find('/') + 1), '_')) {}

  uint64_t Number() { return ParseNumber<uint64_t>(Part()).value_or(0); }
  absl::Time Time(absl::Time if_absent = absl::UnixEpoch()) {
    absl::Time time = if_absent;
    absl::ParseTime(kTimeInName, Part(), &time, nullptr);
    return time;
  }
  Point NextPoint() {
    return {.index = Number(), .revision = static_cast<Revision>(Number()), .time = Time()};
  }
  template <typename Object>
  std::optional<Object> Checked(const Object& object) const {
    return object.Name() == name_ ? std::optional(object) : std::nullopt;
  }

 private:
  std::string Part() { return next_ < parts_.size() ? parts_[next_++] : ""; }

  const std::string_view name_;
  const std::vector<std::string> parts_;
  size_t next_ = 0;
};

uint64_t MillisOf(absl::Time time) { return static_cast<uint64_t>(absl::ToUnixMillis(time)); }
absl::Time ReadTime(ByteReader& reader) {
  return absl::FromUnixMillis(static_cast<int64_t>(reader.U64()));
}
void PutPoint(std::string& bytes, const Point& point) {
  PutU64(bytes, point.index);
  PutU64(bytes, static_cast<uint64_t>(point.revision));
  PutU64(bytes, MillisOf(point.time));
}
Point ReadPoint(ByteReader& reader) {
  return {.index = reader.U64(),
          .revision = static_cast<Revision>(reader.U64()),
          .time = ReadTime(reader)};
}

}  // namespace

std::string TimeText(absl::Time time) {
  return absl::FormatTime("%Y-%m-%dT%H:%M:%E3SZ", time, absl::UTCTimeZone());
}
std::string PointText(const Point& point) {
  return fmt::format("revision {} ({})", point.revision, TimeText(point.time));
}

std::string NumberName(uint64_t number) { return fmt::format("{:0{}}", number, kNumberDigits); }
std::optional<uint64_t> LeadingNumber(std::string_view name) {
  if (name.find('_') != kNumberDigits) return std::nullopt;
  return ParseNumber<uint64_t>(name.substr(0, kNumberDigits));
}

std::string Base::Name() const {
  return fmt::format("{}{}_{}{}", kBasesFolder, NumberName(serial), PointName(at),
                     created == at.time ? "" : "_" + TimeName(created));
}
std::optional<Base> Base::Parse(std::string_view name) {
  NameReader reader(name);
  Base base{.serial = reader.Number(), .at = reader.NextPoint()};
  base.created = reader.Time(base.at.time);
  return reader.Checked(base);
}

// The name starts with `to`, so that a listing can skip the segments that end before a given index.
std::string Segment::Name() const {
  return fmt::format("{}{}_{}", kLogFolder, PointName(to), PointName(from));
}
std::optional<Segment> Segment::Parse(std::string_view name) {
  NameReader reader(name);
  const Point end = reader.NextPoint();
  const Segment segment{.from = reader.NextPoint(), .to = end};
  return segment.from.index < end.index ? reader.Checked(segment) : std::nullopt;
}

std::string Verification::Name() const {
  return fmt::format("{}{}_{}_{}_{}", kVerifiedFolder, NumberName(serial), NumberName(base),
                     NumberName(through), TimeName(time));
}
std::optional<Verification> Verification::Parse(std::string_view name) {
  NameReader reader(name);
  return reader.Checked(Verification{.serial = reader.Number(),
                                     .base = reader.Number(),
                                     .through = reader.Number(),
                                     .time = reader.Time()});
}

std::string BackupHead::Encode() const {
  std::string bytes;
  PutU64(bytes, uploader);
  PutPoint(bytes, last);
  for (const uint64_t number : {digest, gap_after, gap_through}) PutU64(bytes, number);
  PutPoint(bytes, restorable);
  PutU64(bytes, hash.index);
  PutU32(bytes, hash.value);
  PutU64(bytes, MillisOf(verified));
  PutU64(bytes, landmark);
  PutPoint(bytes, first);
  PutU64(bytes, promised);
  PutBytes(bytes, fmt::format("{}", fmt::join(corrupt, " ")));
  if (!relations) return bytes;
  PutSourceClusters(bytes, relations->sources);
  PutU8(bytes, static_cast<uint8_t>(relations->seen.size()));
  for (const uint64_t id : relations->seen) PutU64(bytes, id);
  PutU64(bytes, relations->restore_setting);
  return bytes;
}
std::optional<BackupHead> BackupHead::Decode(std::string_view bytes) {
  ByteReader reader(bytes);
  BackupHead head{.uploader = reader.U64(),
                  .last = ReadPoint(reader),
                  .digest = reader.U64(),
                  .gap_after = reader.U64(),
                  .gap_through = reader.U64(),
                  .restorable = ReadPoint(reader),
                  .hash = {.index = reader.U64(), .value = reader.U32()},
                  .verified = ReadTime(reader)};
  if (reader.AtEnd()) return head;  // Written by kvd 0.1.0.
  head.landmark = reader.U64();
  head.first = ReadPoint(reader);
  head.promised = reader.U64();
  if (const auto names = reader.Bytes(); !names.empty()) head.corrupt = Split(names, ' ');
  if (reader.AtEnd()) return head;  // Written by kvd 0.2.0 or 0.3.0.
  Relations& relations = head.relations.emplace();
  relations.sources = ReadSourceClusters(reader);
  relations.seen.resize(reader.U8());
  for (uint64_t& id : relations.seen) id = reader.U64();
  relations.restore_setting = reader.U64();
  return reader.ok() ? std::optional(head) : std::nullopt;
}

std::string BaseManifest::Encode() const {
  std::string bytes;
  PutBytes(bytes, EncodeManifest(snapshot));
  for (const std::string& object : objects) PutBytes(bytes, object);
  PutU32(bytes, hash);
  PutBytes(bytes, key_id);
  PutBytes(bytes, ancestors);
  PutU64(bytes, landmark);
  return bytes;
}
std::optional<BaseManifest> BaseManifest::Decode(std::string_view bytes) {
  ByteReader reader(bytes);
  absl::StatusOr<SnapshotManifest> files = DecodeManifest(reader.Bytes());
  if (!files.ok()) return std::nullopt;
  BaseManifest manifest;
  manifest.snapshot = *std::move(files);
  while (manifest.objects.size() < manifest.snapshot.files.size()) {
    const std::string& object = manifest.objects.emplace_back(reader.Bytes());
    if (object.find_first_not_of("0123456789abcdef_") != std::string::npos) return std::nullopt;
  }
  manifest.hash = reader.U32();
  manifest.key_id = reader.Bytes();
  // kvd 0.1.0 wrote neither of these fields.
  if (!reader.AtEnd()) manifest.ancestors = reader.Bytes();
  if (!reader.AtEnd()) manifest.landmark = reader.U64();
  return reader.ok() ? std::optional(std::move(manifest)) : std::nullopt;
}

// Hot path, called for every applied entry: all fixed-size fields are written with one append.
void AppendEntry(const LoggedEntry& entry, std::string& bytes) {
  static_assert(std::endian::native == std::endian::little);
  const uint64_t kind_and_size = static_cast<uint64_t>(entry.kind) | (entry.data.size() << 32);
  const std::array<uint64_t, 6> numbers = {entry.at.index,
                                           static_cast<uint64_t>(entry.at.revision),
                                           MillisOf(entry.at.time),
                                           entry.digest,
                                           entry.term,
                                           kind_and_size};
  bytes.append(reinterpret_cast<const char*>(numbers.data()), sizeof numbers).append(entry.data);
}
std::optional<LoggedEntry> TakeEntry(std::string_view& bytes) {
  ByteReader reader(bytes);
  const LoggedEntry entry{.at = ReadPoint(reader),
                          .digest = reader.U64(),
                          .term = reader.U64(),
                          .kind = static_cast<EntryKind>(reader.U32()),
                          .data = reader.Bytes()};
  if (!reader.ok() || entry.kind > EntryKind::kMembers) return std::nullopt;
  bytes = reader.rest();
  return entry;
}

}  // namespace kv::backup
