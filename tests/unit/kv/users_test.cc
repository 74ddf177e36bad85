// How users and roles are kept in memory and stored.
#include "storage/mvcc/users.h"

#include <catch2/catch_test_macros.hpp>
#include <map>
#include <set>
#include <string>

#include "proto/etcd/rpc.pb.h"
#include "tests/support/seed.h"
#include "tests/unit/kv/machine_fixture.h"
#include "tests/unit/kv/permissions_oracle.h"

namespace kv {
namespace {

TEST_CASE("a shared map agrees with std::map, and reports the changes since a copy") {
  INFO("KVD_SEED=" << test::Seed());
  Dice dice(test::Seed());
  Users state;
  using Model = std::map<std::string, uint64_t>;  // The password revisions.
  const auto model_of = [](const SharedMap<User>& users) {
    Model model;
    for (const auto& [name, user] : users) {
      REQUIRE((model.empty() || model.rbegin()->first < name));
      model[name] = user.password_revision;
    }
    return model;
  };
  Model model;
  for (int round = 0; round < 300; ++round) {
    const SharedMap<User> before = state.users;
    Model replayed = model;
    std::set<std::string> touched;
    for (uint64_t left = dice.Below(20); left > 0; --left) {
      const std::string name = std::to_string(dice.Below(100));
      touched.insert(name);
      if (dice.OneIn(3)) {
        REQUIRE(state.users.Erase(name) == (model.erase(name) == 1));
      } else {
        model[name] = dice.Next();
        state.users.Set(name, {.password_hash = std::string(dice.Below(9), 'x'),
                               .password_revision = model[name]});
      }
    }
    REQUIRE(model_of(before) == replayed);
    state.users.VisitChangesSince(before,
                                  [&](std::string_view changed, const User* old, const User* now) {
                                    const std::string name(changed);
                                    REQUIRE(touched.erase(name) == 1);
                                    REQUIRE(old == before.Find(name));
                                    replayed.erase(name);
                                    if (now != nullptr) replayed[name] = now->password_revision;
                                  });
    REQUIRE(replayed == model);
    REQUIRE(model_of(state.users) == model);
    REQUIRE(state.users.size() == model.size());
    REQUIRE(EncodedBytes(state) == Encode(state).size());
  }
}

struct UserRows : MachineFixture {
  explicit UserRows(uint32_t version) {
    Raise(version);
    for (const std::string& command : test::PermissionsDice::Setup()) Run(command);
  }
  void Run(const std::string& command) { Apply({Append(EntryKind::kCommand, command)}); }
  void Raise(uint32_t version) {
    kvd::internal::ClusterVersion request;
    request.set_version(version);
    REQUIRE(Do(kvd::internal::CLUSTER_VERSION, request).status.ok());
  }
  void AddRole(const std::string& name) {
    etcdserverpb::AuthRoleAddRequest request;
    request.set_name(name);
    REQUIRE(Do(kvd::internal::ROLE_ADD, request).status.ok());
  }
  void Restart() {
    REQUIRE(machine().Flush().ok());
    Close();
    Open();
  }
  std::optional<std::string> Row(std::string_view name) {
    return store().Latest().GetMetadata(name).value();
  }
};

TEST_CASE("users stay in one row until their first change at cluster version 5") {
  UserRows fixture(4);
  fixture.AddRole("old");
  fixture.Raise(5);
  fixture.Restart();
  CHECK(fixture.Row("users") == Encode(*fixture.store().users()));
  CHECK_FALSE(fixture.Row("role/old"));

  fixture.AddRole("new");
  const std::string migrated = Encode(*fixture.store().users());
  CHECK((fixture.Row("role/old") && fixture.Row("role/new") && fixture.Row("user/root")));
  // A reader that knows only the single row must fail instead of finding no users.
  CHECK_FALSE(DecodeUsers(fixture.Row("users").value_or("")));
  fixture.CrashAndRecover();
  CHECK(Encode(*fixture.store().users()) == migrated);
  fixture.Restart();
  CHECK(Encode(*fixture.store().users()) == migrated);

  etcdserverpb::AuthRoleDeleteRequest deletion;
  deletion.set_role("old");
  REQUIRE(fixture.Do(kvd::internal::ROLE_DELETE, deletion).status.ok());
  CHECK_FALSE(fixture.Row("role/old"));
}

TEST_CASE("both layouts of the users have the same contents and hash") {
  INFO("KVD_SEED=" << test::Seed());
  Dice dice(test::Seed());
  test::PermissionsDice draw([&dice](uint64_t bound) { return dice.Below(bound); });
  UserRows single(4);
  UserRows separate(5);
  for (const std::string& name : {std::string("a\0b", 3), std::string("é"), std::string("a")}) {
    single.AddRole(name);
    separate.AddRole(name);
  }
  for (int round = 0; round < 300; ++round) {
    const std::string command = draw.DrawChange().command;
    single.Run(command);
    separate.Run(command);
    REQUIRE(single.Row("users") == Encode(UsersOf(separate.store().Latest()).value()));
    REQUIRE(single.store().Latest().HashState() == separate.store().Latest().HashState());
  }
}

TEST_CASE("a change writes the same amount, however many roles there are") {
  const test::TemporaryDirectory directory;
  const std::shared_ptr<Database> database =
      OpenRocksDatabase(rocksdb::Env::Default(), directory.path("db"), {}).value();
  REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
  const std::shared_ptr<Mvcc> store = Mvcc::Open(database, {}).value();
  const auto cost_with = [&store](int roles) {
    Users before;
    before.has_separate_rows = true;
    for (int i = 0; i < roles; ++i) before.roles.Set(std::to_string(i), {});
    Users after = before;
    after.roles.Set("5", {});
    after.users.Set("ann", {});
    Batch batch(*store);
    WriteUsers(batch, before, after);
    return batch.cost();
  };
  CHECK(cost_with(10) == cost_with(10'000));
}

}  // namespace
}  // namespace kv
