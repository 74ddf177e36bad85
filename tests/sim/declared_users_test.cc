// Members get newer files of declared users at random times, while they crash, lose their links and
// move the leadership. The law: the state is always one whole file, and never an older one.
#include "server/kv/declared_users.h"

#include <catch2/catch_test_macros.hpp>
#include <map>

#include "base/status.h"
#include "server/kv/users.h"
#include "tests/sim/story.h"
#include "tests/support/seed.h"

namespace kv::sim {
namespace {

// Returns the number of the file whose users `state` has, or 0 if it has no users.
int FileNumberOf(const Users& state) {
  if (state.users.empty()) return 0;
  const std::string number = state.roles.Copy("kvd:declared:shop").permissions.at(0).key;
  REQUIRE(state.users.size() == 2);
  REQUIRE(IsDeclared(state, "user" + number));
  return std::stoi(number);
}

class DeclaredUsersRun {
 public:
  explicit DeclaredUsersRun(uint64_t seed)
      : story_(seed % 2 == 0 ? 3 : 5, seed, [this](ClusterOptions& options) {
          options.read_file = std::bind_front(&DeclaredUsersRun::ReadFile, this);
        }) {}

  void Step() {
    story_.RunFor(static_cast<Time>(Below(400)) * kMillisecond);
    Host& host = cluster_.hosts()[Below(cluster_.hosts().size())];
    const uint64_t choice = Below(40);
    if (choice < 2) ++newest_;
    if (choice < 16) files_[host.number] = newest_;
    if (!host.up()) return cluster_.Start(host);
    if (choice == 16) return cluster_.LosePower(host);
    if (choice == 17) return cluster_.Isolate(host);
    if (choice > 17 && choice < 22) return story_.wire().Heal();
    if (choice > 35 && host.serving()) {
      host.replica().TransferLeadership(host.id, absl::Seconds(2), [](ReplicaError) {});
    }
  }

  // Ends the faults, gives all members the newest file, and waits until it is in force.
  void Settle() {
    story_.wire().Heal();
    for (Host& host : cluster_.hosts()) {
      files_[host.number] = newest_;
      if (!host.up()) cluster_.Start(host);
    }
    const auto in_force = [this] {
      const Host* leader = cluster_.Leader();
      return leader != nullptr && FileNumberOf(*leader->store().users()) == newest_;
    };
    cluster_.Await("the newest users", in_force, 60 * kSecond);
  }

  // Replays the log. Each change must bring a newer file, so an unchanged file proposes nothing.
  void Check() {
    Users state;
    const InvariantChecker& log = cluster_.invariants();
    for (Index index = 2; index <= log.last_committed(); ++index) {
      const Entry& entry = *log.Committed(index);
      const std::optional<CommandView> command = ReadCommand(entry.data);
      if (entry.kind != EntryKind::kCommand || command->kind != kvd::internal::DECLARE_USERS)
        continue;
      const int before = FileNumberOf(state);
      if (ChangeUsers(state, *command).ok()) REQUIRE(FileNumberOf(state) > before);
    }
    REQUIRE(FileNumberOf(state) == newest_);
  }

 private:
  uint64_t Below(uint64_t bound) { return cluster_.scheduler().Below(bound); }
  absl::StatusOr<std::string> ReadFile(int host, const std::string& path) {
    const int number = files_[host];
    if (number == 0) return absl::NotFoundError(path);
    if (path != "users") return fmt::format("password{}", number / 3);
    return fmt::format("{{shop: {{password-file: p, read: ['{0}']}}, user{0}: {{}}}}", number);
  }

  int newest_ = 1;
  std::map<int, int> files_;  // The number of each host's file. 0: it has none yet.
  Story story_;
  Cluster& cluster_ = story_.cluster();
};

TEST_CASE("declared users never return to an older file") {
  for (const uint64_t seed : test::Seeds(20)) {
    CAPTURE(seed);
    DeclaredUsersRun run(seed);
    for (int step = 0; step < 400; ++step) run.Step();
    run.Settle();
    run.Check();
  }
}

TEST_CASE("a declaration needs the current auth revision") {
  Story story(1);
  Host& leader = story.Leader();
  UserDeclaration changes;
  changes.set_revision(leader.store().users()->revision);
  changes.add_users()->set_name("shop");
  const auto declare = [&] {
    std::optional<absl::Status> reply;
    leader.replica().Propose(
        EncodeCommand(kvd::internal::DECLARE_USERS, changes.SerializeAsString(),
                      kDeclaredUsersVersion),
        absl::Seconds(5), [&reply](const ProposalResult& result) { reply = result.reply.status; });
    story.cluster().Await("a reply", [&reply] { return reply.has_value(); }, 30 * kSecond);
    return *reply;
  };
  CHECK(declare().ok());
  CHECK(absl::IsAborted(declare()));
}

}  // namespace
}  // namespace kv::sim
