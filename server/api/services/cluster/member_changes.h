// Validates and plans membership changes, following etcd's rules and error messages.
//
// The functions are pure. A plan is rejected if the membership no longer equals MemberChange::from,
// so two concurrent requests cannot both pass a check that allows only one. A member that was added
// as a voter counts as a voter in every check, although it is a Raft learner until it catches up.
#pragma once

#include <cstddef>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "server/raft/members.h"
#include "server/replica/forward.h"

namespace kv::api {

// A member as clients see it. A member that was added as a voter is never reported as a learner.
struct ApiMember {
  MemberId id = 0;
  bool learner = false;
  MemberRecord record{};
  // A member publishes its name when it first starts.
  bool started() const { return !record.name.empty(); }
};
// Returns the members, sorted by their first peer URL, as in etcd.
std::vector<ApiMember> ApiMembers(const raft::Members& members);

struct NewMember {
  MemberId id = 0;
  std::vector<std::string> peer_urls{};
  bool learner = false;
};
absl::StatusOr<raft::MemberChange> PlanAdd(const raft::Members& members, const NewMember& added,
                                           size_t learners_max);
absl::StatusOr<raft::MemberChange> PlanRemove(const raft::Members& members, MemberId id);
absl::StatusOr<raft::MemberChange> PlanUpdate(const raft::Members& members, MemberId id,
                                              std::vector<std::string> peer_urls);
absl::StatusOr<raft::MemberChange> PlanPromote(const raft::Members& members, MemberId id);

// Trims and sorts the URLs. Fails with etcd's error unless each is http(s)://host:port.
absl::StatusOr<std::vector<std::string>> CheckPeerUrls(std::vector<std::string> urls);

}  // namespace kv::api
