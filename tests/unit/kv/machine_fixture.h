// A KvStateMachine in a temporary directory. The test applies the entries itself; there is no log
// and no Replica.
#pragma once

#include <rocksdb/env.h>

#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "proto/internal/command.pb.h"
#include "server/kv/kv_state_machine.h"
#include "tests/support/temporary_directory.h"

namespace google::protobuf {
class MessageLite;
}

namespace kv {

// A random generator for tests: splitmix64.
class Dice {
 public:
  explicit Dice(uint64_t seed) : state_(seed) {}
  uint64_t Next();
  uint64_t Below(uint64_t bound) { return Next() % bound; }
  bool OneIn(uint64_t bound) { return Below(bound) == 0; }

 private:
  uint64_t state_;
};

std::string EncodeCommand(kvd::internal::Kind kind, const google::protobuf::MessageLite& body);

std::vector<std::string> KeysOfLease(const KvStore& store, int64_t lease);  // In order.

class MachineFixture {
 public:
  static constexpr uint32_t kVersion = 5;  // The newest that the machine supports.

  // Creates a machine at entry 1 with one voter.
  explicit MachineFixture(size_t record_cache_bytes = size_t{1} << 20,
                          rocksdb::Env* env = rocksdb::Env::Default());
  ~MachineFixture();

  KvStateMachine& machine() { return *machine_; }
  KvStore& store() { return machine_->store(); }
  KvBackend& backend() { return machine_->backend(); }
  const KvStateMachineOptions& options() const { return options_; }
  KvStateMachineOptions& options() { return options_; }  // Changes take effect at the next Open.
  const std::string& path() const { return directory_.path(); }
  const std::vector<EntryPtr>& entries() const { return entries_; }

  // Makes the next entry of the log and keeps it, but does not apply it.
  EntryPtr Append(EntryKind kind, std::string data);
  // Applies entries in runs of at most `run` and returns the replies. Batches end early, because
  // batch_cost_max is small.
  std::vector<Reply> Apply(const std::vector<EntryPtr>& entries, size_t run = 64);
  Reply Do(kvd::internal::Kind kind, const google::protobuf::MessageLite& body);

  // Runs all tasks that the machine posted to the work loop, including those that they post.
  void Work();
  // Runs one task, if there is one.
  bool WorkOnce();
  int rests() const { return rests_; }  // How many of these tasks had a delay.
  // Simulates a crash of the process: closes the machine without a flush, opens it again, and
  // applies the entries that are missing from the state.
  void CrashAndRecover();
  void Close();
  void Open();

 private:
  test::TemporaryDirectory directory_;
  KvStateMachineOptions options_;
  std::deque<absl::AnyInvocable<void() &&>> work_;
  int rests_ = 0;
  std::vector<EntryPtr> entries_;
  std::unique_ptr<KvStateMachine> machine_;
};

}  // namespace kv
