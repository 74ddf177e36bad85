// Compares the hand-written encoders and decoders with protobuf's.
#include "server/kv/command.h"

#include <catch2/catch_test_macros.hpp>
#include <string>

#include "proto/etcd/rpc.pb.h"
#include "tests/support/seed.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {

TEST_CASE("a command is decoded as it was encoded") {
  kvd::internal::Command command;
  command.set_kind(kvd::internal::TXN);
  command.set_min_version(3);
  command.set_auth_revision(UINT64_MAX);
  command.set_body("body");
  const std::string bytes = command.SerializeAsString();
  const auto view = ReadCommand(bytes);
  REQUIRE(view);
  CHECK(view->kind == kvd::internal::TXN);
  CHECK(view->min_version == 3);
  CHECK(view->auth_revision == UINT64_MAX);
  CHECK(view->body == "body");
  CHECK(view->body.data() >= bytes.data());
  CHECK(view->body.data() < bytes.data() + bytes.size());
}

TEST_CASE("a command is encoded as protobuf would encode it, with little spare memory") {
  for (const size_t body_bytes : {0U, 1U, 127U, 128U, 100'000U}) {
    for (const Principal& principal : {Principal(), Principal{std::string(200, 'u'), UINT64_MAX}}) {
      kvd::internal::Command expected;
      expected.set_kind(kvd::internal::TXN);
      expected.set_min_version(3);
      expected.set_body(std::string(body_bytes, 'b'));
      expected.set_user(principal.user);
      expected.set_auth_revision(principal.revision);
      const std::string encoded =
          WithPrincipal(EncodeCommand(kvd::internal::TXN, expected.body(), 3), principal);
      CHECK(encoded == expected.SerializeAsString());
      CHECK(encoded.capacity() < encoded.size() + 32);
    }
  }
}

TEST_CASE("a command of an unknown kind can be decoded") {
  // Field 1 = 99, an unknown field 9 of each wire type, field 4 twice: the last wins.
  const std::string bytes(
      "\x08\x63\x48\x01\x49zzzzzzzz\x4a\x02zz\x4dzzzz\x22\x01"
      "a\x22\x01"
      "b");
  const auto view = ReadCommand(bytes);
  REQUIRE(view);
  CHECK(view->kind == 99);
  CHECK(view->body == "b");
}

TEST_CASE("random bytes that kvd accepts are decoded as protobuf does") {
  const uint64_t seed = test::Seed();
  INFO("KVD_SEED=" << seed);
  Dice dice(seed);
  int read = 0;
  for (int i = 0; i < 20000; ++i) {
    etcdserverpb::PutRequest put;
    if (dice.OneIn(2)) put.set_key(std::string(dice.Below(300), 'k'));
    if (dice.OneIn(2)) put.set_value(std::string(dice.Below(5), 'v'));
    if (dice.OneIn(2)) put.set_lease(static_cast<int64_t>(dice.Next()));
    put.set_prev_kv(dice.OneIn(2));
    put.set_ignore_value(dice.OneIn(2));
    put.set_ignore_lease(dice.OneIn(2));
    std::string bytes = put.SerializeAsString();
    if (dice.OneIn(2)) bytes += bytes;
    for (uint64_t flips = dice.Below(3); flips > 0 && !bytes.empty(); --flips) {
      bytes[dice.Below(bytes.size())] = static_cast<char>(dice.Next());
    }
    if (dice.OneIn(5)) bytes.resize(dice.Below(bytes.size() + 1));
    const auto view = ReadPut(bytes);
    etcdserverpb::PutRequest parsed;
    const bool parses = parsed.ParseFromString(bytes);
    // The only difference: protobuf skips groups, and kvd refuses them. kvd never writes any.
    if (!view) continue;
    ++read;
    REQUIRE(parses);
    REQUIRE(view->key == parsed.key());
    REQUIRE(view->value == parsed.value());
    REQUIRE(view->lease == parsed.lease());
    REQUIRE(view->prev_kv == parsed.prev_kv());
    REQUIRE(view->ignore_value == parsed.ignore_value());
    REQUIRE(view->ignore_lease == parsed.ignore_lease());
  }
  CHECK(read > 5000);
}

TEST_CASE("every put that protobuf encodes can be decoded") {
  const uint64_t seed = test::Seed();
  INFO("KVD_SEED=" << seed);
  Dice dice(seed);
  for (int i = 0; i < 2000; ++i) {
    etcdserverpb::PutRequest put;
    put.set_key(std::string(1 + dice.Below(300), static_cast<char>(dice.Next())));
    put.set_value(std::string(dice.Below(5000), static_cast<char>(dice.Next())));
    put.set_lease(static_cast<int64_t>(dice.Next()));
    const std::string bytes = put.SerializeAsString();
    const auto view = ReadPut(bytes);
    REQUIRE(view);
    REQUIRE(view->key == put.key());
    REQUIRE(view->value == put.value());
    REQUIRE(view->lease == put.lease());
  }
}

}  // namespace kv
