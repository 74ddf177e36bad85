#include "storage/etcd/bolt.h"

#include <rocksdb/env.h>

#include <algorithm>
#include <utility>

#include "base/fnv.h"
#include "base/status.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr uint32_t kBoltMagic = 0xED0CDAED;
constexpr uint32_t kBoltVersion = 2;
constexpr uint64_t kPageHeaderBytes = 16;
constexpr uint64_t kElementBytes = 16;
constexpr uint64_t kMetaBytes = 64;
constexpr uint64_t kPageBytesMin = 128;
constexpr uint64_t kPageBytesMax = uint64_t{64} << 10;
constexpr uint32_t kBranchPage = 1;
constexpr uint32_t kLeafPage = 2;
constexpr uint32_t kMetaPage = 4;
constexpr uint32_t kBucketRow = 1;  // The flag that marks a row whose value is a bucket.
constexpr uint64_t kNoFreelist = UINT64_MAX;
// A branch has at least two children, so a deeper tree would need more than 2^40 pages.
constexpr int kDepthMax = 40;
// A branch page holds only keys, which bbolt limits to 32 KiB each.
constexpr uint64_t kBranchBytesMax = uint64_t{1} << 20;

struct PageHeader {
  uint64_t id = 0;
  uint32_t kind = 0;
  uint32_t count = 0;     // The number of elements.
  uint32_t overflow = 0;  // The number of overflow pages that follow this page.
};

PageHeader DecodePageHeader(std::string_view page) {
  ByteReader in(page);
  const uint64_t id = in.U64();
  const uint32_t kind_and_count = in.U32();
  return {.id = id,
          .kind = kind_and_count & 0xffff,
          .count = kind_and_count >> 16,
          .overflow = in.U32()};
}

std::string EncodePageHeader(const PageHeader& header) {
  std::string page;
  PutU64(page, header.id);
  PutU32(page, header.kind | header.count << 16);
  PutU32(page, header.overflow);
  return page;
}

struct Meta {
  uint64_t page_bytes = 0;
  uint64_t root = 0;
  uint64_t pages = 0;
  uint64_t transaction = 0;
};

// Decodes the bytes after the header of a meta page. Returns nullopt if they are not valid.
std::optional<Meta> DecodeMeta(std::string_view bytes) {
  ByteReader in(bytes);
  if (in.U32() != kBoltMagic || in.U32() != kBoltVersion) return std::nullopt;
  Meta meta;
  meta.page_bytes = in.U32();
  in.U32();  // Skip the flags.
  meta.root = in.U64();
  in.Take(16);  // Skip the root's sequence and the freelist.
  meta.pages = in.U64();
  meta.transaction = in.U64();
  const bool intact = in.U64() == Fnv1a(bytes.substr(0, kMetaBytes - 8)) && in.ok();
  if (!intact || meta.page_bytes < kPageBytesMin || meta.page_bytes > kPageBytesMax) {
    return std::nullopt;
  }
  return meta;
}

std::string EncodeMeta(const Meta& meta) {
  std::string bytes;
  for (const uint64_t field : {uint64_t{kBoltMagic}, uint64_t{kBoltVersion}, meta.page_bytes}) {
    PutU32(bytes, static_cast<uint32_t>(field));
  }
  PutU32(bytes, 0);
  for (const uint64_t field : {meta.root, uint64_t{0}, kNoFreelist, meta.pages, meta.transaction}) {
    PutU64(bytes, field);
  }
  PutU64(bytes, Fnv1a(bytes));
  return bytes;
}

uint64_t RoundUp(uint64_t bytes, uint64_t unit) { return (bytes + unit - 1) / unit * unit; }

}  // namespace

// The state of the traversal of one tree.
struct BoltReader::Traversal {
  absl::FunctionRef<absl::Status(std::string_view, std::string_view, uint32_t flags)> visit;
  uint64_t pages_left = 0;  // A valid tree has no page twice, so this limit detects a cycle.
  std::string last_key = {};
};

absl::StatusOr<std::optional<BoltReader>> BoltReader::Open(rocksdb::Env* env,
                                                           const std::string& path) {
  ASSIGN_OR_RETURN(const uint64_t file_bytes, FileBytes(env, path));
  std::unique_ptr<rocksdb::RandomAccessFile> file;
  RETURN_IF_ERROR(FromRocks(env->NewRandomAccessFile(path, &file, rocksdb::EnvOptions()),
                            fmt::format("cannot open {}", path)));
  BoltReader reader;
  reader.path_ = path;
  reader.file_ = std::move(file);
  ASSIGN_OR_RETURN(const bool found, reader.FindMeta(file_bytes));
  if (!found) return std::nullopt;
  if (reader.pages_ > file_bytes / reader.page_bytes_) {
    return DataLoss(
        "{} is truncated: it has {} bytes, but its meta page specifies {} pages of {} bytes; copy "
        "or save it again",
        path, file_bytes, reader.pages_, reader.page_bytes_);
  }
  return reader;
}

// Loads the newer of the valid meta pages (pages 0 and 1), and returns false if this is not a bbolt
// file. The offset of page 1 is the page size, so if page 0 is torn, every possible size is tried.
absl::StatusOr<bool> BoltReader::FindMeta(uint64_t file_bytes) {
  std::optional<Meta> newest;
  bool has_magic = false;
  for (uint64_t at = 0; at <= kPageBytesMax; at = std::max(2 * at, kPageBytesMin)) {
    if (at + kPageHeaderBytes + kMetaBytes > file_bytes) break;
    if (newest && at != newest->page_bytes) continue;
    ASSIGN_OR_RETURN(const std::string bytes, Read(at + kPageHeaderBytes, kMetaBytes));
    has_magic = has_magic || (at == 0 && ByteReader(bytes).U32() == kBoltMagic);
    const std::optional<Meta> meta = DecodeMeta(bytes);
    if (!meta || (at != 0 && at != meta->page_bytes)) continue;
    if (!newest || meta->transaction > newest->transaction) newest = meta;
  }
  if (!newest && has_magic) return Corrupt("neither this meta page nor the next one is valid");
  if (!newest) return false;
  page_bytes_ = newest->page_bytes;
  pages_ = newest->pages;
  root_ = newest->root;
  return true;
}

absl::StatusOr<std::string> BoltReader::Read(uint64_t offset, uint64_t bytes) const {
  std::string buffer(bytes, '\0');
  rocksdb::Slice read;
  const rocksdb::Status status = file_->Read(offset, bytes, &read, buffer.data());
  if (!status.ok()) return FromRocks(status, fmt::format("cannot read {}", path_));
  if (read.size() != bytes) return Corrupt("the file was truncated while being read");
  return read.data() == buffer.data() ? std::move(buffer) : read.ToString();
}

absl::Status BoltReader::Corrupt(std::string_view how) const {
  return DataLoss(
      "{} is corrupt at page {}: {}; use another snapshot, or another etcd member's database",
      path_, current_page_, how);
}

absl::StatusOr<std::vector<std::string>> BoltReader::Buckets() {
  constexpr size_t kBucketsMax = 100;  // etcd has ten.
  std::vector<std::string> names;
  const auto add = [&](std::string_view name, std::string_view, uint32_t) {
    names.emplace_back(name);
    return names.size() > kBucketsMax ? Corrupt("there are too many buckets") : absl::OkStatus();
  };
  Traversal buckets{.visit = add, .pages_left = pages_};
  RETURN_IF_ERROR(VisitPage(root_, 0, buckets));
  return names;
}

absl::StatusOr<bool> BoltReader::Visit(std::string_view bucket, Visitor visit) {
  std::optional<std::string> found;
  uint64_t found_in = 0;
  const auto find = [&](std::string_view key, std::string_view value, uint32_t flags) {
    if (key != bucket) return absl::OkStatus();
    if (flags != kBucketRow) return Corrupt(fmt::format("\"{}\" is not a bucket", bucket));
    found = value;
    found_in = current_page_;
    return absl::OkStatus();
  };
  Traversal buckets{.visit = find, .pages_left = pages_};
  current_page_ = 0;
  RETURN_IF_ERROR(VisitPage(root_, 0, buckets));
  if (!found) return false;

  const auto each = [&](std::string_view key, std::string_view value, uint32_t flags) {
    return flags == 0 ? visit(key, value) : Corrupt("a row has flags that etcd does not set");
  };
  Traversal rows{.visit = each, .pages_left = pages_};
  current_page_ = found_in;
  ByteReader in(*found);
  const uint64_t root = in.U64();
  in.U64();  // Skip the sequence.
  if (!in.ok()) return Corrupt(fmt::format("the header of bucket \"{}\" is too short", bucket));
  // root == 0 marks an inline bucket, whose leaf page follows the bucket header.
  RETURN_IF_ERROR(root == 0 ? VisitLeaf(in.rest(), rows) : VisitPage(root, /*depth=*/0, rows));
  return true;
}

absl::StatusOr<std::string> BoltReader::ReadPage(uint64_t id, Traversal& traversal) {
  // Pages 0 and 1 are the meta pages.
  if (id < 2 || id >= pages_) {
    return Corrupt(fmt::format("it refers to page {}, which is not a data page", id));
  }
  current_page_ = id;
  ASSIGN_OR_RETURN(std::string page, Read(id * page_bytes_, page_bytes_));
  const PageHeader header = DecodePageHeader(page);
  if (header.id != id) return Corrupt(fmt::format("its header has page number {}", header.id));
  const uint64_t pages = uint64_t{header.overflow} + 1;
  if (pages > pages_ - id) return Corrupt("it extends past the end of the file");
  if (pages > traversal.pages_left) return Corrupt("the tree contains a page twice");
  traversal.pages_left -= pages;
  const uint64_t bytes_max = header.kind == kLeafPage ? kLeafBytesMax : kBranchBytesMax;
  if (pages * page_bytes_ > bytes_max) {
    return Corrupt(
        fmt::format("it has {} bytes, but the limit is {}", pages * page_bytes_, bytes_max));
  }
  if (pages == 1) return page;
  return Read(id * page_bytes_, pages * page_bytes_);
}

absl::Status BoltReader::VisitPage(uint64_t id, int depth, Traversal& traversal) {
  ASSIGN_OR_RETURN(const std::string page, ReadPage(id, traversal));
  const PageHeader header = DecodePageHeader(page);
  if (header.kind != kBranchPage) return VisitLeaf(page, traversal);
  if (depth == kDepthMax) return Corrupt("the tree contains a cycle");
  if (header.count == 0) return Corrupt("the branch has no children");
  ByteReader elements(std::string_view(page).substr(kPageHeaderBytes));
  for (uint32_t i = 0; i < header.count; ++i) {
    current_page_ = id;
    elements.U64();  // Skip the location of the child's first key. A full scan does not need it.
    const uint64_t child = elements.U64();
    if (!elements.ok()) return Corrupt("its elements extend past the end of the page");
    RETURN_IF_ERROR(VisitPage(child, depth + 1, traversal));
  }
  return absl::OkStatus();
}

absl::Status BoltReader::VisitLeaf(std::string_view page, Traversal& traversal) const {
  const PageHeader header = DecodePageHeader(page);
  if (page.size() < kPageHeaderBytes || header.kind != kLeafPage) {
    return Corrupt("it is neither a branch nor a leaf");
  }
  // Reject overlapping rows, or a small hostile file could expand to any amount of data.
  uint64_t used = kPageHeaderBytes + header.count * kElementBytes;
  if (used > page.size()) return Corrupt("its elements extend past the end of the page");
  std::string_view previous = traversal.last_key;
  for (uint64_t i = 0; i < header.count; ++i) {
    const uint64_t element = kPageHeaderBytes + i * kElementBytes;
    ByteReader in(page.substr(element));
    const uint32_t flags = in.U32();
    const uint64_t begin = element + in.U32();
    const uint64_t key_bytes = in.U32();
    const uint64_t value_bytes = in.U32();
    if (begin < used || begin + key_bytes + value_bytes > page.size()) {
      return Corrupt(fmt::format("row {} is out of bounds", i));
    }
    used = begin + key_bytes + value_bytes;
    const std::string_view key = page.substr(begin, key_bytes);
    if (key <= previous) return Corrupt(fmt::format("the key of row {} is out of order", i));
    previous = key;
    RETURN_IF_ERROR(traversal.visit(key, page.substr(begin + key_bytes, value_bytes), flags));
  }
  if (header.count > 0) traversal.last_key = previous;
  return absl::OkStatus();
}

void BoltWriter::Add(std::string_view key, std::string_view value) {
  Append(/*level=*/0, {.key = std::string(key), .value = std::string(value)});
}

// Adds an element, and writes a page once it is full. The last two elements are kept for the next
// page, so that every page gets at least two: bbolt panics on a delete below a branch with only one
// child. Large rows get overflow pages.
void BoltWriter::Append(size_t level, Element element) {
  if (level == levels_.size()) levels_.emplace_back();
  const auto bytes_of = [](const Element& each) {
    return kElementBytes + each.key.size() + each.value.size();
  };
  Level& open = levels_[level];
  open.bytes += bytes_of(element);
  open.elements.push_back(std::move(element));
  const size_t count = open.elements.size();
  if (count < 4) return;
  const uint64_t next_bytes = bytes_of(open.elements[count - 2]);
  const uint64_t filled_bytes =
      kPageHeaderBytes + open.bytes - next_bytes - bytes_of(open.elements[count - 1]);
  // `filled_bytes` is the page's size without the last two elements. The page is full if the first
  // of those two doesn't fit in its remaining space.
  if (filled_bytes + next_bytes <= RoundUp(filled_bytes, page_bytes_)) return;
  Element written = WritePage(level, count - 2);
  Append(level + 1, std::move(written));
}

// Writes the level's first `count` elements as a page, and returns the branch element that points
// to that page.
BoltWriter::Element BoltWriter::WritePage(size_t level, size_t count) {
  Level& open = levels_[level];
  std::string elements;
  std::string data;
  for (size_t i = 0; i < count; ++i) {
    const Element& each = open.elements[i];
    if (level == 0) PutU32(elements, row_flags_);
    // The offset from this element to its key. The keys and values follow the last element.
    PutU32(elements, static_cast<uint32_t>((count - i) * kElementBytes + data.size()));
    PutU32(elements, static_cast<uint32_t>(each.key.size()));
    if (level == 0) PutU32(elements, static_cast<uint32_t>(each.value.size()));
    if (level != 0) PutU64(elements, each.child);
    data.append(each.key).append(each.value);
  }
  const uint64_t bytes = elements.size() + data.size();
  const uint64_t pages = RoundUp(kPageHeaderBytes + bytes, page_bytes_) / page_bytes_;
  Element written{.key = count == 0 ? "" : open.elements.front().key, .child = next_page_};
  open.elements.erase(open.elements.begin(), open.elements.begin() + static_cast<ptrdiff_t>(count));
  open.bytes -= bytes;
  next_page_ += pages;
  const std::string header = EncodePageHeader({.id = written.child,
                                               .kind = level == 0 ? kLeafPage : kBranchPage,
                                               .count = static_cast<uint32_t>(count),
                                               .overflow = static_cast<uint32_t>(pages - 1)});
  pages_.append(header).append(elements).append(data);
  pages_.resize(RoundUp(pages_.size(), page_bytes_));
  return written;
}

// Writes what is left on each level, and returns the root page.
uint64_t BoltWriter::FinishTree() {
  for (size_t level = 0;; ++level) {
    Element written = WritePage(level, levels_[level].elements.size());
    if (level + 1 == levels_.size()) {
      levels_.resize(1);
      return written.child;
    }
    Append(level + 1, std::move(written));
  }
}

void BoltWriter::EndBucket(std::string_view name) { buckets_[std::string(name)] = FinishTree(); }

std::string BoltWriter::Finish() {
  row_flags_ = kBucketRow;
  for (const auto& [name, root] : buckets_) {
    // A bucket's value is its root page and its sequence number.
    Add(name, EncodeU64(root) + EncodeU64(0));
  }
  const uint64_t root = FinishTree();
  std::string meta_pages;
  for (const uint64_t id : {0U, 1U}) {
    // bbolt writes the meta of transaction n to page n mod 2.
    const Meta meta{
        .page_bytes = page_bytes_, .root = root, .pages = next_page_, .transaction = id};
    meta_pages += EncodePageHeader({.id = id, .kind = kMetaPage}) + EncodeMeta(meta);
    meta_pages.resize((id + 1) * page_bytes_);
  }
  return meta_pages;
}

}  // namespace kv
