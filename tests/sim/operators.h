// Operators who change the members of a simulated cluster through the Cluster service, and the
// check of the responses that they got. They also start the processes of members that they added.
//
// Each response is compared with the committed configurations that were in force between request
// and response. A success must show in one of them. A refusal must be justified by one of them. And
// no configuration may change in a way that nobody asked for.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/time/time.h"
#include "server/raft/members.h"
#include "tests/sim/cluster.h"

namespace kv::sim {

struct MemberRequest {
  enum class Kind : uint8_t { kAddLearner, kAddVoter, kPromote, kRemove, kUpdate };
  Kind kind = Kind::kAddLearner;
  MemberId member = 0;              // kPromote, kRemove, kUpdate.
  std::vector<std::string> urls{};  // Peer URLs, for kAddLearner, kAddVoter, kUpdate.
};
std::string Describe(const MemberRequest& request);

// A member as MemberList shows it.
struct ListedMember {
  MemberId id = 0;
  bool learner = false;
  bool started = false;
  std::vector<std::string> urls{};
  friend bool operator==(const ListedMember&, const ListedMember&) = default;
};

// A request with its response.
struct MemberOperation {
  MemberRequest request;
  Time invoked = 0;
  std::optional<Time> returned{};
  std::string refusal{};                // The error. Empty: it succeeded.
  MemberId added = 0;                   // The id of the new member.
  std::vector<ListedMember> members{};  // The members in the response, by id.

  bool done() const { return returned && refusal.empty(); }
  // Whether the change was certainly not made. After any other error the outcome is unknown.
  bool refused() const;
};

// Returns the first response or configuration that cannot be explained, or nothing. `all`: the
// members were changed by these operations only.
std::optional<std::string> CheckMemberOperations(const std::deque<MemberOperation>& operations,
                                                 const std::vector<Configuration>& configurations,
                                                 bool all);

// Sends membership requests and records them.
class Operators {
 public:
  explicit Operators(Cluster* cluster) : cluster_(cluster) {}

  // Sends a request to the member on `host`, which must be serving. `operations()` gets the result.
  const MemberOperation& Ask(Host& host, MemberRequest request, absl::Duration deadline);
  // Adds a new host and asks the member on `host` to add it to the cluster. Starts the new process
  // unless the request is refused.
  const MemberOperation& Add(Host& host, MemberRequest::Kind kind, absl::Duration deadline);
  // Sends a random request, which may make no sense.
  void AskAnything(Host& host, absl::Duration deadline);

  const std::deque<MemberOperation>& operations() const { return operations_; }

 private:
  using Done = std::function<void(const MemberOperation&)>;
  const MemberOperation& Ask(Host& host, MemberRequest request, absl::Duration deadline, Done done);

  Cluster* const cluster_;
  std::deque<MemberOperation> operations_;
};

}  // namespace kv::sim
