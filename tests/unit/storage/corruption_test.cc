// Damages the files of real databases on the real file system.
#include <fmt/format.h>
#include <rocksdb/db.h>
#include <rocksdb/table.h>

#include <algorithm>
#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <thread>

#include "storage/db/database.h"
#include "storage/disk/checked_file.h"
#include "storage/disk/disk_watch.h"
#include "storage/disk/files.h"
#include "storage/snapshot/snapshot_file.h"
#include "tests/support/fault_disk.h"
#include "tests/support/temporary_directory.h"
#include "tests/unit/storage/says.h"

namespace kv::test::corruption {
namespace {

namespace fs = std::filesystem;

enum class Kind { kLog, kState, kOldState };  // The files of kOldState have no checksums.
enum class Harm { kFlip, kCut, kEmpty, kDelete };

void Flip(const std::string& path, uint64_t offset, int bit = 1) {
  std::fstream file(path, std::ios::in | std::ios::out | std::ios::binary);
  const int byte = file.seekg(static_cast<std::streamoff>(offset)).get();
  REQUIRE(file.seekp(static_cast<std::streamoff>(offset)).put(static_cast<char>(byte ^ 1 << bit)));
}

void Inflict(Harm harm, const std::string& path) {
  const uint64_t offset = std::min<uint64_t>(fs::file_size(path) / 2, 100);
  if (harm == Harm::kFlip) Flip(path, offset);
  if (harm == Harm::kCut) fs::resize_file(path, offset);
  if (harm == Harm::kEmpty) fs::resize_file(path, 0);
  if (harm == Harm::kDelete) fs::remove(path);
}

std::string Noise(size_t bytes) {
  Dice dice(bytes);
  std::string noise(bytes, '\0');
  for (char& byte : noise) byte = static_cast<char>(dice.Next());
  return noise;
}

// A database with a file of each kind.
struct Victim {
  explicit Victim(Kind of, size_t large = 4000) : kind(of) {
    if (kind == Kind::kOldState) WriteWithoutFileChecksums(large);
    Must(Reopen());
    if (kind == Kind::kOldState) return;
    Put("a", Noise(500));
    Put("w", Noise(large));
    Must(kind == Kind::kLog ? database->ReleaseBuffers() : database->Flush());
    while (database->Memory().write_buffers > 0) std::this_thread::yield();
    Put("b", Noise(500));
    Must(Reopen());  // The log now has a write-ahead log of an earlier process, too.
    Put("c", Noise(500));
  }

  void WriteWithoutFileChecksums(size_t large) const {
    rocksdb::Options options;
    options.create_if_missing = options.enable_blob_files = true;
    options.min_blob_size = 1000;
    options.compression = options.blob_compression_type = rocksdb::kLZ4Compression;
    rocksdb::BlockBasedTableOptions table;
    table.format_version = 5;
    options.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
    std::conditional_t<(ROCKSDB_MAJOR < 10), rocksdb::DB*, std::unique_ptr<rocksdb::DB>> opened =
        {};
    REQUIRE(rocksdb::DB::Open(options, path, &opened).ok());
    const std::unique_ptr<rocksdb::DB> old(std::exchange(opened, nullptr));
    REQUIRE(old->Put({}, "a", Noise(500)).ok());
    for (const char* key : {"w", "x"}) REQUIRE(old->Put({}, key, Noise(large)).ok());
    REQUIRE(old->Flush({}).ok());
  }

  absl::Status Reopen() {
    database.reset();
    ASSIGN_OR_RETURN(
        database,
        OpenRocksDatabase(WatchedDisk(), path,
                          {.write_ahead_log = kind == Kind::kLog,
                           .memtable_bytes = size_t{256} << 10,
                           .on_background_error = [this](const absl::Status&) { ++failures; },
                           .on_corruption = [this](const absl::Status&) { ++reports; }}));
    return absl::OkStatus();
  }
  void Put(const std::string& key, const std::string& value) const {
    WriteSet writes;
    writes.Put(key, value);
    Must(database->Write(writes, kind == Kind::kLog ? Sync::kYes : Sync::kNo));
  }
  absl::Status Scrub() const {
    absl::Status status;
    for (const auto pass = *database->Scrub(); pass->bytes_left() > 0;) status.Update(pass->Step());
    return status;
  }
  absl::Status ReadRows() const {
    const auto rows = database->View()->Scan("a", "");
    while (rows->Valid()) rows->Next();
    return rows->status();
  }
  std::vector<std::string> Names(std::string_view part) const {
    std::vector<std::string> names = *ListDirectory(WatchedDisk(), path);
    std::erase_if(names, [&](const std::string& name) { return name.find(part) == name.npos; });
    return names;
  }
  std::string Newest(std::string_view part) const { return path + "/" + Names(part).back(); }

  const Kind kind;
  const TemporaryDirectory directory;
  const std::string path = directory.path("/db");  // With "//", as after --data-dir=data/.
  std::atomic<int> reports = 0;
  std::atomic<int> failures = 0;
  std::unique_ptr<Database> database;
};

void CheckNames(const absl::Status& status, const fs::path& file) {
  CAPTURE(Describe(status));
  CHECK(absl::IsDataLoss(status));
  CHECK(Says(status, file.filename().string()));
}

TEST_CASE("damage to any file of an open database is found") {
  const Kind kind = GENERATE(Kind::kLog, Kind::kState);
  const Harm harm = GENERATE(Harm::kFlip, Harm::kCut, Harm::kEmpty, Harm::kDelete);
  for (const std::string part :
       {"CURRENT", "MANIFEST", "OPTIONS", ".sst", kind == Kind::kLog ? ".log" : ".blob"}) {
    CAPTURE(kind, harm, part);
    const Victim victim(kind);
    Must(victim.Scrub());
    Must(victim.database->CheckFilesExist());
    const std::string file = victim.Newest(part);
    Inflict(harm, file);
    CheckNames(victim.Scrub(), file);
    CHECK(victim.reports == 1);
    if (harm != Harm::kFlip) CheckNames(victim.database->CheckFilesExist(), file);
    if (part == ".blob") CheckNames(victim.ReadRows(), file);
  }
}

TEST_CASE("damage to a write-ahead log is found although writes go on") {
  const Victim victim(Kind::kLog);
  std::string file = victim.Newest(".log");
  SECTION("cut") { Inflict(Harm::kCut, file); }
  SECTION("replaced by a copy") {
    fs::copy(file, file + ".copy");
    fs::rename(file + ".copy", file);
  }
  SECTION("that of an earlier process") {
    file = victim.path + "/" + victim.Names(".log").rbegin()[1];
    Inflict(Harm::kDelete, file);
  }
  victim.Put("d", Noise(100));
  CheckNames(victim.database->CheckFilesExist(), file);
}

TEST_CASE("damage to any file of a stopped database deletes no data") {
  const Kind kind = GENERATE(Kind::kLog, Kind::kState);
  const Harm harm = GENERATE(Harm::kFlip, Harm::kCut, Harm::kEmpty, Harm::kDelete);
  for (const std::string part :
       {"CURRENT", "MANIFEST", ".sst", kind == Kind::kLog ? ".log" : ".blob"}) {
    Victim victim(kind);
    victim.database.reset();
    Inflict(harm, victim.Newest(part));
    std::vector<std::string> data = victim.Names(".");
    std::erase_if(data, [&](const auto& name) { return fs::is_empty(victim.path + "/" + name); });
    absl::Status status = victim.Reopen();
    if (status.ok()) status = victim.Scrub();
    CAPTURE(kind, harm, part, Describe(status));
    // A lost end looks like a power loss. Only the owner knows how much the database must have.
    const bool lost_end = status.ok() && (part == ".log" || part == "MANIFEST");
    CHECK((absl::IsDataLoss(status) || lost_end));
    victim.database.reset();
    CHECK(std::ranges::includes(victim.Names("."), data));
  }
}

TEST_CASE(
    "after damage to the end of MANIFEST, newer tables stay until the owner accepts the rest") {
  Victim victim(Kind::kState);
  Must(victim.database->Flush());
  victim.database.reset();
  const std::string table = victim.Newest(".sst");
  fs::resize_file(victim.Newest("MANIFEST"), fs::file_size(victim.Newest("MANIFEST")) - 60);
  for (int start = 0; start < 3; ++start) Must(victim.Reopen());
  CHECK(!victim.database->Get("c").value());
  CHECK(fs::exists(table));
  Must(victim.database->Flush());
  victim.database.reset();
  CHECK(!fs::exists(table));
}

TEST_CASE("damage to the footer of a table is not taken for a newer release") {
  Victim victim(Kind::kState);
  const std::string table = victim.Newest(".sst");
  for (uint64_t back = 1; back <= 53; ++back) {
    Flip(table, fs::file_size(table) - back);
    absl::Status status = victim.Reopen();
    if (status.ok()) status = victim.Scrub();
    CAPTURE(back, Describe(status));
    CHECK(absl::IsDataLoss(status));
    Flip(table, fs::file_size(table) - back);
  }
}

// A cluster that was upgraded from an early release keeps such files until they are compacted.
TEST_CASE("files without a checksum pass a scrub and get into a snapshot") {
  const Victim victim(Kind::kOldState);
  Must(victim.Scrub());
  const fs::path copy = victim.directory.path("copy");
  Must(victim.database->Checkpoint(copy).status());
  Must(WriteManifest(WatchedDisk(), copy, {}, "").status());
  Must(VerifySnapshot(WatchedDisk(), copy).status());
}

TEST_CASE("a cursor reports damage at the beginning of the next table") {
  Victim victim(Kind::kState);
  for (const char* key : {"h1", "h2"}) {
    victim.Put(key, Noise(500));
    while (!victim.database->Reclaim().value()) std::this_thread::yield();
  }
  Must(victim.Reopen());
  victim.database.reset();
  for (const std::string& name : victim.Names(".sst")) {
    const std::string table = victim.path + "/" + name;
    Flip(table, 20);
    Must(victim.Reopen());
    int count = 0;
    const auto rows = victim.database->View()->Scan("h", "i");
    for (; rows->Valid(); rows->Next()) ++count;
    CHECK((count == 2 || absl::IsDataLoss(rows->status())));
    Flip(table, 20);
  }
}

TEST_CASE("writes go on after a compaction has found damage, also after a restart") {
  Victim victim(GENERATE(Kind::kLog, Kind::kState));
  Inflict(Harm::kFlip, victim.Newest(".sst"));
  const std::string value(victim.kind == Kind::kLog ? 300'000 : 10, 'v');
  for (const int tables : {80, 3}) {  // RocksDB would stop the writes at 72.
    Must(victim.Reopen());
    victim.reports = 0;
    for (int i = 0; i < tables; ++i) {
      victim.Put("a", value);
      Must(victim.database->Flush());
    }
    CHECK(victim.database->Get("a").value() == value);
    CHECK(victim.reports > 0);
    if (victim.kind == Kind::kState) Must(victim.database->Reclaim().status());
  }
  CHECK(victim.failures == 0);
}

TEST_CASE("flushes, compactions and new write-ahead logs are not taken for damage") {
  Victim victim(GENERATE(Kind::kLog, Kind::kState));
  const auto early = *victim.database->Scrub();
  absl::Status status;
  {
    const std::jthread checker([&](const std::stop_token& stop) {
      while (!stop.stop_requested()) {
        status.Update(victim.Scrub());
        status.Update(victim.database->CheckFilesExist());
        if (victim.kind == Kind::kLog) continue;
        const std::string copy = victim.directory.path("copy");
        status.Update(victim.database->Checkpoint(copy).status());
        status.Update(WriteManifest(WatchedDisk(), copy, {}, "").status());
        fs::remove_all(copy);
      }
    });
    for (size_t i = 0; i < 600; ++i) {
      victim.Put(i % 2 == 0 ? "a" : "w", Noise(i * 37));
      if (i % 5 == 0) Must(victim.database->ReleaseBuffers());
      if (i % 20 == 0 && victim.kind == Kind::kState) Must(victim.database->Reclaim().status());
    }
  }
  Must(status);
  while (early->bytes_left() > 0) Must(early->Step());
  CHECK(victim.reports == 0);
  const auto late = *victim.database->Scrub();
  Must(victim.Reopen());
  CHECK(late->bytes_left() == 0);
}

absl::Status Save(const Snapshot& snapshot, const std::string& path) {
  SnapshotFileSource source(WatchedDisk(), snapshot, {.manifest = snapshot.manifest});
  ASSIGN_OR_RETURN(SnapshotFileWriter file, SnapshotFileWriter::Create(WatchedDisk(), path));
  while (true) {
    ASSIGN_OR_RETURN(const SnapshotFileSource::Piece piece, source.Next());
    if (piece.bytes.empty()) return file.Finish();
    RETURN_IF_ERROR(file.Append(piece.bytes));
  }
}

TEST_CASE("damage does not leave a database, whenever it happens") {
  const Kind kind = Kind::kState;
  const int step = GENERATE(0, 1, 2);
  for (const std::string part : {"CURRENT", "MANIFEST-", ".sst", ".blob"}) {
    CAPTURE(kind, step, part);
    const Victim victim(kind);
    const std::string name = victim.Names(part).back();
    const fs::path copy = victim.directory.path("copy");
    const absl::Status status = [&] {
      if (step == 0) Inflict(Harm::kFlip, victim.Newest(part));
      RETURN_IF_ERROR(victim.database->Checkpoint(copy).status());
      if (step == 1) Inflict(Harm::kFlip, copy / name);
      ASSIGN_OR_RETURN(const Snapshot snapshot, WriteManifest(WatchedDisk(), copy, {}, ""));
      if (step == 2) Inflict(Harm::kFlip, copy / name);
      return Save(snapshot, victim.directory.path("backup"));
    }();
    CheckNames(status, name);
    victim.database->CheckSourceFiles(status);
    CHECK((victim.reports > 0) == (step == 0 || IsDataFile(name)));  // These are hard links.
  }
}

TEST_CASE("damage is found in a snapshot whose manifest was made after it") {
  const Kind kind = Kind::kState;
  const Harm harm = GENERATE(Harm::kFlip, Harm::kCut);
  rocksdb::Env* const env = WatchedDisk();
  for (const std::string part : {"", "end", "CURRENT", "MANIFEST-", ".sst", ".blob"}) {
    const Victim victim(kind);
    victim.Put("d", "");
    Must(victim.database->Flush());
    const fs::path copy = victim.directory.path("copy");
    Must(victim.database->Checkpoint(copy).status());
    if (part == "end") {
      const fs::path manifest = copy / victim.Names("MANIFEST").back();
      fs::resize_file(manifest, fs::file_size(manifest) - 60);
    } else if (!part.empty()) {
      Inflict(harm,
              copy / (part == ".sst" ? victim.Names(part).front() : victim.Names(part).back()));
    }
    Snapshot snapshot{.path = copy, .manifest = {}};
    const std::vector<std::string> names = *ListDirectory(env, copy);
    for (const std::string& name : names) {
      const ExpectedFile file = *MeasureFile(env, copy, name);
      snapshot.manifest.files.push_back({name, file.bytes, *file.crc32c});
    }
    Must(WriteFileAtomically(env, copy / kManifestName, EncodeManifest(snapshot.manifest)));
    const absl::Status received = VerifySnapshot(env, copy).status();
    CAPTURE(harm, part, Describe(received));
    CHECK(received.code() == (part.empty() ? absl::StatusCode::kOk : absl::StatusCode::kDataLoss));
  }
}

TEST_CASE("an unreadable sector is damage, but a lack of resources is not") {
  using rocksdb::Status;
  CHECK(absl::IsDataLoss(FromRocks(Status::IOError("While pread", std::strerror(EIO)), "")));
  CHECK(!ShowsCorruption(Status::IOError("While appending to file", std::strerror(EIO))));
  for (const int error : {EMFILE, ENOMEM, EACCES, ENOSPC}) {
    CHECK(!ShowsCorruption(Status::IOError("While pread", std::strerror(error))));
    CHECK(!ShowsCorruption(Status::Corruption("Can't access 000009.sst", std::strerror(error))));
  }
}

TEST_CASE("a disk error keeps its type when callers add context") {
  using enum DiskErrorType;
  using rocksdb::Status;
  const auto [status, type] = GENERATE(table<Status, DiskErrorType>({
      {Status::IOError("While pread", std::strerror(EIO)), kTransient},
      {Status::IOError("While fsync", std::strerror(ESTALE)), kTransient},
      {Status::Corruption("Can't access 000009.sst", std::strerror(EIO)), kTransient},
      {Status::Corruption("block checksum mismatch"), kCorrupt},
      {Status::NoSpace("While appending to file"), kOutOfSpace},
      {Status::IOError("While mkdir", std::strerror(ENOSPC)), kOutOfSpace},
      {Status::IOError("While open a file", std::strerror(EACCES)), kOther},
  }));
  CAPTURE(status.ToString());
  // The words that a caller adds must not change the type either.
  const absl::Status error = FromRocks(status, std::strerror(EIO));
  CHECK(TypeOfDiskError(error) == type);
  CHECK(TypeOfDiskError(Annotate(error, "another message")) == type);
}

}  // namespace
}  // namespace kv::test::corruption
