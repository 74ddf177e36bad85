// Validation of the messages with which members come and go.
#include "server/member/cluster/join.h"

#include <catch2/catch_test_macros.hpp>

#include "proto/internal/parse.h"
#include "server/raft/random.h"

namespace kv::cluster {
namespace {

JoinRequest SomeJoin() {
  JoinRequest request;
  request.set_protocol_min(kProtocolMin);
  request.set_protocol_max(kProtocolMax);
  request.set_name("kvd-3");
  request.set_node_uuid(MakeNodeUuid(1, 2));
  request.add_peer_urls("http://kvd-3:2380");
  return request;
}

JoinAnswer SomeGrant() {
  JoinAnswer answer;
  answer.set_kind(JoinAnswer::GRANTED);
  answer.set_cluster_id(7);
  answer.set_member_id(2);
  answer.set_members(raft::Encode(raft::Members{.voters = {1}, .learners = {2}}));
  return answer;
}

TEST_CASE("a join in another protocol, or without a slot, a disk or an address, is none") {
  JoinRequest request = SomeJoin();
  REQUIRE(DecodeJoinRequest(request.SerializeAsString()).ok());
  SECTION("another protocol") {
    request.set_protocol_min(kProtocolMax + 1);
    request.set_protocol_max(kProtocolMax + 1);
  }
  SECTION("no slot") { request.clear_name(); }
  SECTION("no disk") { request.clear_node_uuid(); }
  SECTION("no address") { request.clear_peer_urls(); }
  CHECK_FALSE(DecodeJoinRequest(request.SerializeAsString()).ok());
}

TEST_CASE("a grant that contradicts itself is none, and silence grants nothing") {
  JoinAnswer answer = SomeGrant();
  REQUIRE(DecodeJoinAnswer(answer.SerializeAsString()).ok());
  SECTION("an id that is no member") { answer.set_member_id(9); }
  SECTION("no cluster") { answer.clear_cluster_id(); }
  SECTION("silence") { answer.Clear(); }
  CHECK_FALSE(DecodeJoinAnswer(answer.SerializeAsString()).ok());
}

TEST_CASE("damaged joins are refused, or read as something that is whole") {
  SilenceProtobuf();
  raft::SplitMix64 random(43);
  const std::string asked = SomeJoin().SerializeAsString();
  const std::string granted = SomeGrant().SerializeAsString();
  for (int i = 0; i < 5000; ++i) {
    std::string corrupt = i % 2 == 0 ? asked : granted;
    const uint64_t at = random.Below(corrupt.size());
    corrupt[at] = static_cast<char>(random.Below(256));
    if (random.Below(4) == 0) corrupt.resize(random.Below(corrupt.size()));
    const absl::StatusOr<JoinRequest> request = DecodeJoinRequest(corrupt);
    if (request.ok()) CHECK_FALSE(request->peer_urls().empty());
    const absl::StatusOr<JoinAnswer> answer = DecodeJoinAnswer(corrupt);
    if (answer.ok() && answer->kind() == JoinAnswer::GRANTED) {
      CHECK(raft::DecodeMembers(answer->members())->IsMember(answer->member_id()));
    }
  }
}

}  // namespace
}  // namespace kv::cluster
