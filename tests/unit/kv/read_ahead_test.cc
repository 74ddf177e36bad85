// Loops over many rows must not wait for one disk read after another. These tests count file reads,
// and run the read-ahead tasks inline, so they don't depend on timing.
#include "storage/mvcc/read_ahead.h"

#include <rocksdb/file_system.h>

#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <set>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "proto/etcd/rpc.pb.h"
#include "server/kv/range.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

// Counts the test thread's file reads, and whether each was made by a read-ahead task. Like the
// page cache, it makes a repeated read free.
class CountingThreads {
 public:
  // Returns whether the read should fail.
  bool OnFileRead(const std::string& path, uint64_t offset) {
    if (std::this_thread::get_id() != test_thread_) return false;
    if (loaded_.emplace(path, offset).second) ++(is_ahead_ ? reads_ahead : own_reads);
    return is_ahead_ && fails_ahead;
  }
  void Reset() {
    loaded_.clear();
    own_reads = 0;
    reads_ahead = 0;
  }

  ReadAhead::Threads ForReadAhead() {
    const auto run_inline = [this](const std::function<void()>& task) {
      is_ahead_ = true;
      task();
      is_ahead_ = false;
    };
    return {.sleeps = [this] { return in_page_cache ? 0 : own_reads; }, .post = run_inline};
  }

  bool in_page_cache = false;
  bool fails_ahead = false;
  uint64_t own_reads = 0;
  uint64_t reads_ahead = 0;

 private:
  const std::thread::id test_thread_ = std::this_thread::get_id();
  bool is_ahead_ = false;
  std::set<std::pair<std::string, uint64_t>> loaded_;
};

// The real file system, which reports each read of an SST or blob file to CountingThreads.
class ObservedFiles final : public rocksdb::FileSystemWrapper {
 public:
  explicit ObservedFiles(CountingThreads& threads)
      : FileSystemWrapper(rocksdb::FileSystem::Default()), threads_(threads) {}
  const char* Name() const override { return "ObservedFiles"; }
  rocksdb::IOStatus NewRandomAccessFile(const std::string& path,
                                        const rocksdb::FileOptions& options,
                                        std::unique_ptr<rocksdb::FSRandomAccessFile>* file,
                                        rocksdb::IODebugContext* debug) override {
    rocksdb::IOStatus status = target()->NewRandomAccessFile(path, options, file, debug);
    if (status.ok()) *file = std::make_unique<File>(std::move(*file), path, threads_);
    return status;
  }

 private:
  struct File final : rocksdb::FSRandomAccessFileOwnerWrapper {
    File(std::unique_ptr<FSRandomAccessFile> file, std::string name, CountingThreads& observer)
        : FSRandomAccessFileOwnerWrapper(std::move(file)),
          path(std::move(name)),
          threads(observer) {}
    rocksdb::IOStatus Read(uint64_t offset, size_t bytes, const rocksdb::IOOptions& options,
                           rocksdb::Slice* result, char* scratch,
                           rocksdb::IODebugContext* debug) const override {
      if (threads.OnFileRead(path, offset)) {
        return rocksdb::IOStatus::IOError("While pread", "Input/output error");
      }
      return target()->Read(offset, bytes, options, result, scratch, debug);
    }
    rocksdb::IOStatus MultiRead(rocksdb::FSReadRequest* requests, size_t count,
                                const rocksdb::IOOptions& options,
                                rocksdb::IODebugContext* debug) override {
      for (size_t i = 0; i < count; ++i) threads.OnFileRead(path, requests[i].offset);
      return target()->MultiRead(requests, count, options, debug);
    }
    const std::string path;
    CountingThreads& threads;
  };

  CountingThreads& threads_;
};

// A store with empty caches, in which each of the keys Used(0) to Used(kKeys - 1) has its own
// block.
struct ColdStore {
  static constexpr uint64_t kKeys = 100;
  static constexpr uint64_t kSpacing = 20;
  static constexpr int64_t kLease = 7;
  static std::string Used(uint64_t number) { return fmt::format("k{:06}", number * kSpacing); }

  void Fill(size_t value_bytes) {
    etcdserverpb::LeaseGrantRequest grant;
    grant.set_id(kLease);
    grant.set_ttl(60);
    fixture.Do(kvd::internal::LEASE_GRANT, grant);
    for (uint64_t number = 0; number < kKeys * kSpacing; ++number) {
      etcdserverpb::PutRequest put;
      put.set_key(fmt::format("k{:06}", number));
      put.set_value(std::string(number % kSpacing == 0 ? value_bytes : 900, 'a'));
      if (number % kSpacing == 0) put.set_lease(kLease);
      fixture.Do(kvd::internal::PUT, put);
    }
    Restart();
  }
  void Restart() {
    REQUIRE(fixture.machine().Flush().ok());
    fixture.Close();
    fixture.options().batch_cost_max = uint64_t{8} << 20;
    fixture.options().read_ahead = threads.ForReadAhead();
    fixture.options().corruption = corruption;
    fixture.Open();
    threads.Reset();
  }
  // Applies `request_for(key)` for all used keys, as one batch.
  std::vector<Reply> ApplyToAll(kvd::internal::Kind kind, const auto& request_for) {
    std::vector<EntryPtr> entries;
    for (uint64_t number = 0; number < kKeys; ++number) {
      entries.push_back(
          fixture.Append(EntryKind::kCommand, EncodeCommand(kind, request_for(Used(number)))));
    }
    return fixture.Apply(entries, kKeys);
  }
  std::vector<Reply> Overwrite(size_t value_bytes = 1, bool prev_kv = false) {
    return ApplyToAll(kvd::internal::PUT, [=](const std::string& key) {
      etcdserverpb::PutRequest put;
      put.set_key(key);
      put.set_value(std::string(value_bytes, 'b'));
      put.set_prev_kv(prev_kv);
      return put;
    });
  }
  void AddLargeValues() {
    ApplyToAll(kvd::internal::PUT, [](const std::string& key) {
      etcdserverpb::PutRequest put;
      put.set_key("large/" + key);
      put.set_value(std::string(2000, 'c'));
      return put;
    });
    Restart();
  }

  CountingThreads threads;
  const std::unique_ptr<rocksdb::Env> env =
      rocksdb::NewCompositeEnv(std::make_shared<ObservedFiles>(threads));
  const std::shared_ptr<StateCorruption> corruption = std::make_shared<StateCorruption>([] {});
  MachineFixture fixture{size_t{1} << 20, env.get()};
};

TEST_CASE_METHOD(ColdStore, "the apply loop finds the records of its commands already loaded") {
  Fill(500);
  SECTION("puts") { Overwrite(); }
  SECTION("deletions") {
    ApplyToAll(kvd::internal::DELETE_RANGE, [](const std::string& key) {
      etcdserverpb::DeleteRangeRequest deletion;
      deletion.set_key(key);
      return deletion;
    });
  }
  SECTION("comparisons") {
    ApplyToAll(kvd::internal::TXN, [](const std::string& key) {
      etcdserverpb::TxnRequest txn;
      txn.add_compare()->set_key(key);
      return txn;
    });
  }
  SECTION("one transaction with many puts") {
    etcdserverpb::TxnRequest txn;
    for (uint64_t number = 0; number < kKeys; ++number) {
      txn.add_success()->mutable_request_put()->set_key(Used(number));
    }
    fixture.Do(kvd::internal::TXN, txn);
  }
  SECTION("the revocation of a lease") {
    etcdserverpb::LeaseRevokeRequest revoke;
    revoke.set_id(kLease);
    fixture.Do(kvd::internal::LEASE_REVOKE, revoke);
  }
  CHECK(threads.reads_ahead >= kKeys - 10);
  CHECK(threads.own_reads <= 10);
}

TEST_CASE_METHOD(ColdStore, "large values are read ahead only if they are needed") {
  Fill(2000);
  uint64_t rows_per_key = 2;
  SECTION("a put") {
    Overwrite();
    rows_per_key = 1;
  }
  SECTION("a put with prev_kv") { Overwrite(1, /*prev_kv=*/true); }
  SECTION("a watcher that catches up") {
    const Revision first = fixture.store().applied_state().revision + 1;
    Overwrite(2000);
    Restart();
    CHECK(fixture.store().Latest().History(first, kKeys).value().size() == kKeys);
    CHECK(threads.reads_ahead >= 2 * kKeys - 10);  // The previous values, and the new ones.
    return;
  }
  SECTION("a range deletion with prev_kv") {
    AddLargeValues();
    etcdserverpb::DeleteRangeRequest deletion;
    deletion.set_key("large/");
    deletion.set_range_end("large0");
    deletion.set_prev_kv(true);
    fixture.Do(kvd::internal::DELETE_RANGE, deletion);
    rows_per_key = 1;
  }
  SECTION("a range read") {
    AddLargeValues();
    etcdserverpb::RangeRequest range;
    range.set_key("large/");
    range.set_range_end("large0");
    etcdserverpb::RangeResponse page;
    CHECK(fixture.store().OpenRange(range, size_t{1} << 20).value()->Next(page).value());
    CHECK(page.kvs_size() == int{kKeys});
    rows_per_key = 1;
  }
  CHECK(threads.reads_ahead >= rows_per_key * kKeys - 10);
  CHECK(threads.reads_ahead <= rows_per_key * kKeys + 10);
  CHECK(threads.own_reads <= 10);
}

TEST_CASE_METHOD(ColdStore, "a range read reads ahead past small values, in both directions") {
  Fill(2000);
  etcdserverpb::RangeRequest range;
  range.set_key("k");
  range.set_range_end("l");
  const bool descending = GENERATE(false, true);
  if (descending) range.set_sort_order(etcdserverpb::RangeRequest::DESCEND);
  const View view = fixture.store().Latest();
  etcdserverpb::RangeResponse response;
  REQUIRE(AnswerRange(ReadSource(view), range, uint64_t{1} << 30, response).ok());
  REQUIRE(response.kvs_size() == int{kKeys * kSpacing});
  for (uint64_t number = 0; number < kKeys * kSpacing; ++number) {
    const uint64_t position = descending ? kKeys * kSpacing - 1 - number : number;
    const mvccpb::KeyValue& kv = response.kvs(static_cast<int>(position));
    REQUIRE(kv.key() == fmt::format("k{:06}", number));
    REQUIRE(kv.value() == std::string(number % kSpacing == 0 ? 2000 : 900, 'a'));
  }
  CHECK(threads.reads_ahead >= kKeys - 10);
}

TEST_CASE_METHOD(ColdStore, "a loop that keeps waiting rarely asks for its upcoming rows") {
  Fill(500);
  const std::shared_ptr<const Mvcc> store = fixture.store().mvcc();
  int asked = 0;
  ReadAhead ahead(*store, [&asked](ReadAhead&) { ++asked; });
  for (int read = 0; read < 10'000; ++read) {
    ahead.BeforeRead();
    ++threads.own_reads;
  }
  CHECK(asked > 0);
  CHECK(asked < 20);
}

TEST_CASE_METHOD(ColdStore, "nothing is read ahead while the files are in the page cache") {
  Fill(500);
  threads.in_page_cache = true;
  Overwrite();
  CHECK(threads.own_reads >= kKeys);
  CHECK(threads.reads_ahead == 0);
}

TEST_CASE_METHOD(ColdStore, "a failed read-ahead changes no result and reports no corruption") {
  const size_t value_bytes = GENERATE(size_t{500}, size_t{2000});
  Fill(value_bytes);
  threads.fails_ahead = true;
  for (const Reply& reply : Overwrite(1, /*prev_kv=*/true)) {
    etcdserverpb::PutResponse response;
    REQUIRE(response.ParseFromString(reply.body));
    CHECK(response.prev_kv().value() == std::string(value_bytes, 'a'));
  }
  CHECK(threads.reads_ahead >= kKeys - 10);
  CHECK(corruption->kind() == StateCorruption::Kind::kNone);
}

}  // namespace
}  // namespace kv
