#include "storage/mvcc/quotas.h"

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "base/text.h"
#include "storage/disk/files.h"
#include "storage/mvcc/history_reader.h"
#include "storage/mvcc/mvcc.h"

namespace kv {
namespace {

// Adds the changes in the revisions (after, last] to the usage in `quotas`.
absl::Status CountHistory(const DatabaseView& data, Revision after, Revision last, Quotas& quotas) {
  return VisitHistory(data, after + 1, last, [&quotas](ChangeId, const HistoryRow& change) {
    if (const auto index = quotas.Find(change.key)) quotas.use(*index).Add(change);
  });
}

}  // namespace

void QuotaUsage::Add(const HistoryRow& change) {
  if (change.was_live) {
    const int64_t replaced = VersionBytes(change.key, change.previous.value_bytes());
    --keys;
    live_bytes -= replaced;
    history_bytes += replaced;
  }
  if (change.is_live) {
    ++keys;
    ++writes;
    live_bytes += VersionBytes(change.key, change.value_bytes);
  } else {
    history_bytes += VersionBytes(change.key, 0);
  }
}

size_t Quotas::UpperBound(std::string_view key) const {
  const auto after = std::ranges::upper_bound(*entries_, key, std::less<>(), &Entry::prefix);
  return static_cast<size_t>(after - entries_->begin());
}

std::optional<size_t> Quotas::Find(std::string_view key) const {
  const size_t after = UpperBound(key);
  if (after == 0 || !key.starts_with((*this)[after - 1].prefix)) return std::nullopt;
  return after - 1;
}

std::optional<size_t> Quotas::FindPrefix(std::string_view prefix) const {
  const std::optional<size_t> index = Find(prefix);
  return index && (*this)[*index].prefix == prefix ? index : std::nullopt;
}

std::optional<size_t> Quotas::FindOverlap(const KeyRange& range) const {
  const size_t after = UpperBound(range.first);
  if (const std::optional<size_t> index = Find(range.first)) return index;
  if (after < size() && range.Contains((*this)[after].prefix)) return after;
  return std::nullopt;
}

// Returns the entries for modification, copying them first if another table shares them.
std::vector<Quotas::Entry>& Quotas::OwnEntries() {
  if (entries_.use_count() > 1) entries_ = std::make_shared<std::vector<Entry>>(*entries_);
  return *entries_;
}

size_t Quotas::Insert(std::string prefix) {
  const size_t index = UpperBound(prefix);
  std::vector<Entry>& entries = OwnEntries();
  entries.emplace(entries.begin() + static_cast<std::ptrdiff_t>(index))->prefix = std::move(prefix);
  use_.emplace(use_.begin() + static_cast<std::ptrdiff_t>(index));
  return index;
}

void Quotas::Erase(size_t index) {
  std::vector<Entry>& entries = OwnEntries();
  entries.erase(entries.begin() + static_cast<std::ptrdiff_t>(index));
  use_.erase(use_.begin() + static_cast<std::ptrdiff_t>(index));
}

std::string Quotas::Encode(Revision revision) const {
  std::string row = EncodeU64(static_cast<uint64_t>(revision));
  for (size_t i = 0; i < size(); ++i) {
    const Entry& entry = (*this)[i];
    PutBytes(row, entry.prefix);
    PutU8(row, entry.declared ? 1 : 0);
    PutU8(row, entry.measured ? 1 : 0);
    PutU64(row, entry.correction_index);
    for (const int64_t number :
         {entry.measured.value_or(0), entry.bytes, entry.keys, entry.writes_per_second,
          use_[i].keys, use_[i].live_bytes, use_[i].history_bytes, use_[i].writes}) {
      PutU64(row, static_cast<uint64_t>(number));
    }
  }
  return row;
}

KeyRange RangeOfPrefix(const std::string& prefix) {
  return KeyRange::FromRequest(prefix, EndOfPrefix(prefix));
}

absl::StatusOr<std::shared_ptr<Quotas>> ReadQuotas(const DatabaseView& data, Revision revision) {
  ASSIGN_OR_RETURN(const std::optional<std::string> row, data.Get(MetadataKey(kQuotasRow)));
  if (!row) return nullptr;
  ByteReader reader(*row);
  const auto usage_revision = static_cast<Revision>(reader.U64());
  if (reader.AtEnd()) return nullptr;
  auto quotas = std::make_shared<Quotas>();
  while (reader.ok() && !reader.AtEnd()) {
    const size_t index = quotas->Insert(std::string(reader.Bytes()));
    Quotas::Entry& entry = quotas->MutableEntry(index);
    QuotaUsage& use = quotas->use(index);
    entry.declared = reader.U8() != 0;
    const bool is_measured = reader.U8() != 0;
    entry.correction_index = reader.U64();
    for (int64_t* number :
         {&entry.measured.emplace(), &entry.bytes, &entry.keys, &entry.writes_per_second, &use.keys,
          &use.live_bytes, &use.history_bytes, &use.writes}) {
      *number = static_cast<int64_t>(reader.U64());
    }
    if (!is_measured) entry.measured.reset();
  }
  if (!reader.ok() || usage_revision > revision) return CorruptStateError("has malformed quotas");
  if (usage_revision < revision) {
    RETURN_IF_ERROR(CountHistory(data, usage_revision, revision, *quotas));
  }
  return quotas;
}

absl::StatusOr<Quotas> View::MeasureQuotas() const {
  Quotas replayed = *quotas_;
  for (size_t i = 0; i < replayed.size(); ++i) replayed.use(i) = {};
  RETURN_IF_ERROR(CountHistory(*data_, state_.compacted, revision_, replayed));
  Quotas measured = *quotas_;
  for (size_t i = 0; i < measured.size(); ++i) {
    QuotaUsage& use = measured.use(i);
    use.history_bytes = replayed.use(i).history_bytes;
    // Scan the live keys only for a quota's first measurement. After that, live_bytes stays exact.
    if (measured[i].measured) continue;
    use.live_bytes = 0;
    KeyIterator keys = NewIterator(RangeOfPrefix(measured[i].prefix), Direction::kAscending);
    while (keys.Next()) use.live_bytes += VersionBytes(keys.key(), keys.record().value_bytes());
    RETURN_IF_ERROR(keys.status());
  }
  return measured;
}

}  // namespace kv
