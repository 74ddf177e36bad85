// Users and roles change while their clients write and watch, members crash and fall behind, and
// alarms are raised. The law: nobody reads or changes what the roles at that point of the log
// forbid.
//
// The commands skip the check of the services, as if the users had changed after it.
#include <catch2/catch_test_macros.hpp>
#include <cstdlib>

#include "server/api/services/service_set.h"
#include "server/kv/errors.h"
#include "storage/disk/files.h"
#include "tests/sim/story.h"
#include "tests/support/seed.h"
#include "tests/unit/kv/permissions_oracle.h"

namespace kv::sim {
namespace {

// Marks a command with the id of its action: field 100, which the machine ignores.
constexpr std::string_view kTagKey = "\xa1\x06";
constexpr size_t kTagBytes = 10;

std::string Tagged(std::string command, OperationId id) {
  PutU64(command.append(kTagKey), id);
  return command;
}

OperationId TagOf(const Entry& entry) {
  const std::string_view command = entry.data;
  const std::optional<CommandView> view = ReadCommand(command);
  if (entry.kind != EntryKind::kCommand || !view || command.size() < kTagBytes) return 0;
  const std::string_view tag = command.substr(command.size() - kTagBytes);
  // The body itself may end in bytes that look like a tag: members write random ids.
  if (!view->body.empty() && view->body.data() + view->body.size() > tag.data()) return 0;
  return tag.starts_with(kTagKey) ? ByteReader(tag.substr(kTagKey.size())).U64() : 0;
}

struct Action {
  std::function<void(test::PermissionsOracle&)> effect = {};  // Of a change of the users.
  std::string user = {};                                      // Of a request.
  test::Needs needs = {};
  std::optional<absl::Status> reply = {};
};

struct SeenEvent {
  std::string user;
  std::string key;
  Index applied = 0;  // By the member when it sent the event.
};

class UserWatch final : public WatchSink {
 public:
  UserWatch(std::string user, const KvStateMachine* machine, std::vector<SeenEvent>* seen)
      : user_(std::move(user)), machine_(machine), seen_(seen) {}
  void OnEvents(const WatchEvents& events) override {
    for (const SharedEvent* event : events.events) {
      seen_->push_back({user_, std::string(event->key()), machine_->applied().index});
    }
  }
  bool full() const override { return false; }
  void Created(int64_t, Revision) override {}
  void Refused(WatchRejection, Revision) override {}
  void Canceled(int64_t, Revision) override {}
  void Compacted(int64_t, Revision) override {}
  void Failed(int64_t, const absl::Status&) override {}
  void Progress(std::optional<int64_t>, Revision) override {}
  void Handled() override {}

 private:
  const std::string user_;
  const KvStateMachine* const machine_;
  std::vector<SeenEvent>* const seen_;
};

class UsersRun {
 public:
  explicit UsersRun(uint64_t seed)
      : story_(3, seed, [](ClusterOptions& options) {
          options.raft.max_log_bytes = 16 << 10;  // A member that was away needs a snapshot.
          options.flush_log_bytes = 2 << 10;
        }) {
    for (const std::string& command : test::PermissionsDice::Setup()) {
      Propose(story_.Leader(), command, {});
      cluster_.Await("a reply", [this] { return actions_.back().reply.has_value(); }, 30 * kSecond);
    }
  }

  void Step() {
    cluster_.scheduler().RunFor(static_cast<Time>(Below(30)) * kMillisecond);
    Host& host = cluster_.host(static_cast<int>(1 + Below(3)));
    if (!host.up() && Below(60) == 0) cluster_.Start(host);
    if (!host.serving()) return;
    const uint64_t choice = Below(400);
    if (choice == 0) return cluster_.LosePower(host);
    if (choice < 12) {
      const auto command = choice < 3 ? RaiseAlarmCommand : ClearAlarmCommand;
      return Propose(host, command(etcdserverpb::NOSPACE, 1), {});
    }
    if (choice < 160) {
      const test::PermissionsDice::Change change = draw_.DrawChange();
      return Propose(host, change.command, {.effect = change.effect});
    }
    const Principal principal{draw_.Name(), Principal::kByCertificate};
    if (choice < 180) {
      WatchHub& hub = host.port().services().hub();
      const test::Keys keys = draw_.Range();
      const auto sink = std::make_shared<UserWatch>(principal.user, &host.machine(), &seen_);
      return hub.CreateWatcher(hub.Open(sink, absl::InfiniteDuration(), principal),
                               {.range = KeyRange::FromRequest(keys.key, keys.end)});
    }
    Action action{.user = principal.user};
    const std::string command = draw_.Command(kvd::internal::TXN, draw_.DrawTxn(action.needs, 0));
    Propose(host, WithPrincipal(command, principal), std::move(action));
  }

  // Replays the log on the oracle. Returns the number of events that watchers have got.
  size_t Check() {
    std::vector<test::PermissionsOracle> at_index(2);
    const InvariantChecker& log = cluster_.invariants();
    for (Index index = at_index.size(); index <= log.last_committed(); ++index) {
      test::PermissionsOracle& oracle = at_index.emplace_back(at_index.back());
      const Action& action = actions_.at(TagOf(*log.Committed(index)));
      if (action.effect) action.effect(oracle);
      if (action.user.empty() || !action.reply) continue;
      REQUIRE((*action.reply != PermissionDeniedError()) == oracle.May(action.user, action.needs));
    }
    for (const SeenEvent& event : seen_) {
      CAPTURE(event.user, event.key, event.applied);
      REQUIRE(at_index.at(event.applied).May(event.user, authpb::Permission::READ, {event.key}));
    }
    return seen_.size();
  }

 private:
  uint64_t Below(uint64_t bound) { return cluster_.scheduler().Below(bound); }
  void Propose(Host& host, const std::string& command, Action action) {
    const OperationId id = actions_.size();
    actions_.push_back(std::move(action));
    host.replica().Propose(Tagged(command, id), absl::Seconds(2),
                           [this, id](ProposalResult result) {
                             if (result.error == ReplicaError::kNone)
                               actions_[id].reply = result.reply.status;
                           });
  }

  std::vector<Action> actions_{Action()};  // By id. The first stands for the members' own entries.
  std::vector<SeenEvent> seen_;
  Story story_;
  Cluster& cluster_ = story_.cluster();
  test::PermissionsDice draw_{[this](uint64_t bound) { return Below(bound); }};
};

TEST_CASE("nobody reads or changes what the roles forbid") {
  size_t events = 0;
  for (const uint64_t seed : test::Seeds(20)) {
    CAPTURE(seed);
    UsersRun run(seed);
    for (int step = 0; step < 2000; ++step) run.Step();
    events += run.Check();
  }
  CHECK(events > 0);
}

}  // namespace
}  // namespace kv::sim
