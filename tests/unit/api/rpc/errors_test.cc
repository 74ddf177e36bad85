// Compares the table of errors with the contract.
#include "server/api/rpc/errors.h"

#include <catch2/catch_test_macros.hpp>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "server/kv/errors.h"
#include "storage/mvcc/mvcc.h"

namespace kv::api {
namespace {

using Code = absl::StatusCode;

struct Row {
  EtcdError error;
  Code code;
  std::string_view text;
};

// The codes and texts of etcd's errors.
const std::vector<Row> kContract = {
    {Error::kEmptyKey, Code::kInvalidArgument, "etcdserver: key is not provided"},
    {Error::kKeyNotFound, Code::kInvalidArgument, "etcdserver: key not found"},
    {Error::kValueProvided, Code::kInvalidArgument, "etcdserver: value is provided"},
    {Error::kLeaseProvided, Code::kInvalidArgument, "etcdserver: lease is provided"},
    {Error::kTooManyOps, Code::kInvalidArgument, "etcdserver: too many operations in txn request"},
    {Error::kDuplicateKey, Code::kInvalidArgument,
     "etcdserver: duplicate key given in txn request"},
    {Error::kInvalidClientApiVersion, Code::kInvalidArgument,
     "etcdserver: invalid client api version"},
    {Error::kInvalidSortOption, Code::kInvalidArgument, "etcdserver: invalid sort option"},
    {Error::kMemberBadUrls, Code::kInvalidArgument, "etcdserver: given member URLs are invalid"},
    {Error::kRequestTooLarge, Code::kInvalidArgument, "etcdserver: request is too large"},
    {Error::kUserEmpty, Code::kInvalidArgument, "etcdserver: user name is empty"},
    {Error::kRoleEmpty, Code::kInvalidArgument, "etcdserver: role name is empty"},
    {Error::kAuthFailed, Code::kInvalidArgument,
     "etcdserver: authentication failed, invalid user ID or password"},
    {Error::kPermissionNotGiven, Code::kInvalidArgument, "etcdserver: permission not given"},
    {Error::kInvalidAuthMgmt, Code::kInvalidArgument, "etcdserver: invalid auth management"},
    {Error::kAuthOldRevision, Code::kInvalidArgument, "etcdserver: revision of auth store is old"},
    {Error::kWrongDowngradeVersionFormat, Code::kInvalidArgument,
     "etcdserver: wrong downgrade target version format"},
    {Error::kInvalidDowngradeTargetVersion, Code::kInvalidArgument,
     "etcdserver: invalid downgrade target version"},
    {Error::kCompacted, Code::kOutOfRange,
     "etcdserver: mvcc: required revision has been compacted"},
    {Error::kFutureRevision, Code::kOutOfRange,
     "etcdserver: mvcc: required revision is a future revision"},
    {Error::kLeaseTtlTooLarge, Code::kOutOfRange, "etcdserver: too large lease TTL"},
    {Error::kNoSpace, Code::kResourceExhausted, "etcdserver: mvcc: database space exceeded"},
    {Error::kTooManyRequests, Code::kResourceExhausted, "etcdserver: too many requests"},
    {Error::kLeaseNotFound, Code::kNotFound, "etcdserver: requested lease not found"},
    {Error::kMemberNotFound, Code::kNotFound, "etcdserver: member not found"},
    {Error::kLeaseExists, Code::kFailedPrecondition, "etcdserver: lease already exists"},
    {Error::kPeerUrlExists, Code::kFailedPrecondition, "etcdserver: Peer URLs already exists"},
    {Error::kMemberNotEnoughStarted, Code::kFailedPrecondition,
     "etcdserver: re-configuration failed due to not enough started members"},
    {Error::kMemberNotLearner, Code::kFailedPrecondition,
     "etcdserver: can only promote a learner member"},
    {Error::kLearnerNotReady, Code::kFailedPrecondition,
     "etcdserver: can only promote a learner member which is in sync with leader"},
    {Error::kTooManyLearners, Code::kFailedPrecondition,
     "etcdserver: too many learner members in cluster"},
    {Error::kRootUserNotExist, Code::kFailedPrecondition, "etcdserver: root user does not exist"},
    {Error::kRootRoleNotExist, Code::kFailedPrecondition,
     "etcdserver: root user does not have root role"},
    {Error::kUserAlreadyExists, Code::kFailedPrecondition, "etcdserver: user name already exists"},
    {Error::kUserNotFound, Code::kFailedPrecondition, "etcdserver: user name not found"},
    {Error::kRoleAlreadyExists, Code::kFailedPrecondition, "etcdserver: role name already exists"},
    {Error::kRoleNotFound, Code::kFailedPrecondition, "etcdserver: role name not found"},
    {Error::kRoleNotGranted, Code::kFailedPrecondition,
     "etcdserver: role is not granted to the user"},
    {Error::kPermissionNotGranted, Code::kFailedPrecondition,
     "etcdserver: permission is not granted to the role"},
    {Error::kAuthNotEnabled, Code::kFailedPrecondition,
     "etcdserver: authentication is not enabled"},
    {Error::kNotLeader, Code::kFailedPrecondition, "etcdserver: not leader"},
    {Error::kNotSupportedForLearner, Code::kFailedPrecondition,
     "etcdserver: rpc not supported for learner"},
    {Error::kBadLeaderTransferee, Code::kFailedPrecondition, "etcdserver: bad leader transferee"},
    {Error::kDowngradeInProcess, Code::kFailedPrecondition,
     "etcdserver: cluster has a downgrade job in progress"},
    {Error::kNoLeader, Code::kUnavailable, "etcdserver: no leader"},
    {Error::kLeaderChanged, Code::kUnavailable, "etcdserver: leader changed"},
    {Error::kStopped, Code::kUnavailable, "etcdserver: server stopped"},
    {Error::kTimeout, Code::kUnavailable, "etcdserver: request timed out"},
    {Error::kUnhealthy, Code::kUnavailable, "etcdserver: unhealthy cluster"},
    {Error::kCorrupt, Code::kDataLoss, "etcdserver: corrupt cluster"},
    {Error::kPermissionDenied, Code::kPermissionDenied, "etcdserver: permission denied"},
    {Error::kInvalidAuthToken, Code::kUnauthenticated, "etcdserver: invalid auth token"},
};

}  // namespace

TEST_CASE("each error has the code and text of the contract") {
  for (const Row& row : kContract) {
    CAPTURE(row.text);
    CHECK(ToStatus(row.error).code() == row.code);
    CHECK(Message(ToStatus(row.error)) == row.text);
  }
}

TEST_CASE("error texts are unique") {
  std::set<std::string_view> texts;
  for (const Row& row : kContract) CHECK(texts.insert(row.error.text).second);
}

TEST_CASE("errors of the machine are errors of the contract") {
  CHECK(PermissionDeniedError() == ToStatus(Error::kPermissionDenied));
  CHECK(CompactedError() == ToStatus(Error::kCompacted));
  CHECK(FutureRevisionError() == ToStatus(Error::kFutureRevision));
}

TEST_CASE("only an unknown outcome is reported as unknown") {
  CHECK(ToStatus(ReplicaError::kNone).ok());
  CHECK(ToStatus(ReplicaError::kUnknown) == ToStatus(Error::kTimeout));
  CHECK(ToStatus(ReplicaError::kNoLeader) == ToStatus(Error::kNoLeader));
  CHECK(ToStatus(ReplicaError::kOverloaded) == ToStatus(Error::kTooManyRequests));
  CHECK(ToStatus(ReplicaError::kNotAccepted) == ToStatus(Error::kLeaderChanged));
  CHECK(ToStatus(ReplicaError::kStopped) == ToStatus(Error::kStopped));
}

}  // namespace kv::api
