#include "server/member/cluster/hello.h"

#include <catch2/catch_test_macros.hpp>

#include "proto/internal/parse.h"
#include "server/raft/random.h"
#include "tests/unit/member/cluster/messages.h"

namespace kv::cluster {
namespace {

NodeStatus SomeNodeStatus(State state) {
  NodeStatus node_status = BlankStatus();
  node_status.set_name("a");
  node_status.set_node_uuid(MakeNodeUuid(1, 2));
  node_status.set_state(ToWire(state));
  node_status.set_cluster_id(5);
  node_status.set_token_hash(HashToken("t"));
  node_status.add_peer_urls("http://a:1");
  if (state == State::kPromised) {
    *node_status.mutable_promise() = MakeBootstrapRecord(
        1, 2, "h", {MakeInitialMember("a", MakeNodeUuid(1, 2), 3, {"http://a:1"}, {"http://a:2"})});
  }
  return node_status;
}

TEST_CASE("what founders say reads back as it was said") {
  for (const State state : {State::kBlank, State::kPromised, State::kMember, State::kRemoved}) {
    const NodeStatus node_status = SomeNodeStatus(state);
    const absl::StatusOr<NodeStatus> answer = DecodeHelloResponse(EncodeHello(node_status));
    REQUIRE(answer.ok());
    CHECK(*answer == node_status);
    const absl::StatusOr<Hello> hello = DecodeHello(EncodeHello(node_status, "b"));
    REQUIRE(hello.ok());
    CHECK(hello->self() == node_status);
    CHECK(hello->to_name() == "b");
  }
  const BootstrapRecord record = SomeNodeStatus(State::kPromised).promise();
  CHECK(DecodeRecordRequest(EncodeRecordRequest(record)).value() == record);
  CHECK(DecodeVerdict(EncodeVerdict(absl::OkStatus())).ok());
  CHECK(absl::IsInvalidArgument(DecodeVerdict("\xff")));
  CHECK(DecodeVerdict(EncodeVerdict(absl::UnknownError("no"))) ==
        absl::FailedPreconditionError("no"));
}

TEST_CASE("a stale disk is sent as halted") {
  CHECK(DecodeHelloResponse(EncodeHello(SomeNodeStatus(State::kStale))).value() ==
        SomeNodeStatus(State::kHalted));
  Hello stale;
  *stale.mutable_self() = SomeNodeStatus(State::kStale);
  CHECK_FALSE(DecodeHello(stale.SerializeAsString()).ok());
}

TEST_CASE("a log summary whose members cannot be decoded is dropped") {
  NodeStatus member = SomeNodeStatus(State::kMember);
  *member.mutable_holds() = MakeLogSummary(2, {.index = 9, .term = 2}, 8, {.voters = {6}});
  CHECK(DecodeHelloResponse(EncodeHello(member)).value() == member);
  member.mutable_holds()->set_members("garbage");
  CHECK_FALSE(DecodeHelloResponse(EncodeHello(member)).value().has_holds());
}

TEST_CASE("bytes that are not a message are refused, never trusted") {
  SilenceProtobuf();
  CHECK_FALSE(DecodeHello("\xff\xff").ok());
  CHECK_FALSE(DecodeHello("").ok());  // The message lacks a state.
  CHECK_FALSE(DecodeHelloResponse("garbage").ok());
  CHECK_FALSE(DecodeRecordRequest("").ok());
  NodeStatus without_initial_member = SomeNodeStatus(State::kPromised);
  without_initial_member.mutable_promise()->clear_initial_members();
  CHECK_FALSE(DecodeHelloResponse(EncodeHello(without_initial_member)).ok());

  raft::SplitMix64 random(42);
  const std::string bytes = EncodeHello(SomeNodeStatus(State::kPromised), "b");
  for (int i = 0; i < 5000; ++i) {
    std::string corrupt = bytes;
    const uint64_t at = random.Below(corrupt.size());
    corrupt[at] = static_cast<char>(random.Below(256));
    if (random.Below(4) == 0) corrupt.resize(random.Below(corrupt.size()));
    const absl::StatusOr<Hello> hello = DecodeHello(corrupt);
    if (hello.ok() && hello->self().has_promise())
      CHECK(hello->self().promise().initial_members_size() > 0);
  }
}

TEST_CASE("configuration hashes differ in everything that founders must agree on") {
  const std::vector<ListedMember> list = {{.name = "a", .peer_urls = {"http://a:1"}},
                                          {.name = "b", .peer_urls = {"http://b:1"}}};
  const std::string hash = HashConfiguration("token", list);
  CHECK(hash == HashConfiguration("token", list));
  CHECK(hash != HashConfiguration("other", list));
  std::vector<ListedMember> changed = list;
  changed[1].name = "c";
  CHECK(hash != HashConfiguration("token", changed));
  changed = list;
  changed[0].peer_urls.emplace_back("http://a:2");
  CHECK(hash != HashConfiguration("token", changed));
  // The same characters with other field boundaries give another hash.
  CHECK(HashConfiguration("t", {{.name = "ab", .peer_urls = {"c"}}}) !=
        HashConfiguration("t", {{.name = "a", .peer_urls = {"bc"}}}));
  CHECK(HashToken("a") != HashToken("b"));
  CHECK(HashToken("a").find('a') != 0);
}

}  // namespace
}  // namespace kv::cluster
