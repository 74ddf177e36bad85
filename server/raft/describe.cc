#include "server/raft/describe.h"

namespace kv::raft {

std::string_view Describe(ChangeRefusal refusal) {
  switch (refusal) {
    case ChangeRefusal::kNone:
      return "taken";
    case ChangeRefusal::kNotLeader:
      return "not the leader";
    case ChangeRefusal::kInProgress:
      return "an earlier change is under way";
    case ChangeRefusal::kNotEstablished:
      return "the leader has not committed an entry of its term yet";
    case ChangeRefusal::kTransferring:
      return "the leadership is being handed over";
    case ChangeRefusal::kNoVoter:
      return "no voter would be left";
    case ChangeRefusal::kUnknownMember:
      return "not a member";
    case ChangeRefusal::kWasRemoved:
      return "a removed member's id is never used again";
    case ChangeRefusal::kNothingChanges:
      return "nothing would change";
    case ChangeRefusal::kInvalid:
      return "the change contradicts itself or exceeds a limit";
    case ChangeRefusal::kTooMany:
      return "too many members";
    case ChangeRefusal::kConfigChanged:
      return "the members changed in the meantime";
    case ChangeRefusal::kInactive:
      return "too few members answer";
    case ChangeRefusal::kNotCaughtUp:
      return "the member's log is too far behind";
  }
  return "unknown refusal";
}

}  // namespace kv::raft
