// The quotas of prefixes, and their use. Both are replicated state: all members have the same
// numbers after the same entry, so they refuse the same writes.
//
// A Batch counts each change of a key. It cannot count the data from before a quota, or the history
// that a compaction frees, because that takes long. The leader measures these in a View, and
// proposes the difference (server/api/limits/quota_keeper.h).
//
// The row kQuotasRow has the numbers of some revision that is not compacted. ReadQuotas adds the
// later changes from the history, so a put writes no row for its quota.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "storage/db/database.h"
#include "storage/mvcc/key_record.h"

namespace kv {

inline constexpr size_t kQuotasMax = 1000;
inline constexpr size_t kQuotaPrefixBytesMax = 256;
inline constexpr std::string_view kQuotasRow = "quotas";

// The bytes that one version of a key counts as. A deletion is a version without a value.
inline int64_t VersionBytes(std::string_view key, uint64_t value_bytes) {
  return static_cast<int64_t>(key.size() + value_bytes) + 64;
}

// The limits of one prefix. 0 means no limit.
struct Quota {
  std::string prefix;
  int64_t bytes = 0;
  int64_t keys = 0;
  int64_t writes_per_second = 0;
  friend bool operator==(const Quota&, const Quota&) = default;
};

struct QuotaUse {
  int64_t keys = 0;
  // Until the first measurement, these two have only the changes since the quota was created. Their
  // sum is then a lower bound, but live_bytes may be negative.
  int64_t live_bytes = 0;
  int64_t history_bytes = 0;
  int64_t writes = 0;  // The puts since the quota was created.

  int64_t bytes() const { return live_bytes + history_bytes; }
  void Add(const HistoryRow& change);
  friend bool operator==(const QuotaUse&, const QuotaUse&) = default;
};

// A table of quotas, sorted by prefix. No prefix begins with another one. Copies share the entries,
// which seldom change, so a copy costs 32 bytes for each quota.
class Quotas {
 public:
  struct Entry : Quota {
    bool declared = false;  // The members' settings own the quota.
    // The log index of the creation or of the last correction. It makes a correction count once.
    uint64_t stamp = 0;
    // The compacted revision at the last measurement. Unset before the first one.
    std::optional<Revision> measured = {};
  };

  size_t size() const { return use_.size(); }
  const Entry& operator[](size_t index) const { return (*entries_)[index]; }
  const QuotaUse& use(size_t index) const { return use_[index]; }
  QuotaUse& use(size_t index) { return use_[index]; }

  // These return the index of the quota that has the key, that has exactly the prefix, or that is
  // the first with a key of the range.
  std::optional<size_t> Find(std::string_view key) const;
  std::optional<size_t> FindPrefix(std::string_view prefix) const;
  std::optional<size_t> FindOverlap(const KeyRange& range) const;

  Entry& Change(size_t index) { return OwnEntries()[index]; }  // The prefix must stay.
  size_t Insert(std::string prefix);  // The prefix must overlap no other. Returns its index.
  void Erase(size_t index);

  // Returns the row kQuotasRow. `revision` is the last one that the use includes.
  std::string Encode(Revision revision) const;

 private:
  size_t UpperBound(std::string_view key) const;
  std::vector<Entry>& OwnEntries();

  std::shared_ptr<std::vector<Entry>> entries_ = std::make_shared<std::vector<Entry>>();
  std::vector<QuotaUse> use_;
};

KeyRange RangeOfPrefix(const std::string& prefix);

// Reads the quotas of a database whose newest revision is `revision`. Null if there are none.
absl::StatusOr<std::shared_ptr<Quotas>> ReadQuotas(const DatabaseView& data, Revision revision);

}  // namespace kv
