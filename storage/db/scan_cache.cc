#include "storage/db/scan_cache.h"

#include <algorithm>
#include <iterator>
#include <map>
#include <string>
#include <utility>

#include "storage/db/empty_ranges.h"

namespace kv {
namespace {

// The first kUncachedScans forward scans of a view bypass the cache. Backward scans always use the
// cache, because a backward step in RocksDB costs 10x as much as a forward one.
constexpr int kUncachedScans = 4;
constexpr size_t kNodeBytes = 128;  // The memory overhead of one entry in the maps below.
// The read-ahead size doubles with each read, and a seek resets it.
constexpr size_t kReadAheadMin = size_t{1} << 10;
constexpr size_t kReadAheadMax = size_t{256} << 10;

struct ScannedRows {
  // Records that `rows` has every row in [lower, upper), which must not overlap a recorded range.
  void AddRange(std::string lower, std::string upper) {
    bytes += kNodeBytes + lower.size() + upper.size();
    if (auto adjacent = ranges.extract(upper)) upper = std::move(adjacent.mapped());
    const auto next = ranges.lower_bound(lower);
    if (next != ranges.begin() && std::prev(next)->second == lower) {
      std::prev(next)->second = std::move(upper);
    } else {
      ranges.emplace_hint(next, std::move(lower), std::move(upper));
    }
  }

  std::map<std::string, std::string> ranges;  // Maps each lower bound to its upper bound.
  std::map<std::string, std::string> rows;
  size_t bytes = 0;
};

// A cursor over the cache. It copies its current row, because another cursor may clear the cache.
class CachedCursor final : public Cursor {
 public:
  CachedCursor(std::shared_ptr<const DatabaseView> data, std::shared_ptr<ScannedRows> cache,
               size_t bytes_max, std::string_view lower, std::string_view upper)
      : data_(std::move(data)),
        cache_(std::move(cache)),
        bytes_max_(bytes_max),
        lower_(lower),
        upper_(upper) {}

  void Seek(std::string_view key) override {
    read_ahead_ = kReadAheadMin;
    MoveToFirstFrom(std::max(std::string(key), lower_));
  }
  void SeekForPrev(std::string_view key) override {
    read_ahead_ = kReadAheadMin;
    MoveToLastBefore(std::min(KeyAfter(key), upper_));
  }
  void Next() override { MoveToFirstFrom(KeyAfter(key())); }
  void Prev() override { MoveToLastBefore(std::string(key())); }
  bool Valid() const override { return valid_; }
  std::string_view key() const override { return row_.first; }
  std::string_view value() const override { return row_.second; }
  absl::Status status() const override { return status_; }

 private:
  // Moves to the first row at or after `from`, reading uncached ranges into the cache on the way.
  void MoveToFirstFrom(std::string from) {
    const auto& ranges = cache_->ranges;
    const auto& rows = cache_->rows;
    valid_ = false;
    while (!valid_ && status_.ok() && from < upper_) {
      const auto next = ranges.upper_bound(from);
      if (next == ranges.begin() || std::prev(next)->second <= from) {
        Read(from, next == ranges.end() ? upper_ : std::min(upper_, next->first),
             /*forwards=*/true);
        continue;
      }
      const auto row = rows.lower_bound(from);
      const std::string& end = std::prev(next)->second;
      valid_ = row != rows.end() && row->first < end && row->first < upper_;
      if (valid_) {
        row_ = *row;
      } else {
        from = end;
      }
    }
  }

  // Like MoveToFirstFrom, but moves to the last row before `before`.
  void MoveToLastBefore(std::string before) {
    const auto& ranges = cache_->ranges;
    const auto& rows = cache_->rows;
    valid_ = false;
    while (!valid_ && status_.ok() && lower_ < before) {
      const auto next = ranges.lower_bound(before);
      if (next == ranges.begin() || std::prev(next)->second < before) {
        Read(next == ranges.begin() ? lower_ : std::max(lower_, std::prev(next)->second), before,
             /*forwards=*/false);
        continue;
      }
      const auto after = rows.lower_bound(before);
      const std::string& begin = std::prev(next)->first;
      if (after != rows.begin()) {
        const auto row = std::prev(after);
        valid_ = row->first >= begin && row->first >= lower_;
        if (valid_) row_ = *row;
      }
      if (!valid_) before = begin;
    }
  }

  // Caches the first (or, going backward, the last) rows of a range that is not cached yet.
  void Read(std::string lower, std::string upper, bool forwards) {
    if (cache_->bytes > bytes_max_) *cache_ = {};
    const size_t target_bytes = cache_->bytes + read_ahead_;
    read_ahead_ = std::min(2 * read_ahead_, kReadAheadMax);
    const std::unique_ptr<Cursor> rows = data_->NewCursor(lower, upper);
    const std::string* last = nullptr;
    if (forwards) {
      rows->Seek(lower);
    } else {
      rows->SeekForPrev(upper);
    }
    while (rows->Valid()) {
      last = &cache_->rows.emplace(rows->key(), rows->value()).first->first;
      cache_->bytes += kNodeBytes + rows->key().size() + rows->value().size();
      if (cache_->bytes >= target_bytes) break;
      if (forwards) {
        rows->Next();
      } else {
        rows->Prev();
      }
    }
    // If some rows were read before an error, defer the error until a cursor gets that far.
    const absl::Status status = rows->status();
    if (last == nullptr && !status.ok()) return status_.Update(status);
    const bool stopped_early = last != nullptr && (rows->Valid() || !status.ok());
    if (stopped_early && forwards) upper = KeyAfter(*last);
    if (stopped_early && !forwards) lower = *last;
    cache_->AddRange(std::move(lower), std::move(upper));
  }

  const std::shared_ptr<const DatabaseView> data_;
  const std::shared_ptr<ScannedRows> cache_;
  const size_t bytes_max_;
  const std::string lower_;
  const std::string upper_;
  size_t read_ahead_ = kReadAheadMin;
  bool valid_ = false;
  std::pair<std::string, std::string> row_;
  absl::Status status_;
};

class CachedView final : public DatabaseView {
 public:
  CachedView(std::shared_ptr<const DatabaseView> data, size_t bytes_max)
      : data_(std::move(data)), bytes_max_(bytes_max) {}

  absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const override {
    return data_->Get(key);
  }
  std::unique_ptr<Cursor> NewCursor(std::string_view lower, std::string_view upper) const override {
    if (upper.empty()) return data_->NewCursor(lower, upper);
    if (cache_ == nullptr) cache_ = std::make_shared<ScannedRows>();
    return std::make_unique<CachedCursor>(data_, cache_, bytes_max_, lower, upper);
  }
  std::unique_ptr<Cursor> Scan(std::string_view lower, std::string_view upper) const override {
    ++scans_;
    if (scans_ <= kUncachedScans) return data_->Scan(lower, upper);
    return DatabaseView::Scan(lower, upper);
  }
  void ReportCorruption(const absl::Status& error) const override {
    data_->ReportCorruption(error);
  }

 private:
  const std::shared_ptr<const DatabaseView> data_;
  const size_t bytes_max_;
  mutable int64_t scans_ = 0;
  mutable std::shared_ptr<ScannedRows> cache_;
};

}  // namespace

std::shared_ptr<const DatabaseView> WithScanCache(std::shared_ptr<const DatabaseView> data,
                                                  size_t bytes_max) {
  return std::make_shared<CachedView>(std::move(data), bytes_max);
}

}  // namespace kv
