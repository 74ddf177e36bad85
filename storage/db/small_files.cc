#include "storage/db/small_files.h"

#include <cstddef>
#include <cstdint>

namespace kv {
namespace {

constexpr uint64_t kSmallFileBytes = uint64_t{128} << 10;
// A merge waits for kSmallFilesMin files, because its output may be small and get merged again.
constexpr size_t kSmallFilesMin = 8;
constexpr size_t kSmallFilesMax = 64;
constexpr size_t kSmallBlobFilesMin = 32;

}  // namespace

std::optional<SmallFiles> FindSmallFiles(const rocksdb::ColumnFamilyMetaData& family) {
  for (const rocksdb::LevelMetaData& level : family.levels) {
    if (level.level == 0) continue;
    SmallFiles run{.level = level.level, .names = {}};
    for (const rocksdb::SstFileMetaData& file : level.files) {
      const bool extends = file.size < kSmallFileBytes && run.names.size() < kSmallFilesMax;
      if (extends) {
        run.names.push_back(file.name);
      } else if (run.names.size() < kSmallFilesMin) {
        run.names.clear();
      } else {
        break;
      }
    }
    if (run.names.size() >= kSmallFilesMin) return run;
  }
  return std::nullopt;
}

std::optional<SmallFiles> FindTablesOfSmallBlobFiles(const rocksdb::ColumnFamilyMetaData& family) {
  const uint64_t bytes = family.size + family.blob_file_size;
  if (family.blob_file_count < kSmallBlobFilesMin || bytes > kBlobMergeBytesMax ||
      bytes > family.blob_file_count * kSmallFileBytes) {
    return std::nullopt;
  }
  SmallFiles all{.level = family.levels.back().level, .names = {}};
  for (const rocksdb::LevelMetaData& level : family.levels) {
    for (const rocksdb::SstFileMetaData& file : level.files) all.names.push_back(file.name);
  }
  return all;
}

}  // namespace kv
