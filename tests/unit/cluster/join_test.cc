// Encoding and validation of the messages with which members come and go.
#include "server/cluster/join.h"

#include <catch2/catch_test_macros.hpp>

#include "proto/internal/parse.h"
#include "server/raft/random.h"

namespace kv::cluster {
namespace {

JoinRequest SomeJoin() {
  return {.name = "kvd-3",
          .node_uuid = MakeNodeUuid(1, 2),
          .peer_urls = {"http://kvd-3:2380"},
          .client_urls = {"http://kvd-3:2379", "http://elsewhere:1"},
          .version = "1.2.3",
          .machine_version = 4,
          .oldest_machine_version = 3,
          .token_hash = "t",
          .added = false};
}

JoinAnswer SomeGrant() {
  JoinAnswer answer{
      .kind = JoinAnswer::Kind::kGranted, .reason = {}, .cluster_id = 7, .member_id = 2};
  answer.members.voters = {1};
  answer.members.learners = {2};
  return answer;
}

TEST_CASE("joins and their answers come back from their bytes") {
  JoinRequest request = SomeJoin();
  CHECK(*DecodeJoinRequest(Encode(request)) == request);
  request.limit = {.max_voters = 3, .standbys = true};
  request.added = true;
  CHECK(*DecodeJoinRequest(Encode(request)) == request);

  CHECK(*DecodeJoinAnswer(Encode(SomeGrant())) == SomeGrant());
  for (const JoinAnswer::Kind kind : {JoinAnswer::Kind::kRefused, JoinAnswer::Kind::kRetry}) {
    const JoinAnswer answer{.kind = kind, .reason = "because"};
    CHECK(*DecodeJoinAnswer(Encode(answer)) == answer);
  }
}

TEST_CASE("a join in another protocol, or without a slot, a disk or an address, is none") {
  JoinRequest later = SomeJoin();
  later.protocol_min = later.protocol_max = kProtocolMax + 1;
  CHECK(DecodeJoinRequest(Encode(later)).status().message().find("protocol") != std::string::npos);
  for (const auto spoil : {+[](JoinRequest& join) { join.name.clear(); },
                           +[](JoinRequest& join) { join.node_uuid.clear(); },
                           +[](JoinRequest& join) { join.peer_urls.clear(); }}) {
    JoinRequest request = SomeJoin();
    spoil(request);
    CHECK_FALSE(DecodeJoinRequest(Encode(request)).ok());
  }
}

TEST_CASE("a grant that contradicts itself is none, and silence grants nothing") {
  JoinAnswer answer = SomeGrant();
  answer.member_id = 9;
  CHECK_FALSE(DecodeJoinAnswer(Encode(answer)).ok());
  answer = SomeGrant();
  answer.cluster_id = 0;
  CHECK_FALSE(DecodeJoinAnswer(Encode(answer)).ok());
  CHECK_FALSE(DecodeJoinAnswer("").ok());
}

TEST_CASE("damaged joins are refused, or read as something that is whole") {
  SilenceProtobuf();
  raft::SplitMix64 random(43);
  const std::string asked = Encode(SomeJoin());
  const std::string granted = Encode(SomeGrant());
  for (int i = 0; i < 5000; ++i) {
    std::string damaged = i % 2 == 0 ? asked : granted;
    const uint64_t at = random.Below(damaged.size());
    damaged[at] = static_cast<char>(random.Below(256));
    if (random.Below(4) == 0) damaged.resize(random.Below(damaged.size()));
    const absl::StatusOr<JoinRequest> request = DecodeJoinRequest(damaged);
    if (request.ok()) CHECK_FALSE(request->peer_urls.empty());
    const absl::StatusOr<JoinAnswer> answer = DecodeJoinAnswer(damaged);
    if (answer.ok() && answer->kind == JoinAnswer::Kind::kGranted) {
      CHECK(answer->members.IsMember(answer->member_id));
    }
  }
}

}  // namespace
}  // namespace kv::cluster
