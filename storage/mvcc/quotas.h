// Per-prefix quotas and their usage. Both are replicated state, so all members have the same
// numbers at the same log index and reject the same writes.
//
// A Batch updates the usage on every key change. Counting the data that predates a quota, or the
// history that a compaction frees, would take too long there, so the leader measures both in a View
// and proposes a correction (server/api/limits/quota_reconciler.h).
//
// The metadata row kQuotasRow stores the usage as of some uncompacted revision, and ReadQuotas
// replays the later changes from the history. A put therefore doesn't have to update that row.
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

// Returns how many bytes of quota one version of a key uses, including a fixed overhead. A deletion
// counts as a version without a value.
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

struct QuotaUsage {
  int64_t keys = 0;
  // Until the leader first measures the usage, these two fields count only the changes since the
  // quota was created. Their sum is then a lower bound, and live_bytes may be negative.
  int64_t live_bytes = 0;
  int64_t history_bytes = 0;
  int64_t writes = 0;  // The number of puts since the quota was created.

  int64_t bytes() const { return live_bytes + history_bytes; }
  void Add(const HistoryRow& change);
  friend bool operator==(const QuotaUsage&, const QuotaUsage&) = default;
};

// A table of quotas, sorted by prefix. Prefixes never nest. The entries rarely change and are
// copy-on-write, so copying the table costs only 32 bytes per quota.
class Quotas {
 public:
  struct Entry : Quota {
    bool declared = false;  // The quota comes from the member configuration, not from the API.
    // The log index at which the quota was created or last corrected. It keeps a correction from
    // being applied twice.
    uint64_t correction_index = 0;
    // The store's compacted revision when the usage was last measured, or nullopt if it never was.
    std::optional<Revision> measured = {};
  };

  size_t size() const { return use_.size(); }
  const Entry& operator[](size_t index) const { return (*entries_)[index]; }
  const QuotaUsage& use(size_t index) const { return use_[index]; }
  QuotaUsage& use(size_t index) { return use_[index]; }

  // Find returns the index of the quota that covers `key`. FindPrefix requires exactly this
  // `prefix`, and FindOverlap finds the first quota that overlaps `range`.
  std::optional<size_t> Find(std::string_view key) const;
  std::optional<size_t> FindPrefix(std::string_view prefix) const;
  std::optional<size_t> FindOverlap(const KeyRange& range) const;

  Entry& MutableEntry(size_t index) { return OwnEntries()[index]; }  // Don't change the prefix.
  size_t Insert(std::string prefix);  // Returns the index. Prefixes must not overlap.
  void Erase(size_t index);

  // Encodes kQuotasRow. `revision` is the last revision that the usage includes.
  std::string Encode(Revision revision) const;

 private:
  size_t UpperBound(std::string_view key) const;
  std::vector<Entry>& OwnEntries();

  std::shared_ptr<std::vector<Entry>> entries_ = std::make_shared<std::vector<Entry>>();
  std::vector<QuotaUsage> use_;
};

KeyRange RangeOfPrefix(const std::string& prefix);

// Reads the quotas of a database whose newest revision is `revision`. Null if there are none.
absl::StatusOr<std::shared_ptr<Quotas>> ReadQuotas(const DatabaseView& data, Revision revision);

}  // namespace kv
