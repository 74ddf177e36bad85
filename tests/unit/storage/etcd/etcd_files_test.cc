// Tests of storage/etcd without a real etcd. tests/system/move compares with real ones.
#include <fmt/format.h>
#include <rocksdb/env.h>

#include <catch2/catch_test_macros.hpp>
#include <map>
#include <random>

#include "storage/disk/files.h"
#include "storage/etcd/bolt.h"
#include "storage/etcd/etcd_file.h"
#include "storage/etcd/export.h"
#include "storage/etcd/import.h"
#include "storage/etcd/state_builder.h"
#include "tests/support/seed.h"
#include "tests/support/temporary_directory.h"
#include "tests/unit/storage/says.h"

namespace kv::test {
namespace {

using BoltRows = std::map<std::string, std::string>;
constexpr uint64_t kSmallPage = 128;  // So that a few rows make a deep tree.

void WriteBucket(const std::string& path, const BoltRows& rows) {
  BoltWriter writer(kSmallPage);
  for (const auto& [key, value] : rows) writer.Add(key, value);
  writer.EndBucket("rows");
  const std::string meta_pages = writer.Finish();
  REQUIRE(WriteFileAtomically(rocksdb::Env::Default(), path, meta_pages + writer.TakePages()).ok());
}

absl::StatusOr<BoltRows> ReadBucket(const std::string& path) {
  ASSIGN_OR_RETURN(auto reader, BoltReader::Open(rocksdb::Env::Default(), path));
  BoltRows rows;
  const auto add = [&rows](std::string_view key, std::string_view value) {
    rows.emplace(key, value);
    return absl::OkStatus();
  };
  RETURN_IF_ERROR(reader.value().Visit("rows", add).status());
  return rows;
}

BoltRows NumberedRows(int count) {
  BoltRows rows;
  for (int i = 0; i < count; ++i) rows[fmt::format("{:04}", i)] = "value";
  return rows;
}

// The offsets of the branch pages, and how many children each has.
std::map<size_t, uint32_t> BranchesOf(std::string_view file) {
  std::map<size_t, uint32_t> branches;
  for (size_t at = 0; at < file.size();) {
    ByteReader header(file.substr(at + 8));
    const uint32_t kind_and_count = header.U32();
    if ((kind_and_count & 0xffff) == 1) branches[at] = kind_and_count >> 16;
    at += (header.U32() + 1) * kSmallPage;
  }
  return branches;
}

std::string ContentOfFile(const std::string& path) {
  return ReadFile(rocksdb::Env::Default(), path).value().value();
}

void Overwrite(const std::string& path, std::string file, size_t at, std::string_view bytes) {
  file.replace(at, bytes.size(), bytes);
  REQUIRE(rocksdb::WriteStringToFile(rocksdb::Env::Default(), file, path).ok());
}

KeyRecord PutAt(Revision mod, uint32_t sub, std::string value = "") {
  return {.create = mod, .mod = mod, .sub = sub, .version = 1, .value = std::move(value)};
}
KeyRecord DeletionAt(Revision mod, uint32_t sub) {
  return {.mod = mod, .sub = sub, .tombstone = true};
}

TEST_CASE("bolt: a tree of any size reads back, and each branch has two children") {
  const TemporaryDirectory directory;
  const std::string path = directory.path("db");
  INFO("KVD_SEED=" << Seed());
  std::mt19937_64 random(Seed());
  for (int count = 0; count < 150; ++count) {
    BoltRows rows = NumberedRows(count);
    for (auto& [key, value] : rows) value.resize(random() % 10 == 0 ? 300 : random() % 20, 'x');
    WriteBucket(path, rows);
    REQUIRE(ReadBucket(path).value() == rows);
    for (const auto& [at, children] : BranchesOf(ContentOfFile(path))) REQUIRE(children >= 2);
  }
}

TEST_CASE("bolt: a broken tree is refused with its page") {
  const TemporaryDirectory directory;
  const std::string path = directory.path("db");
  WriteBucket(path, NumberedRows(50));
  const std::string file = ContentOfFile(path);
  const size_t branch = BranchesOf(file).begin()->first;
  const size_t first_child = branch + 16 + 8;
  const auto refusal = [&](size_t at, std::string_view bytes) {
    Overwrite(path, file, at, bytes);
    return ReadBucket(path).status();
  };
  CHECK(Says(refusal(first_child, EncodeU64(branch / kSmallPage)), "contains a"));
  CHECK(Says(refusal(first_child, EncodeU64(1000)),
             fmt::format("at page {}: it refers to page 1000", branch / kSmallPage)));
  CHECK(Says(refusal(first_child + 16, file.substr(first_child, 8)), "is out of order"));
  const size_t leaf = 2 * kSmallPage;
  CHECK(Says(refusal(leaf, EncodeU64(7)), "at page 2: its header has page number 7"));
  CHECK(Says(refusal(leaf + 12, "\xff\xff\xff\xff"), "past the end of the file"));
  CHECK(Says(refusal(leaf + 16 + 12, "\xff\xff\xff\xff"), "row 0 is out of bounds"));
  CHECK(Says(refusal(leaf + 16 + 12, "\x09"), "row 1 is out of bounds"));
  CHECK(refusal(0, std::string(kSmallPage, '\0')).ok());  // The other meta page counts.
  CHECK(refusal(kSmallPage + 40, "torn").ok());
}

TEST_CASE("import: a missing revision is refused only if the history is needed") {
  const TemporaryDirectory directory;
  rocksdb::Env* const env = rocksdb::Env::Default();
  EtcdWriter writer;
  for (const Revision revision : {2, 4}) writer.Add("a", ViewOf(PutAt(revision, 0)));
  std::string file = writer.Finish({.revision = 4});
  Sha256 sum;
  sum.Append(file += writer.TakePages());
  REQUIRE(WriteFileAtomically(env, directory.path("db"), file + sum.Finish()).ok());
  CHECK(Says(OpenSnapshotFile(env, directory.path("db"))({}).status(), "is missing revision 3"));
  CHECK(OpenSnapshotFile(env, directory.path("db"), {.history = false})({}).ok());
}

TEST_CASE("import: a directory without etcd's database is refused as such") {
  const TemporaryDirectory directory;
  rocksdb::Env* const env = rocksdb::Env::Default();
  REQUIRE(CreateDirectory(env, directory.path("data")).ok());
  CHECK(Says(OpenSnapshotFile(env, directory.path("data"))({}).status(),
             "is a directory without etcd's member/snap/db"));
}

TEST_CASE("import: versions that an unfinished compaction has left take no space") {
  const TemporaryDirectory directory;
  const std::string large(5000, 'x');
  const auto size_after = [&](const std::string& name, Revision first) {
    StateBuilder state =
        StateBuilder::Create(rocksdb::Env::Default(), directory.path(name)).value();
    state.SetCompacted(7);
    for (Revision revision = first; revision <= 6; ++revision) {
      REQUIRE(state.Add("a", PutAt(revision, 0, large)).ok());
      if (revision == 4) REQUIRE(state.Read().ok());
    }
    state.RaiseRevision(7);
    const Mvcc* store = state.Read().value();
    CHECK(store->Latest().Get("a").value()->value == large);
    return store->data_bytes();
  };
  CHECK(size_after("all", 2) == size_after("last", 6));
}

TEST_CASE("import: a batch may end within a revision") {
  const TemporaryDirectory directory;
  StateBuilder state = StateBuilder::Create(rocksdb::Env::Default(), directory.path("s")).value();
  for (const KeyRecord& record :
       {PutAt(2, 0, "old"), DeletionAt(3, 0), PutAt(3, 1), DeletionAt(3, 2)}) {
    REQUIRE(state.Add("a", record).ok());
    REQUIRE(state.Read().ok());
  }
  const KeyRecordPtr old = state.Read().value()->At(2).value().Get("a").value();
  REQUIRE(old != nullptr);
  CHECK(old->value == "old");
}

TEST_CASE("export: leases get their full TTL, and those that have ended go with their keys") {
  const TemporaryDirectory directory;
  rocksdb::Env* const env = rocksdb::Env::Default();
  StateBuilder state = StateBuilder::Create(env, directory.path("s")).value();
  for (uint32_t i = 0; i < 7500; ++i) {
    KeyRecord record = PutAt(2, i);
    record.lease = 1 + i % 3;
    REQUIRE(state.Add(std::to_string(i), record).ok());
  }
  REQUIRE(state
              .ReplaceLeases({{.id = 1, .ttl = 60, .remaining = Lease::kEnded},
                              {.id = 2, .ttl = 60, .remaining = 5},
                              {.id = 3, .ttl = 60, .remaining = Lease::kEnded}})
              .ok());
  const auto source =
      ExportToEtcd(env, state.Read().value()->Latest(), directory.path("scratch"), IgnoreProgress)
          .value();
  std::string file;
  for (std::string piece; !(piece = source->Next().value().bytes).empty();) file += piece;
  REQUIRE(WriteFileAtomically(env, directory.path("db"), file).ok());

  const SnapshotExtractor extract = OpenSnapshotFile(env, directory.path("db"));
  REQUIRE(extract({}).ok());
  REQUIRE(extract(directory.path("back")).ok());
  StateBuilder back = StateBuilder::Open(env, directory.path("back")).value();
  const Mvcc* store = back.Read().value();
  CHECK(store->Leases() == std::vector<Lease>{{.id = 2, .ttl = 60}});
  CHECK(store->applied_state().keys == 2500);
  CHECK(store->Latest().History(3, 1).value().at(0).events.size() == 5000);
}

}  // namespace
}  // namespace kv::test
