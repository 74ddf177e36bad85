#include "server/api/auth/tokens.h"

#include <catch2/catch_test_macros.hpp>
#include <fstream>

#include "proto/etcd/rpc.pb.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv::auth {
namespace {

using kvd::internal::Kind;

absl::Time At(int64_t seconds) { return absl::FromUnixSeconds(1'800'000'000 + seconds); }

// The replicated state of a cluster with the users root, ann and bob. Each call of Member is a
// process that has just started.
struct TokenCluster : MachineFixture {
  TokenCluster() {
    for (const char* user : {"ann", "bob"}) SetPassword(Kind::USER_ADD, user, "hash");
    SetPassword(Kind::ROOT_PASSWORD, kRoot, "hash");
    Commit(Member().KeyCommand(At(0)));
  }
  TokenProvider Member(uint64_t cluster_id = 1, uint64_t member_id = 1) {
    return TokenProvider({.token_ttl = absl::Seconds(100)},
                         {.store = &store(), .cluster_id = cluster_id, .member_id = member_id});
  }
  void Commit(const std::optional<std::string>& command) {
    REQUIRE(Apply({Append(EntryKind::kCommand, command.value())}).front().status.ok());
  }
  void SetPassword(Kind kind, const std::string& user, const std::string& hash) {
    kvd::internal::Password body;
    body.set_user(user);
    body.set_hash(hash);
    REQUIRE(Do(kind, body).status.ok());
  }
  uint64_t revision() { return store().users()->revision; }
  std::string LogIn(const std::string& user, absl::Time now) {
    TokenProvider member = Member();
    std::string token = member.Issue({user, revision()}, now).value();
    Commit(member.RecordCommand(now));
    CHECK_FALSE(member.NeedsRecord(token));
    return token;
  }
  // A token as a copy of the current state makes it, or a member without a quorum.
  std::string Sign(const std::string& user, absl::Time now, uint64_t ahead = 0) {
    return Member().Issue({user, revision() + ahead}, now).value();
  }
  bool Accepts(const std::string& token, absl::Time now) {
    return Permissions(store().users(), Member().Use(token, now).value()).CheckAuthenticated().ok();
  }
};

TEST_CASE("a token lives for its TTL after its last use on any member, whatever the key is") {
  TokenCluster cluster;
  const std::string token = cluster.LogIn("ann", At(0));
  const std::string unused = cluster.LogIn("bob", At(0));
  for (const int now : {99, 198, 297}) {
    cluster.Commit(cluster.Member().KeyCommand(At(int64_t{now} * 100)));
    TokenProvider member = cluster.Member();
    REQUIRE(member.Use(token, At(now)).value().user == "ann");
    CHECK(member.RecordCommand(At(now)));  // This proposal is lost.
    cluster.Commit(member.RecordCommand(At(now)));
    CHECK(member.Use(token, At(now + 4)).value().revision == cluster.revision());
    CHECK_FALSE(member.RecordCommand(At(now + 4)));
    CHECK(cluster.Accepts(unused, At(now)) == (now < 100));
    REQUIRE(cluster.machine().Flush().ok());
    cluster.CrashAndRecover();
  }
  CHECK_FALSE(cluster.Accepts(token, At(297 + 110)));
  cluster.Commit(ExtendTokensCommand({}, absl::ToUnixMillis(At(297 + 110))));
  CHECK(cluster.store().token_expiries()->empty());
}

TEST_CASE("a token that was changed, or comes from before a restore, proves nothing") {
  TokenCluster cluster;
  TokenProvider member = cluster.Member();
  const std::string token = cluster.LogIn("ann", At(0));
  for (size_t i = 0; i < token.size(); ++i) {
    std::string changed = token;
    changed[i] = changed[i] == 'A' ? 'B' : 'A';
    CHECK(member.Use(changed, At(0)).value().user.empty());
    CHECK(member.Use(token.substr(0, i), At(0)).value().user.empty());
  }
  TokenProvider restored = cluster.Member(2);
  CHECK(restored.Use(token, At(0)).value().user.empty());
  cluster.Commit(restored.KeyCommand(At(0)));
  CHECK(restored.Use(token, At(0)).value().user.empty());
  const std::string fresh = restored.Issue({"ann", cluster.revision()}, At(0)).value();
  CHECK(cluster.Member(2).Use(fresh, At(0)).value().user == "ann");
}

TEST_CASE("a copy of the state makes no token that outlives the password or the key") {
  TokenCluster cluster;
  cluster.LogIn("ann", At(0));  // The copy has its record, and must not find the token.
  const std::string forged = cluster.Sign("ann", At(0));
  const std::string for_later = cluster.Sign("ann", At(0), 1);
  const std::string for_ever = cluster.Sign("ann", At(1'000'000'000));
  CHECK_FALSE(cluster.Accepts(for_later, At(0)));
  TokenProvider member = cluster.Member();
  for (const int now : {0, 50, 100}) CHECK(member.Use(forged, At(now)).value().user == "ann");
  CHECK_FALSE(member.RecordCommand(At(100)));

  SECTION("a new password") { cluster.SetPassword(Kind::USER_CHANGE_PASSWORD, "ann", "new"); }
  SECTION("an hour") {
    CHECK_FALSE(member.KeyCommand(At(3599)));
    CHECK(member.KeyCommand(At(-3600)));
    cluster.Commit(member.KeyCommand(At(3600)));
    cluster.CrashAndRecover();
    CHECK_FALSE(cluster.Member().KeyCommand(At(3601)));
  }
  SECTION("a removed member") {
    cluster.Apply({cluster.Append(EntryKind::kMembers,
                                  raft::Encode(raft::Members{.voters = {1}, .removed = {2}}))});
    CHECK_FALSE(cluster.Accepts(forged, At(100)));
    CHECK_FALSE(cluster.Member(1, 2).KeyCommand(At(0)));
    cluster.Commit(member.KeyCommand(At(0)));
    CHECK_FALSE(member.KeyCommand(At(0)));
  }
  SECTION("users were disabled") {
    const std::optional<std::string> late_key = member.KeyCommand(At(3600));
    cluster.Do(Kind::AUTH_DISABLE, etcdserverpb::AuthDisableRequest());
    cluster.Commit(late_key);
    CHECK(cluster.store().users()->signing_key.secret.empty());
    CHECK_FALSE(member.KeyCommand(At(0)));
    cluster.Do(Kind::AUTH_ENABLE, etcdserverpb::AuthEnableRequest());
    CHECK_FALSE(cluster.Accepts(cluster.Sign("ann", At(0)), At(0)));
    CHECK(cluster.Accepts(cluster.LogIn("ann", At(0)), At(0)));  // Needs no key.
    cluster.Commit(member.KeyCommand(At(0)));
  }
  for (const std::string& token : {forged, for_later, for_ever}) {
    CHECK_FALSE(cluster.Accepts(token, At(100)));
  }
  CHECK(cluster.Accepts(cluster.Sign("ann", At(100)), At(100)));
}

TEST_CASE("a copy of the state makes no token for a user without a password") {
  TokenCluster cluster;
  cluster.SetPassword(Kind::USER_ADD, "by-certificate", "");
  CHECK_FALSE(cluster.Accepts(cluster.Sign("by-certificate", At(0)), At(0)));
}

TEST_CASE("a JWT from before a restore proves nothing") {
  TokenCluster cluster;
  const JwtSettings settings{.sign_method = "HS256", .private_key_file = cluster.path() + "/key"};
  std::ofstream(settings.private_key_file) << std::string(32, 'k');
  const JwtKeys keys = JwtKeys::Load(settings).value();
  const auto member_of = [&](uint64_t cluster_id) {
    return TokenProvider({.jwt = settings},
                         {.store = &cluster.store(), .cluster_id = cluster_id, .jwt = &keys});
  };
  const std::string token = member_of(1).Issue({"ann", 7}, At(0)).value();
  CHECK(member_of(1).Use(token, At(1)).value().user == "ann");
  CHECK(member_of(2).Use(token, At(1)).value().user.empty());
}

}  // namespace
}  // namespace kv::auth
