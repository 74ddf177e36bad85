#include "server/raft/describe.h"

namespace kv::raft {

std::string_view Describe(ChangeRefusal refusal) {
  switch (refusal) {
    case ChangeRefusal::kNone:
      return "accepted";
    case ChangeRefusal::kNotLeader:
      return "not the leader";
    case ChangeRefusal::kInProgress:
      return "another membership change is in progress";
    case ChangeRefusal::kNotEstablished:
      return "the leader has not committed an entry in its term yet";
    case ChangeRefusal::kTransferring:
      return "a leadership transfer is in progress";
    case ChangeRefusal::kNoVoter:
      return "no voters would remain";
    case ChangeRefusal::kUnknownMember:
      return "not a member";
    case ChangeRefusal::kWasRemoved:
      return "a removed member's ID cannot be reused";
    case ChangeRefusal::kNothingChanges:
      return "nothing would change";
    case ChangeRefusal::kInvalid:
      return "the change is invalid or exceeds a limit";
    case ChangeRefusal::kTooMany:
      return "too many members";
    case ChangeRefusal::kConfigChanged:
      return "the membership was changed concurrently";
    case ChangeRefusal::kInactive:
      return "too few members are reachable";
    case ChangeRefusal::kNotCaughtUp:
      return "the member's log is too far behind";
  }
  return "unknown reason";
}

}  // namespace kv::raft
