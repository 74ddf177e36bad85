#include "server/replica/peer_codec.h"

#include <catch2/catch_test_macros.hpp>

#include <cstdlib>
#include <string>
#include <vector>

#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"
#include "server/raft/random.h"
#include "server/replica/forward.h"
#include "tests/support/seed.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

// Bytes that are no text make the library complain by itself; here they are expected.
const int kQuietSeconds = [] {
  SilenceProtobuf();
  return 0;
}();

std::vector<raft::Message> OneOfEach() {
  return {
      raft::PreVoteRequest{.proposed = 4, .last = {.index = 9, .term = 3}},
      raft::PreVoteReply{.proposed = 4, .vote = raft::Vote::kGranted},
      raft::PreVoteReply{.proposed = 4, .vote = raft::Vote::kDenied},
      raft::VoteRequest{.last = {.index = 9, .term = 3}, .cause = raft::CampaignCause::kTransfer},
      raft::VoteRequest{.last = {.index = 9, .term = 3}, .cause = raft::CampaignCause::kTimeout},
      raft::VoteReply{.vote = raft::Vote::kGranted},
      raft::Append{.prev = {.index = 9, .term = 3}, .entries = {}, .commit = 7},
      raft::Append{.prev = {.index = 9, .term = 3},
                   .entries = {MakeEntry(10, 3, EntryKind::kCommand, std::string("a\0b", 3)),
                               MakeEntry(11, 4, EntryKind::kEmpty, ""),
                               MakeEntry(12, 4, EntryKind::kMembers, std::string(5000, 'm'))},
                   .commit = 7},
      raft::AppendReply{.verdict = raft::Accepted{.match = 12}, .flow = raft::Flow::kPaused},
      raft::AppendReply{.verdict = raft::Rejected{.prev = 9, .hint = {.index = 5, .term = 2}},
                        .flow = raft::Flow::kOpen},
      raft::Heartbeat{.commit = 7, .round = 3},
      raft::Heartbeat{.commit = 7, .round = 3, .leader_commit = 9},
      raft::HeartbeatReply{.round = 3, .flow = raft::Flow::kPaused},
      raft::SnapshotOffer{.at = {.index = 9, .term = 3}, .members = std::string("m\0m", 3)},
      raft::TimeoutNow{},
      raft::ReadRequest{.number = ~uint64_t{0}},
      raft::ReadReply{.number = 1, .index = 2},
      raft::Removed{},
  };
}

std::string Wire(const raft::Envelope& envelope) {
  pb::Envelope packed;
  EncodeEnvelope(envelope, &packed);
  return packed.SerializeAsString();
}

std::optional<raft::Envelope> FromWire(const std::string& bytes) {
  pb::Envelope packed;
  if (!packed.ParseFromString(bytes)) return std::nullopt;
  return DecodeEnvelope(packed);
}

}  // namespace

TEST_CASE("every message is equal after encoding and decoding") {
  for (const raft::Message& message : OneOfEach()) {
    raft::Envelope envelope{.from = 1, .to = ~uint64_t{0}, .term = 5, .message = message};
    INFO("alternative " << message.index());
    std::optional<raft::Envelope> back = FromWire(Wire(envelope));
    REQUIRE(back.has_value());
    CHECK(*back == envelope);
    CHECK(EnvelopeBytes(envelope) + 100 >= Wire(envelope).size());
  }
}

TEST_CASE("every flipped bit of an entry is detected") {
  raft::Envelope envelope{
      .from = 1,
      .to = 2,
      .term = 5,
      .message = raft::Append{.prev = {.index = 9, .term = 3},
                              .entries = {MakeEntry(10, 3, EntryKind::kCommand, "some data"),
                                          MakeEntry(11, 4, EntryKind::kCommand, "more")},
                              .commit = 7}};
  pb::Envelope packed;
  EncodeEnvelope(envelope, &packed);
  const std::string entries = packed.append().entries();
  for (size_t i = 0; i < entries.size() * 8; ++i) {
    std::string flipped = entries;
    flipped[i / 8] = static_cast<char>(flipped[i / 8] ^ (1 << (i % 8)));
    packed.mutable_append()->set_entries(flipped);
    CHECK(!DecodeEnvelope(packed).has_value());
  }
  // The checksum covers the index, which follows from where the entries attach.
  packed.mutable_append()->set_entries(entries);
  packed.mutable_append()->mutable_previous()->set_index(8);
  CHECK(!DecodeEnvelope(packed).has_value());
}

TEST_CASE("an entry count that does not match the bytes is refused without allocating") {
  pb::Envelope packed;
  packed.mutable_append()->set_entry_count(~uint32_t{0});
  CHECK(!DecodeEnvelope(packed).has_value());
  packed.mutable_append()->set_entry_count(0);
  packed.mutable_append()->set_entries("leftover");
  CHECK(!DecodeEnvelope(packed).has_value());
}

TEST_CASE("random bytes decode to a message or to nothing") {
  const uint64_t seed = test::Seed();
  INFO("KVD_SEED=" << seed);
  raft::SplitMix64 chance(seed);
  size_t decoded = 0;
  for (int round = 0; round < 2000; ++round) {
    for (const raft::Message& message : OneOfEach()) {
      std::string bytes = Wire(raft::Envelope{.from = 1, .to = 2, .term = 5, .message = message});
      uint64_t changes = 1 + chance.Below(4);
      for (uint64_t i = 0; i < changes && !bytes.empty(); ++i) {
        size_t at = chance.Below(bytes.size());
        uint64_t how = chance.Below(3);
        if (how == 0) bytes[at] = static_cast<char>(chance.Below(256));
        if (how == 1) bytes.erase(at, 1 + chance.Below(3));
        if (how == 2) bytes.insert(at, 1, static_cast<char>(chance.Below(256)));
      }
      if (std::optional<raft::Envelope> envelope = FromWire(bytes)) {
        ++decoded;
        CHECK(FromWire(Wire(*envelope)) == envelope);
      }
      (void)DecodeProposalResults(bytes);
      if (auto request = ParseMessage<pb::ChangeMembersRequest>(bytes))
        (void)DecodeChange(*request);
      if (auto answer = ParseMessage<pb::ChangeMembersResponse>(bytes)) (void)DecodeResult(*answer);
      (void)DecodeMemberRecord(bytes);
    }
  }
  CHECK(decoded > 0);
}

TEST_CASE("forwarded requests and their answers are equal after encoding and decoding") {
  const LocalIdentity sender{.cluster_id = 1, .member_id = 2};
  auto request = NewForward<pb::ChangeMembersRequest>(sender, /*to=*/3);
  const raft::MemberChange change{
      .targets = {{.id = 4, .role = raft::TargetRole::kLearner, .record = std::string("\0", 1)},
                  {.id = 5, .role = raft::TargetRole::kRemoved, .record = {}}},
      .from = raft::Members{.voters = {5, 6}},
      .guard = raft::MemberGuard::kAllActive};
  Encode(change, &request);
  const std::string bytes = request.SerializeAsString();
  const auto parsed =
      ParseForward<pb::ChangeMembersRequest>(bytes, {.cluster_id = 1, .member_id = 3});
  REQUIRE(parsed.has_value());
  const std::optional<raft::MemberChange> decoded = DecodeChange(*parsed);
  REQUIRE(decoded.has_value());
  CHECK(decoded->from == change.from);
  CHECK(decoded->guard == change.guard);
  REQUIRE(decoded->targets.size() == 2);
  CHECK(decoded->targets[0].id == 4);
  CHECK(decoded->targets[0].role == raft::TargetRole::kLearner);
  CHECK(decoded->targets[0].record == std::string("\0", 1));
  CHECK(decoded->targets[1].role == raft::TargetRole::kRemoved);
  CHECK(!decoded->targets[1].record.has_value());
  // An address may belong to another member or cluster by now.
  CHECK(!ParseForward<pb::ChangeMembersRequest>(bytes, {.cluster_id = 1, .member_id = 4}));
  CHECK(!ParseForward<pb::ChangeMembersRequest>(bytes, {.cluster_id = 2, .member_id = 3}));

  CHECK(DecodeTimeout(EncodeTimeout(absl::Milliseconds(1500))) == absl::Milliseconds(1500));
  CHECK(DecodeTimeout(EncodeTimeout(absl::InfiniteDuration())) == absl::Hours(24));
  CHECK(DecodeTimeout(EncodeTimeout(-absl::Seconds(1))) == absl::ZeroDuration());

  std::vector<ProposalResult> results(2);
  results[0].reply.status = absl::OutOfRangeError("why");
  results[0].reply.body = "b";
  results[0].position = {.index = 7, .term = 2};
  results[1].error = ReplicaError::kNotAccepted;
  auto answers = DecodeProposalResults(Encode(results));
  REQUIRE(answers.has_value());
  REQUIRE(answers->size() == 2);
  CHECK((*answers)[0].reply.status == results[0].reply.status);
  CHECK((*answers)[0].reply.body == "b");
  CHECK((*answers)[0].position == results[0].position);
  CHECK((*answers)[1].error == ReplicaError::kNotAccepted);

  MemberRecord record{.name = "n",
                      .peer_urls = {"http://a:1", "http://b:2"},
                      .client_urls = {"http://a:3"},
                      .node_uuid = "u"};
  CHECK(DecodeMemberRecord(Encode(record)) == record);
}

}  // namespace kv
