#include "storage/log/log_store.h"

#include <utility>

#include "base/check.h"
#include "base/coverage.h"
#include "base/status.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr std::string_view kLogKind = "kvd log";
constexpr std::string_view kFormatKey = "f";
constexpr std::string_view kHardStateKey = "h";
constexpr std::string_view kBaseKey = "b";
constexpr std::string_view kInstallingKey = "a";
constexpr std::string_view kBaseMembersKey = "m";
constexpr char kEntryPrefix = 'e';
constexpr std::string_view kEntriesEnd = "f";    // This key sorts after the keys of all entries.
constexpr size_t kEntryHeaderBytes = 8 + 1 + 4;  // The size of term, kind and checksum.

// The index is big-endian, so that the keys have the same order as the indexes.
std::string EntryKey(Index index) {
  std::string key(9, kEntryPrefix);
  for (size_t i = 0; i < 8; ++i) key[1 + i] = static_cast<char>(index >> (8 * (7 - i)));
  return key;
}

std::optional<Index> IndexOf(std::string_view key) {
  if (key.size() != 9 || key[0] != kEntryPrefix) return std::nullopt;
  Index index = 0;
  for (size_t i = 1; i < 9; ++i) index = (index << 8) | static_cast<unsigned char>(key[i]);
  return index;
}

// Encodes the header that precedes an entry's data.
std::string EncodeEntryHeader(const Entry& entry) {
  std::string head;
  PutU64(head, entry.term);
  PutU8(head, static_cast<uint8_t>(entry.kind));
  PutU32(head, entry.checksum);
  return head;
}

// Encodes a HardState or a Position as two integers followed by a checksum.
std::string EncodePair(uint64_t first, uint64_t second) {
  std::string value;
  PutU64(value, first);
  PutU64(value, second);
  PutU32(value, Crc32c(value));
  return value;
}

template <typename... Args>
absl::Status CorruptLog(fmt::format_string<Args...> format, Args&&... args) {
  return DataLoss("the Raft log (member/log in the data directory) is corrupt: {}",
                  fmt::format(format, std::forward<Args>(args)...));
}

template <typename Pair>  // Pair is HardState or Position.
absl::StatusOr<std::optional<Pair>> ReadPair(const DatabaseView& view, std::string_view key,
                                             std::string_view name) {
  ASSIGN_OR_RETURN(const std::optional<std::string> value, view.Get(key));
  if (!value) return std::nullopt;
  ByteReader reader(*value);
  const Pair pair{reader.U64(), reader.U64()};
  const uint32_t stored = reader.U32();
  if (!reader.AtEnd() || stored != Crc32c(std::string_view(*value).substr(0, 16))) {
    return CorruptLog("checksum mismatch in its \"{}\" record", name);
  }
  return pair;
}

absl::StatusOr<EntryPtr> DecodeEntry(Index index, std::string_view value) {
  ByteReader reader(value);
  auto entry = std::make_shared<Entry>();
  entry->index = index;
  entry->term = reader.U64();
  const uint8_t kind = reader.U8();
  entry->kind = static_cast<EntryKind>(kind);
  entry->checksum = reader.U32();
  entry->data = std::string(reader.rest());
  if (!reader.ok()) return CorruptLog("entry {} is too short ({} bytes)", index, value.size());
  if (!HasValidChecksum(*entry)) {
    return CorruptLog("checksum mismatch in entry {} (term {})", index, entry->term);
  }
  if (kind > static_cast<uint8_t>(EntryKind::kMembers)) {
    return FailedPrecondition(
        "entry {} (term {}) of the Raft log has unknown type {}; use the release that wrote it or "
        "a later one",
        index, entry->term, kind);
  }
  return entry;
}

absl::Status CheckConsecutive(Position previous, Position next) {
  if (next.index != previous.index + 1) {
    return CorruptLog("entry {} is missing (entry {} of term {} is followed by entry {})",
                      previous.index + 1, previous.index, previous.term, next.index);
  }
  if (next.term < previous.term) {
    return CorruptLog("entry {} has term {}, but the entry before it has the higher term {}",
                      next.index, next.term, previous.term);
  }
  return absl::OkStatus();
}

absl::Status LoadEntries(const DatabaseView& view, LogStore::Contents& contents) {
  // Seeking directly to the first entry skips the tombstones of the dropped prefix.
  const auto cursor = view.Scan(EntryKey(contents.base.index + 1), kEntriesEnd);
  Position previous = contents.base;
  for (; cursor->Valid(); cursor->Next()) {
    const std::optional<Index> index = IndexOf(cursor->key());
    if (!index) return CorruptLog("it has an unknown key of {} bytes", cursor->key().size());
    ASSIGN_OR_RETURN(EntryPtr entry, DecodeEntry(*index, cursor->value()));
    RETURN_IF_ERROR(CheckConsecutive(previous, entry->position()));
    previous = entry->position();
    contents.entries.push_back(std::move(entry));
  }
  return cursor->status();
}

}  // namespace

struct LogStore::Draft {
  WriteSet writes;
  HardState hard_state;
  Position base;
  Position last;
};

bool LogStore::Contents::Holds(Position position) const {
  if (position.index < base.index || position.index > last().index) return false;
  if (position.index == base.index) return position == base;
  return entries[position.index - base.index - 1]->term == position.term;
}

LogStore::LogStore(std::unique_ptr<Database> database) : database_(std::move(database)) {}

absl::StatusOr<LogStore::Contents> LogStore::Load() {
  KV_CHECK(!loaded_);
  const std::shared_ptr<const DatabaseView> view = database_->View();
  ASSIGN_OR_RETURN(const std::optional<std::string> format, view->Get(kFormatKey));
  if (format) {
    RETURN_IF_ERROR(DecodeRecord(*format, kLogKind, "the format record of the Raft log").status());
  }
  Contents contents;
  ASSIGN_OR_RETURN(const auto hard_state, ReadPair<HardState>(*view, kHardStateKey, "hard state"));
  ASSIGN_OR_RETURN(const auto base, ReadPair<Position>(*view, kBaseKey, "base"));
  ASSIGN_OR_RETURN(contents.installing, ReadPair<Position>(*view, kInstallingKey, "installing"));
  if (hard_state) contents.hard_state = *hard_state;
  if (base) contents.base = *base;
  ASSIGN_OR_RETURN(const std::optional<std::string> members, view->Get(kBaseMembersKey));
  // The stored membership starts with the base that it belongs to. Ignore it if the base has moved.
  const std::string prefix = EncodePair(contents.base.index, contents.base.term);
  if (members && members->starts_with(prefix)) {
    contents.base_members = members->substr(prefix.size());
  }
  RETURN_IF_ERROR(LoadEntries(*view, contents));
  if (!format && !contents.empty()) return CorruptLog("its format record is missing");
  if (contents.hard_state.term < contents.last().term) {
    return CorruptLog("it ends at index {} in term {}, but its hard state has the older term {}",
                      contents.last().index, contents.last().term, contents.hard_state.term);
  }
  loaded_ = true;
  formatted_ = format.has_value();
  hard_state_ = contents.hard_state;
  base_ = contents.base;
  last_ = contents.last();
  return contents;
}

absl::Status LogStore::Commit(std::span<const LogUpdate> updates) {
  if (updates.size() > 1) COVER("storage.many_updates_in_one_batch");
  Draft draft{
      .writes = std::exchange(spare_, {}), .hard_state = hard_state_, .base = base_, .last = last_};
  for (const LogUpdate& update : updates) {
    if (update.hard_state) {
      const HardState& next = *update.hard_state;
      KV_CHECK(next.term >= draft.hard_state.term, "the term of the hard state would decrease");
      KV_CHECK(next.term > draft.hard_state.term || draft.hard_state.vote == 0 ||
                   next.vote == draft.hard_state.vote,
               "a member would change its vote within a term");
      draft.hard_state = next;
    }
    if (update.reset) Reset(draft, *update.reset);
    if (!update.entries.empty()) Append(draft, update.entries);
  }
  KV_CHECK(draft.hard_state.term >= draft.last.term, "an entry has a term that is not durable");
  if (draft.hard_state != hard_state_) {
    draft.writes.Put(std::string(kHardStateKey),
                     EncodePair(draft.hard_state.term, draft.hard_state.vote));
  }
  if (draft.writes.empty()) return absl::OkStatus();
  return Write(std::move(draft), Sync::kYes);
}

absl::Status LogStore::DropThrough(Position position) {
  KV_CHECK(position.index <= last_.index);
  KV_CHECK(position.index < last_.index || position == last_);
  if (position.index <= base_.index) return absl::OkStatus();
  Draft draft{.writes = {}, .hard_state = hard_state_, .base = position, .last = last_};
  // Delete from index 0 rather than from the base. Drops aren't synced, so a power loss may have
  // undone an earlier one and left its entries below the base.
  draft.writes.DeleteRange(EntryKey(0), EntryKey(position.index + 1));
  draft.writes.Put(std::string(kBaseKey), EncodePair(position.index, position.term));
  return Write(std::move(draft), Sync::kNo);
}

absl::Status LogStore::SetBaseMembers(Position base, std::string_view members) {
  Draft draft{.writes = {}, .hard_state = hard_state_, .base = base_, .last = last_};
  draft.writes.Put(kBaseMembersKey, EncodePair(base.index, base.term), members);
  return Write(std::move(draft), Sync::kNo);
}

absl::Status LogStore::BeginInstalling(Position position) {
  Draft draft{.writes = {}, .hard_state = hard_state_, .base = base_, .last = last_};
  draft.writes.Put(std::string(kInstallingKey), EncodePair(position.index, position.term));
  return Write(std::move(draft), Sync::kYes);
}

void LogStore::Reset(Draft& draft, Position position) const {
  KV_CHECK(position.index >= draft.base.index, "the base of the log moved backwards");
  draft.writes.DeleteRange(EntryKey(0), std::string(kEntriesEnd));
  draft.writes.Put(std::string(kBaseKey), EncodePair(position.index, position.term));
  draft.writes.Delete(std::string(kInstallingKey));
  draft.base = position;
  draft.last = position;
}

void LogStore::Append(Draft& draft, std::span<const EntryPtr> entries) const {
  const Index first = entries.front()->index;
  KV_CHECK(first > draft.base.index, "an entry below the base of the log was appended again");
  KV_CHECK(first <= draft.last.index + 1, "the log would have a gap");
  // `previous` is only used for the checks below. When entries are overwritten, the term of the
  // entry before them is unknown, so the base's term serves as a lower bound.
  Position previous = first == draft.last.index + 1
                          ? draft.last
                          : Position{.index = first - 1, .term = draft.base.term};
  size_t bytes = draft.writes.bytes();
  for (const EntryPtr& entry : entries) bytes += entry->data.size() + kEntryHeaderBytes + 16;
  draft.writes.Reserve(bytes);
  for (const EntryPtr& entry : entries) {
    KV_CHECK(entry->index == previous.index + 1, "the log would have a gap");
    KV_CHECK(entry->term >= previous.term, "the term would decrease");
    draft.writes.Put(EntryKey(entry->index), EncodeEntryHeader(*entry), entry->data);
    previous = entry->position();
  }
  // Delete the old entries beyond the new last index in the same batch. Otherwise these conflicting
  // entries would reappear after a crash.
  if (previous.index < draft.last.index) {
    COVER("storage.shorter_suffix");
    draft.writes.DeleteRange(EntryKey(previous.index + 1), EntryKey(draft.last.index + 1));
  }
  draft.last = previous;
}

absl::Status LogStore::Write(Draft draft, Sync sync) {
  KV_CHECK(loaded_, "the log was written before Load was called");
  if (!formatted_) {
    draft.writes.Put(std::string(kFormatKey), EncodeRecord({.kind = std::string(kLogKind)}));
  }
  RETURN_IF_ERROR(database_->Write(draft.writes, sync));
  formatted_ = true;
  hard_state_ = draft.hard_state;
  base_ = draft.base;
  last_ = draft.last;
  draft.writes.Clear();
  spare_ = std::move(draft.writes);
  return absl::OkStatus();
}

}  // namespace kv
