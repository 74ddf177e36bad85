// A streaming reader and writer for bbolt, the B+ tree file in which etcd stores its data. Memory
// use doesn't grow with the file size. Nested buckets are not supported, and the reader blocks. See
// README.md for the format.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"

namespace rocksdb {
class Env;
class RandomAccessFile;
}  // namespace rocksdb

namespace kv {

// Safe for untrusted input. A traversal reads at most as many bytes as the file has, and holds one
// page per tree level. DataLoss means a truncated or corrupt file, and the error names the page.
class BoltReader {
 public:
  // The largest leaf page accepted. It is far above etcd's recommended request limit of 10 MiB.
  static constexpr uint64_t kLeafBytesMax = uint64_t{256} << 20;

  // Returns nullopt if the file is not a bbolt file.
  static absl::StatusOr<std::optional<BoltReader>> Open(rocksdb::Env* env, const std::string& path);

  // Calls `visit` for the rows of the bucket, in the order of their keys, until it returns an
  // error. Returns whether the bucket exists.
  using Visitor = absl::FunctionRef<absl::Status(std::string_view key, std::string_view value)>;
  absl::StatusOr<bool> Visit(std::string_view bucket, Visitor visit);
  absl::StatusOr<std::vector<std::string>> Buckets();  // Returns the sorted bucket names.

  // Returns a DataLoss error that names the current page. Visitors use it to report corrupt rows.
  absl::Status Corrupt(std::string_view how) const;
  uint64_t bytes() const { return pages_ * page_bytes_; }  // The size of all pages, used or free.

 private:
  struct Traversal;
  absl::StatusOr<std::string> Read(uint64_t offset, uint64_t bytes) const;
  absl::StatusOr<bool> FindMeta(uint64_t file_bytes);
  absl::StatusOr<std::string> ReadPage(uint64_t id, Traversal& traversal);
  absl::Status VisitPage(uint64_t id, int depth, Traversal& traversal);
  absl::Status VisitLeaf(std::string_view page, Traversal& traversal) const;

  std::string path_;
  std::shared_ptr<rocksdb::RandomAccessFile> file_;
  uint64_t page_bytes_ = 0;
  uint64_t pages_ = 0;
  uint64_t root_ = 0;
  uint64_t current_page_ = 0;
};

// Encodes a bbolt file without free pages. To assemble the file, put the result of Finish first,
// followed by all results of TakePages in order.
class BoltWriter {
 public:
  // `page_bytes` is a power of two, from 128 to 65536.
  explicit BoltWriter(uint64_t page_bytes = 4096) : page_bytes_(page_bytes) {}

  // Adds a row to the current bucket. The keys must ascend.
  void Add(std::string_view key, std::string_view value);
  // Stores the rows added since the previous call as the bucket `name`.
  void EndBucket(std::string_view name);
  // Adds the list of buckets, and returns the meta pages.
  std::string Finish();
  // Returns the pages that were completed since the last call.
  std::string TakePages() { return std::exchange(pages_, {}); }

 private:
  struct Element {
    std::string key;
    std::string value = {};  // Only leaf elements have a value.
    uint64_t child = 0;      // Only branch elements have a child page.
  };
  // The elements of one level of the tree that are not written yet. Level 0 has the rows.
  struct Level {
    std::vector<Element> elements;
    uint64_t bytes = 0;
  };
  void Append(size_t level, Element element);
  Element WritePage(size_t level, size_t count);
  uint64_t FinishTree();

  std::string pages_;
  uint64_t page_bytes_ = 0;
  uint64_t next_page_ = 2;  // Pages 0 and 1 are the meta pages.
  std::vector<Level> levels_ = std::vector<Level>(1);
  uint32_t row_flags_ = 0;
  std::map<std::string, uint64_t> buckets_;  // Maps the name of a bucket to its root page.
};

}  // namespace kv
