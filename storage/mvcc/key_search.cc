#include "storage/mvcc/key_search.h"

#include <rocksdb/db.h>
#include <rocksdb/sst_file_reader.h>

#include <algorithm>
#include <cstdint>
#include <iterator>
#include <memory>

namespace kv {
namespace {

constexpr size_t kSearchBytesMax = size_t{256} << 10;
constexpr size_t kBytesPerFoundKey = 64;
constexpr size_t kGapsMax = 32;
constexpr size_t kGapEndBytesMax = 4096;

using NewRows = absl::FunctionRef<rocksdb::Iterator*()>;

// Seeks with a new iterator, because a reused one can repeat an old error for an intact block.
std::unique_ptr<rocksdb::Iterator> RowsFrom(NewRows file, const std::string& from) {
  std::unique_ptr<rocksdb::Iterator> rows(file());
  rows->Seek(from);
  return rows;
}

// Returns the first row key after the corrupt block at which a seek to `from` failed. RocksDB does
// not expose block bounds, but its error message includes the block's offset, so equal messages
// mean the same block. This binary-searches for the greatest key at which a seek fails with
// `error`.
std::string EndOfCorruption(NewRows file, const std::string& error, const std::string& from,
                            const std::string& upper) {
  const auto before_end = [&](const std::string& row) {
    return row <= from || (row < upper && RowsFrom(file, row)->status().ToString() == error);
  };
  // Skip the search if the corruption extends to `upper`, as seeks on a failing disk are slow.
  if (RowsFrom(file, upper)->status().ToString() == error) return upper;
  // Build the greatest failing key one byte at a time, with a binary search for each byte.
  std::string last;
  while (last.size() < kGapEndBytesMax) {
    if (!before_end(last + '\0')) return last + '\0';
    int byte = 0;
    for (int bit = 128; bit > 0; bit /= 2) {
      if (before_end(last + static_cast<char>(byte | bit))) byte |= bit;
    }
    last += static_cast<char>(byte);
  }
  // The key has reached the length limit, so give up and skip all rows that begin with it.
  last.erase(last.find_last_not_of('\xff') + 1);
  ++last.back();
  return std::min(last, upper);
}

// Adds one file's keys in [`from`, `upper`) to `search`, and records corrupt blocks as gaps.
void SearchRows(NewRows file, std::string from, const std::string& upper, KeySearch& search) {
  while (from < upper && search.range.Contains(KeyOfCurrent(from))) {
    const auto rows = RowsFrom(file, from);
    if (!rows->status().ok()) {
      KeyRange& gap = search.gaps.emplace_back();
      gap.first = KeyOfCurrent(from);
      from = EndOfCorruption(file, rows->status().ToString(), from, upper);
      gap.end = KeyOfCurrent(from);  // Empty (unbounded) if the gap reaches the end of the table.
      // Once there are too many gaps, shrink the range to end the search here.
      const bool inside = !gap.unbounded() && search.range.Contains(gap.end);
      if (inside && search.gaps.size() >= kGapsMax) search.range.end = gap.end;
      continue;
    }
    for (; rows->Valid() && search.Add(KeyOfCurrent(rows->key().ToStringView())); rows->Next()) {
      from = rows->key().ToString() + '\0';
    }
    if (rows->status().ok()) return;
  }
}

}  // namespace

bool KeySearch::Add(std::string_view key) {
  if (!range.Contains(key)) return false;
  if (keys.emplace(key).second) bytes += key.size() + kBytesPerFoundKey;
  // Over the memory limit, drop the largest keys and shrink the range to exclude them.
  while (bytes > kSearchBytesMax && keys.size() > 1) {
    const auto last = keys.extract(std::prev(keys.end()));
    bytes -= last.value().size() + kBytesPerFoundKey;
    if (range.Contains(last.value())) range.end = last.value();
  }
  return true;
}

absl::Status KeySearch::AddFiles(rocksdb::DB& db, const rocksdb::ReadOptions& view) {
  const std::string lower = CurrentLower(range), upper = CurrentUpper(range);
  const rocksdb::Slice bound(upper);
  rocksdb::ReadOptions options = view;
  options.iterate_upper_bound = &bound;
  uint64_t before = 0, after = 0;
  db.GetIntProperty(rocksdb::DB::Properties::kCurrentSuperVersionNumber, &before);
  options.read_tier = rocksdb::kMemtableTier;
  SearchRows([&] { return db.NewIterator(options); }, lower, upper, *this);
  options.read_tier = rocksdb::kReadAllTier;
  std::vector<rocksdb::LiveFileMetaData> files;
  db.GetLiveFilesMetaData(&files);
  rocksdb::Options plain;
  plain.env = db.GetEnv();
  for (const rocksdb::LiveFileMetaData& file : files) {
    if (file.largestkey < lower || file.smallestkey >= CurrentUpper(range)) continue;
    rocksdb::SstFileReader reader(plain);
    const rocksdb::Status open = reader.Open(file.db_path + file.name);
    SearchRows(
        [&] { return open.ok() ? reader.NewIterator(options) : rocksdb::NewErrorIterator(open); },
        std::max(lower, file.smallestkey), std::min(upper, file.largestkey + '\0'), *this);
  }
  // Fail if the set of files changed meanwhile, because a compacted-away file would look corrupt.
  db.GetIntProperty(rocksdb::DB::Properties::kCurrentSuperVersionNumber, &after);
  if (before == after) return absl::OkStatus();
  return absl::UnavailableError("the database files changed during the read; try again");
}

}  // namespace kv
