// Backup streams: with a fake client in virtual time, and from a member over a real gRPC channel.
#include "server/api/services/maintenance/snapshot_streams.h"

#include <rocksdb/env.h>

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <deque>
#include <filesystem>
#include <fstream>
#include <set>
#include <thread>

#include "base/status.h"
#include "storage/disk/files.h"
#include "tests/support/allocated_bytes.h"
#include "tests/support/fake_runtime.h"
#include "tests/support/temporary_directory.h"
#include "tests/unit/api/services/lone_member.h"

namespace kv::api {
namespace {

using etcdserverpb::SnapshotRequest;
using etcdserverpb::SnapshotResponse;

// A fake client, which takes a message when the test says so.
class SnapshotClient {
 public:
  SnapshotClient() = default;
  SnapshotClient(const SnapshotClient&) = delete;

  Writer<SnapshotResponse>* NewWriter() { return new Ours(this); }
  void Take(bool taken) {
    auto ready = std::exchange(ready_, nullptr);
    std::move(ready)(taken);
  }
  bool waits() const { return ready_ != nullptr; }
  const std::optional<absl::Status>& end() const { return end_; }
  const std::string& bytes() const { return bytes_; }

 private:
  class Ours : public Writer<SnapshotResponse> {
   public:
    explicit Ours(SnapshotClient* client) : client_(client) {}
    void Write(SnapshotResponse response, absl::AnyInvocable<void(bool) &&> ready) override {
      CHECK(client_->ready_ == nullptr);
      client_->bytes_ += response.blob();
      client_->ready_ = std::move(ready);
    }
    void Finish(absl::Status status) override {
      CHECK(!client_->end_.has_value());
      client_->end_ = std::move(status);
      delete this;
    }
    void OnCancel(absl::AnyInvocable<void() &&>) override {}

   private:
    SnapshotClient* const client_;
  };

  std::string bytes_;
  absl::AnyInvocable<void(bool) &&> ready_;
  std::optional<absl::Status> end_;
};

// Creates snapshots with one file that is sent in three pieces.
class Copies {
 public:
  absl::StatusOr<std::unique_ptr<SnapshotFileSource>> Open() {
    rocksdb::Env* env = rocksdb::Env::Default();
    const std::string path = directory_.path(std::to_string(++made_));
    RETURN_IF_ERROR(CreateDirectory(env, path));
    RETURN_IF_ERROR(
        WriteFileAtomically(env, path + "/000001.sst", std::string(5 << 19, 'x')));  // 2.5 pieces.
    ASSIGN_OR_RETURN(Snapshot snapshot, WriteManifest(env, path, {.index = 3, .term = 1}, ""));
    SnapshotFileHeader header{.manifest = snapshot.manifest};
    return std::make_unique<SnapshotFileSource>(env, std::move(snapshot), std::move(header));
  }
  size_t there() const {
    return static_cast<size_t>(
        std::distance(std::filesystem::directory_iterator(directory_.path()), {}));
  }

 private:
  test::TemporaryDirectory directory_;
  int made_ = 0;
};

TEST_CASE("a backup's copy exists as long as its stream; the number of copies is limited") {
  test::FakeRuntime runtime;
  Copies copies;
  SnapshotStreams backups(&runtime, [&copies](const auto&) { return copies.Open(); });
  std::deque<SnapshotClient> clients(SnapshotStreams::kStreamsMax + 2);
  for (size_t i = 0; i <= SnapshotStreams::kStreamsMax; ++i)
    backups.Send({}, clients[i].NewWriter(), absl::OkStatus);
  runtime.RunFor(absl::Seconds(1));
  CHECK(copies.there() == SnapshotStreams::kStreamsMax);
  SnapshotClient& waiting = clients[SnapshotStreams::kStreamsMax];
  CHECK_FALSE(waiting.end().has_value());
  CHECK_FALSE(waiting.waits());

  // The next piece is sent when the client has taken the previous one.
  SnapshotClient& reader = clients[0];
  while (!reader.end()) {
    REQUIRE(reader.waits());
    reader.Take(true);
    runtime.RunFor(absl::Seconds(1));
  }
  CHECK(reader.end()->ok());
  CHECK(reader.bytes().size() % 512 == 32);
  SnapshotClient& gone = clients[1];
  gone.Take(false);
  runtime.RunFor(absl::Seconds(1));
  CHECK(gone.end().has_value());
  CHECK(waiting.waits());
  CHECK(copies.there() == SnapshotStreams::kStreamsMax - 1);

  // The ended stream no longer counts towards the limit.
  SnapshotClient& later = clients.back();
  backups.Send({}, later.NewWriter(), absl::OkStatus);
  runtime.RunFor(absl::Seconds(1));
  CHECK(later.waits());
  CHECK(copies.there() == SnapshotStreams::kStreamsMax);
  backups.Stop();
  for (SnapshotClient& client : clients) {
    if (client.waits()) client.Take(false);
    CHECK(client.end().has_value());
  }
  CHECK(copies.there() == 0);
}

TEST_CASE("a client that takes no data loses its backup, a slow one does not") {
  test::FakeRuntime runtime;
  Copies copies;
  SnapshotStreams backups(&runtime, [&copies](const auto&) { return copies.Open(); });
  SnapshotClient still;
  SnapshotClient slow;
  backups.Send({}, still.NewWriter(), absl::OkStatus);
  backups.Send({}, slow.NewWriter(), absl::OkStatus);
  for (int i = 0; i < 3; ++i) {
    runtime.RunFor(SnapshotStreams::kIdleTimeout * 0.8);
    slow.Take(true);
    runtime.RunFor(absl::Seconds(1));
  }
  REQUIRE(still.end().has_value());
  CHECK(still.end()->code() == absl::StatusCode::kDeadlineExceeded);
  CHECK(!slow.end().has_value());
  CHECK(copies.there() == 1);
  // A late answer of the client has no effect.
  still.Take(true);
  slow.Take(false);
  runtime.RunFor(absl::Seconds(1));
  CHECK(copies.there() == 0);
}

TEST_CASE("a client that loses its right while the copy is made gets nothing") {
  test::FakeRuntime runtime;
  Copies copies;
  SnapshotStreams backups(&runtime, [&copies](const auto&) { return copies.Open(); });
  SnapshotClient client;
  backups.Send({}, client.NewWriter(), [&copies] {
    return copies.there() == 0 ? absl::OkStatus() : absl::PermissionDeniedError("no");
  });
  runtime.RunFor(absl::Seconds(1));
  REQUIRE(client.end().has_value());
  CHECK(absl::IsPermissionDenied(*client.end()));
  CHECK(client.bytes().empty());
  CHECK(copies.there() == 0);
}

TEST_CASE("a failed copy ends its call and does not count towards the limit") {
  test::FakeRuntime runtime;
  SnapshotStreams backups(&runtime,
                          [](const auto&) -> absl::StatusOr<std::unique_ptr<SnapshotFileSource>> {
                            return absl::UnavailableError("no room");
                          });
  for (size_t i = 0; i < 2 * SnapshotStreams::kStreamsMax; ++i) {
    SnapshotClient client;
    backups.Send({}, client.NewWriter(), absl::OkStatus);
    runtime.RunFor(absl::Seconds(1));
    REQUIRE(client.end().has_value());
    CHECK(client.end()->code() == absl::StatusCode::kUnavailable);
  }
}

std::string OutgoingOf(LoneMember& member) {
  return member.machine().options().data_dir + "/outgoing";
}
bool NothingOutgoing(LoneMember& member) { return std::filesystem::is_empty(OutgoingOf(member)); }
void AwaitNothingOutgoing(LoneMember& member) {
  while (!NothingOutgoing(member)) std::this_thread::yield();
}

TEST_CASE("a backup during writes has one revision and ends with its checksum") {
  LoneMember member;
  // Each transaction writes both keys, so they are equal in every consistent copy.
  std::atomic<bool> begun = false;
  std::atomic<bool> ended = false;
  std::atomic<int> failed = 0;  // Only one thread may use CHECK.
  std::thread writer([&] {
    for (int i = 0; !ended; ++i) {
      grpc::ClientContext context;
      etcdserverpb::TxnRequest txn;
      for (const char* key : {"left", "right"}) {
        auto* put = txn.add_success()->mutable_request_put();
        put->set_key(key);
        put->set_value(std::to_string(i));
      }
      etcdserverpb::TxnResponse response;
      if (!member.kv().Txn(&context, txn, &response).ok()) ++failed;
      begun = true;
    }
  });
  while (!begun) std::this_thread::yield();
  for (int round = 0; round < 3; ++round) {
    const std::string path = fmt::format("{}-{}.db", OutgoingOf(member), round);
    grpc::ClientContext context;
    const auto reader = member.maintenance().Snapshot(&context, SnapshotRequest());
    std::ofstream file(path, std::ios::binary);
    SnapshotResponse response;
    uint64_t left = UINT64_MAX;
    std::string last;
    while (reader->Read(&response)) {
      CHECK(response.version() == kSnapshotFileVersion);
      CHECK(response.remaining_bytes() <= left);
      left = response.remaining_bytes();
      last = response.blob();
      file << last;
    }
    const grpc::Status status = reader->Finish();
    INFO(status.error_message());
    REQUIRE(status.ok());
    CHECK(left == 0);
    CHECK(last.size() == Sha256::kBytes);
    file.close();

    rocksdb::Env* env = rocksdb::Env::Default();
    const std::string target = path + ".out";
    const auto backup = ReadSnapshotFile(env, path, CheckSha256::kYes, target);
    INFO(Describe(backup.status()));
    REQUIRE(backup.ok());
    CHECK(backup->header.cluster_id == LoneMember::kClusterId);
    DatabaseOptions options;
    options.write_ahead_log = false;
    auto database = OpenRocksDatabase(env, target, options);
    REQUIRE(database.ok());
    auto store = Mvcc::Open(*std::move(database), {});
    REQUIRE(store.ok());
    CHECK((*store)->applied_state().revision == backup->header.revision);
    CHECK((*store)->applied_state().keys == backup->header.keys);
    const auto left_value = (*store)->GetCurrent("left");
    const auto right_value = (*store)->GetCurrent("right");
    REQUIRE(left_value->record != nullptr);
    CHECK(left_value->record->value == right_value->record->value);
    CHECK(left_value->record->mod <= backup->header.revision);
  }
  ended = true;
  writer.join();
  CHECK(failed == 0);
  AwaitNothingOutgoing(member);
}

TEST_CASE("a client that stops reading does not affect others, and its copy is deleted") {
  LoneMember member;
  for (int i = 0; i < 64; ++i) {
    std::string value(size_t{1} << 20, '\0');
    raft::SplitMix64 chance(static_cast<uint64_t>(i));
    for (char& byte : value) byte = static_cast<char>(chance.Next());
    REQUIRE(member.Put(fmt::format("key{}", i), value).ok());
  }
  {
    grpc::ClientContext context;
    const auto reader = member.maintenance().Snapshot(&context, SnapshotRequest());
    SnapshotResponse response;
    REQUIRE(reader->Read(&response));
    CHECK(!NothingOutgoing(member));
    const size_t before = AllocatedBytes();
    for (int i = 0; i < 200; ++i) REQUIRE(member.Put("other", "value").ok());
    CHECK(AllocatedBytes() < before + (size_t{48} << 20));
    CHECK(!NothingOutgoing(member));
    context.TryCancel();
    CHECK(reader->Finish().error_code() == grpc::StatusCode::CANCELLED);
  }
  AwaitNothingOutgoing(member);

  // The same if the member stops first.
  grpc::ClientContext context;
  const auto reader = member.maintenance().Snapshot(&context, SnapshotRequest());
  SnapshotResponse response;
  REQUIRE(reader->Read(&response));
  member.services().Stop(absl::Milliseconds(100));
  CHECK(NothingOutgoing(member));
  while (reader->Read(&response)) {
  }
  CHECK(!reader->Finish().ok());
}

TEST_CASE("a learner serves backups") {
  LoneMember member({}, Cluster::kAsLearner);
  grpc::ClientContext context;
  const auto reader = member.maintenance().Snapshot(&context, SnapshotRequest());
  SnapshotResponse response;
  size_t bytes = 0;
  while (reader->Read(&response)) bytes += response.blob().size();
  CHECK(reader->Finish().ok());
  CHECK(bytes % 512 == 32);
}

}  // namespace
}  // namespace kv::api
