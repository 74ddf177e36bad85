// When the only voter of a cluster may lead after a restart, one case each: the processes that it
// asks, and its conclusion from their answers.
#include "server/member/cluster/lone_voter.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <catch2/catch_test_macros.hpp>

#include "base/status.h"
#include "server/replica/forward.h"

namespace kv::cluster {
namespace {

using LoneKind = LoneDecision::Kind;
using Names = absl::StatusOr<std::vector<std::string>>;

const Names kNobodySays = MakeStatus(absl::StatusCode::kUnavailable, "no answer in time");

Discovery Counted() {
  Discovery discovery;
  discovery.pod_prefix = "kvd";
  discovery.pod_urls = [](const std::string& name) {
    return std::vector{fmt::format("http://{}:2380", name)};
  };
  return discovery;
}

DesiredCount Count(uint64_t count) {
  return {.kind = DesiredCount::Kind::kCount, .count = count, .reason = {}};
}

// Lists the names, with a question mark after each doubtful one.
std::string Text(const Others& others) {
  std::string text = others.unknown.empty() ? "" : "unknown";
  if (!others.uncounted.empty()) text += "uncounted";
  for (const ListedMember& listed : others.listed) {
    if (!text.empty()) text += " ";
    text += listed.name + (others.doubtful.contains(listed.name) ? "?" : "");
  }
  return text;
}

TEST_CASE("whoever may be there is asked") {
  const Discovery slots = Counted();
  const auto find = [&slots](const std::optional<DesiredCount>& desired, const Names& names) {
    return Text(FindOthers(slots, "kvd-0", desired, names));
  };
  // Either source is enough to show that the voter is alone.
  CHECK(find(Count(1), Names({"kvd-0"})) == "");
  CHECK(find(Count(1), Names(std::vector<std::string>())) == "");
  CHECK(find(Count(1), kNobodySays) == "");
  CHECK(find({}, Names({"kvd-0"})) == "");
  CHECK(find({}, kNobodySays) == "unknown");
  // The count is unknown, and a process that restarts has no name for a while.
  CHECK(find(DesiredCount(), Names({"kvd-0"})) == "uncounted");
  CHECK(find(DesiredCount(), Names({"kvd-0", "kvd-1"})) == "uncounted kvd-1");
  CHECK(find(DesiredCount(), kNobodySays) == "unknown");
  // A list without this process is outdated, so it may lack other processes too.
  CHECK(find({}, Names({"kvd-2"})) == "unknown kvd-2");
  CHECK(find(Count(2), Names({"kvd-2"})) == "kvd-2 kvd-1");
  // A wanted process may be about to start, and an unwanted one may still run.
  CHECK(find(Count(3), Names({"kvd-0", "kvd-1"})) == "kvd-1 kvd-2?");
  CHECK(find(Count(1), Names({"kvd-0", "kvd-1"})) == "kvd-1");
  CHECK(find(Count(2), kNobodySays) == "kvd-1");
  // A count of 0 does not show that no other process runs.
  CHECK(find(Count(0), kNobodySays) == "unknown");

  Discovery join;
  join.join_list = {{.name = "a", .peer_urls = {"http://a:1"}}, {.name = "b", .peer_urls = {}}};
  CHECK(Text(FindOthers(join, "a", {}, kNobodySays)) == "b?");
  CHECK(Text(FindOthers(join, "c", {}, kNobodySays)) == "a? b?");
}

class Asked {
 public:
  Asked() {
    self_.cluster_id = 7;
    self_.members.voters = {1};
    self_.members.learners = {2};
    self_.members.removed = {3};
    self_.last_index = 10;
  }
  Asked& Hears(State state, uint64_t cluster_id, MemberId id, std::optional<Index> commit = {}) {
    NodeStatus node_status;
    node_status.set_name("kvd-1");
    node_status.set_state(ToWire(state));
    node_status.set_cluster_id(cluster_id);
    node_status.set_member_id(id);
    if (commit) node_status.mutable_holds()->set_commit(*commit);
    seen_.push_back({.who = other_, .node_status = std::move(node_status)});
    return *this;
  }
  Asked& HearsNothing() {
    seen_.push_back(
        {.who = other_,
         .node_status = MakeStatus(absl::StatusCode::kUnavailable, "connection refused")});
    return *this;
  }
  Asked& Has(MemberId id, const MemberRecord& record) {
    self_.members.records[id] = Encode(record);
    return *this;
  }
  const std::vector<PeerStatus>& seen() const { return seen_; }
  LoneDecision Decides(const Others& others = {}, absl::Duration waited = absl::ZeroDuration()) {
    return DecideMayLeadAlone(self_, others, seen_, waited);
  }

 private:
  const ListedMember other_{.name = "kvd-1", .peer_urls = {"http://kvd-1:2380"}};
  LoneVoter self_;
  std::vector<PeerStatus> seen_;
};

TEST_CASE("a member that votes alone leads once nobody says otherwise") {
  CHECK(Asked().Decides().kind == LoneKind::kLeads);
  CHECK(Asked().Hears(State::kBlank, 0, 0).Decides().kind == LoneKind::kLeads);
  CHECK(Asked().Hears(State::kPromised, 0, 0).Decides().kind == LoneKind::kLeads);
  // Members of another cluster and removed members do not count.
  CHECK(Asked().Hears(State::kMember, 8, 9).Decides().kind == LoneKind::kLeads);
  CHECK(Asked().Hears(State::kMember, 7, 3).Decides().kind == LoneKind::kLeads);
  CHECK(Asked().Hears(State::kRemoved, 7, 9).Decides().kind == LoneKind::kLeads);
  // Neither does a learner without a later commit, or a member that waits for this one.
  CHECK(Asked().Hears(State::kMember, 7, 2, Index{10}).Decides().kind == LoneKind::kLeads);
  CHECK(Asked().Hears(State::kHalted, 7, 2).Decides().kind == LoneKind::kLeads);
}

TEST_CASE("an old disk of a member that voted alone is told by whoever came since") {
  const LoneDecision stranger = Asked().HearsNothing().Hears(State::kMember, 7, 9).Decides();
  CHECK(stranger.kind == LoneKind::kStale);
  CHECK(stranger.reason == "its member list lacks member 9 (\"kvd-1\") of the same cluster");
  const LoneDecision voter = Asked().Hears(State::kMember, 7, 2, Index{11}).Decides();
  CHECK(voter.kind == LoneKind::kStale);
  for (const char* fact : {"entry 10", "kvd-1", "entry 11"})
    CHECK(voter.reason.find(fact) != std::string::npos);
}

TEST_CASE("who does not answer is waited for, and named") {
  const Others exists;
  Others doubtful;
  doubtful.doubtful = {"kvd-1"};
  const LoneDecision silent = Asked().HearsNothing().Decides(doubtful);
  CHECK(silent.kind == LoneKind::kWaits);
  CHECK(
      silent.reason.ends_with("; no response yet: kvd-1 (http://kvd-1:2380): connection refused"));
  CHECK(Asked().HearsNothing().Decides(exists).reason.ends_with("delete its pod"));
  CHECK(Asked().Hears(State::kMember, 7, 2).Decides().kind == LoneKind::kWaits);
  CHECK(Asked().Hears(State::kHalted, 7, 9).Decides().kind == LoneKind::kWaits);
  Others unknown;
  unknown.unknown = "nobody says";
  CHECK(Asked().Decides(unknown, absl::Hours(1)).kind == LoneKind::kWaits);
  Others uncounted;
  uncounted.uncounted = "no answer in time";
  CHECK(Asked().Decides(uncounted, absl::Seconds(119)).kind == LoneKind::kWaits);
  CHECK(Asked().Decides(uncounted, absl::Minutes(2)).kind == LoneKind::kLeads);
  // A process that exists is awaited without limit, and a doubtful one only for a while.
  CHECK(Asked().HearsNothing().Decides(exists, absl::Hours(1)).kind == LoneKind::kWaits);
  CHECK(Asked().HearsNothing().Decides(doubtful, absl::Seconds(119)).kind == LoneKind::kWaits);
  CHECK(Asked().HearsNothing().Decides(doubtful, absl::Minutes(2)).kind == LoneKind::kLeads);
}

TEST_CASE("a single voter with standbys waits for at most two minutes") {
  MemberRecord standby;
  standby.standby = true;
  MemberRecord limited;
  limited.limit = {.max_voters = 1, .standbys = true};
  for (const Asked& disk : {Asked().Has(2, standby), Asked().Has(1, limited)}) {
    // The other pod is dead, or it runs but can't open its log.
    for (Asked asked : {Asked(disk).HearsNothing(), Asked(disk).Hears(State::kMember, 7, 2)}) {
      CHECK(asked.Decides({}, absl::Seconds(119)).kind == LoneKind::kWaits);
      const LoneDecision late = asked.Decides({}, absl::Minutes(2));
      CHECK(late.kind == LoneKind::kLeads);
      CHECK(late.unconfirmed.members == std::set<MemberId>{2});
    }
    CHECK(Asked(disk).Hears(State::kMember, 7, 2, Index{10}).Decides().unconfirmed.members.empty());
    // The timeout never overrides evidence.
    CHECK(Asked(disk).Hears(State::kMember, 7, 2, Index{11}).Decides({}, absl::Hours(1)).kind ==
          LoneKind::kStale);
    CHECK(Asked(disk).Hears(State::kHalted, 7, 9).Decides({}, absl::Hours(1)).kind ==
          LoneKind::kWaits);
  }
}

TEST_CASE("a member that answers late is compared with the log that the voter started with") {
  Unconfirmed unconfirmed{.members = {2}, .last_index = 10};
  CHECK(unconfirmed.Check(Asked().HearsNothing().seen()).empty());
  CHECK(unconfirmed.Check(Asked().Hears(State::kMember, 7, 2).seen()).empty());
  // Member 4 has joined since, and got its entries from this voter.
  CHECK(unconfirmed.Check(Asked().Hears(State::kMember, 7, 4, Index{50}).seen()).empty());
  CHECK_FALSE(unconfirmed.Check(Asked().Hears(State::kMember, 7, 2, Index{11}).seen()).empty());
  CHECK(unconfirmed.members.contains(2));
  CHECK(unconfirmed.Check(Asked().Hears(State::kMember, 7, 2, Index{10}).seen()).empty());
  CHECK(unconfirmed.members.empty());
}

}  // namespace
}  // namespace kv::cluster
