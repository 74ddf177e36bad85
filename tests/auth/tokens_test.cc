#include "server/auth/tokens.h"

#include <catch2/catch_test_macros.hpp>
#include <fstream>

#include "tests/kv/machine_fixture.h"

namespace kv::auth {
namespace {

// The replicated state of a cluster. Each call of Member is a process that has just started.
struct TokenCluster : MachineFixture {
  TokenCluster() {
    RaiseClusterVersion();
    Commit(Member().MissingKeyCommand());
  }
  Tokens Member(uint64_t cluster_id = 1) {
    return Tokens({.token_ttl = absl::Seconds(100)},
                  {.machine = &machine(), .cluster_id = cluster_id});
  }
  void Commit(const std::optional<std::string>& command) {
    REQUIRE(Apply({Append(EntryKind::kCommand, command.value())}).front().status.ok());
  }
};

absl::Time At(int seconds) { return absl::FromUnixSeconds(1'800'000'000 + seconds); }

TEST_CASE("a token lives for its TTL after its last use on any member") {
  TokenCluster cluster;
  const std::string token = cluster.Member().Issue({"ann", 7}, At(0)).value();
  const std::string unused = cluster.Member().Issue({"bob", 7}, At(0)).value();
  for (const int now : {99, 198, 297}) {
    Tokens member = cluster.Member();
    REQUIRE(member.Use(token, At(now)).user == "ann");
    CHECK(member.ExtensionCommand(At(now)));  // This proposal is lost.
    cluster.Commit(member.ExtensionCommand(At(now)));
    CHECK(member.Use(token, At(now + 4)).revision == 7);
    CHECK_FALSE(member.ExtensionCommand(At(now + 4)));
    REQUIRE(cluster.machine().Flush().ok());
    cluster.CrashAndRecover();
  }
  CHECK(cluster.Member().Use(unused, At(110)).user.empty());
  CHECK(cluster.Member().Use(token, At(297 + 110)).user.empty());
  cluster.Commit(ExtendTokensCommand({}, absl::ToUnixMillis(At(297 + 110))));
  CHECK(cluster.machine().token_ends()->empty());
}

TEST_CASE("a token that was changed, or comes from before a restore, proves nothing") {
  TokenCluster cluster;
  Tokens member = cluster.Member();
  const std::string token = member.Issue({"ann", 7}, At(0)).value();
  for (size_t i = 0; i < token.size(); ++i) {
    std::string changed = token;
    changed[i] = changed[i] == 'A' ? 'B' : 'A';
    CHECK(member.Use(changed, At(0)).user.empty());
    CHECK(member.Use(token.substr(0, i), At(0)).user.empty());
  }
  Tokens restored = cluster.Member(2);
  CHECK(restored.Use(token, At(0)).user.empty());
  cluster.Commit(restored.MissingKeyCommand());
  CHECK(restored.Use(token, At(0)).user.empty());
  CHECK(restored.Use(restored.Issue({"ann", 7}, At(0)).value(), At(0)).user == "ann");
}

TEST_CASE("a JWT from before a restore proves nothing") {
  TokenCluster cluster;
  const JwtSettings settings{.sign_method = "HS256", .private_key_file = cluster.path() + "/key"};
  std::ofstream(settings.private_key_file) << std::string(32, 'k');
  const JwtKeys keys = JwtKeys::Load(settings).value();
  const auto member_of = [&](uint64_t cluster_id) {
    return Tokens({.jwt = settings},
                  {.machine = &cluster.machine(), .cluster_id = cluster_id, .jwt = &keys});
  };
  const std::string token = member_of(1).Issue({"ann", 7}, At(0)).value();
  CHECK(member_of(1).Use(token, At(1)).user == "ann");
  CHECK(member_of(2).Use(token, At(1)).user.empty());
}

}  // namespace
}  // namespace kv::auth
