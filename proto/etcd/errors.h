// The etcd API errors that kvd returns or handles. Clients match on the exact message, so neither
// the codes nor the messages may change.
#pragma once

#include <string>
#include <string_view>

#include "absl/status/status.h"

namespace kv::api {

struct EtcdError {
  absl::StatusCode code;
  std::string_view text;
};

inline absl::Status ToStatus(EtcdError error) { return {error.code, std::string(error.text)}; }

struct Error {
  using Code = absl::StatusCode;
  static constexpr EtcdError kEmptyKey{Code::kInvalidArgument, "etcdserver: key is not provided"};
  static constexpr EtcdError kKeyNotFound{Code::kInvalidArgument, "etcdserver: key not found"};
  static constexpr EtcdError kValueProvided{Code::kInvalidArgument,
                                            "etcdserver: value is provided"};
  static constexpr EtcdError kLeaseProvided{Code::kInvalidArgument,
                                            "etcdserver: lease is provided"};
  static constexpr EtcdError kTooManyOps{Code::kInvalidArgument,
                                         "etcdserver: too many operations in txn request"};
  static constexpr EtcdError kDuplicateKey{Code::kInvalidArgument,
                                           "etcdserver: duplicate key given in txn request"};
  static constexpr EtcdError kInvalidClientApiVersion{Code::kInvalidArgument,
                                                      "etcdserver: invalid client api version"};
  static constexpr EtcdError kInvalidSortOption{Code::kInvalidArgument,
                                                "etcdserver: invalid sort option"};
  static constexpr EtcdError kMemberBadUrls{Code::kInvalidArgument,
                                            "etcdserver: given member URLs are invalid"};
  static constexpr EtcdError kRequestTooLarge{Code::kInvalidArgument,
                                              "etcdserver: request is too large"};
  static constexpr EtcdError kUserEmpty{Code::kInvalidArgument, "etcdserver: user name is empty"};
  static constexpr EtcdError kRoleEmpty{Code::kInvalidArgument, "etcdserver: role name is empty"};
  static constexpr EtcdError kAuthFailed{
      Code::kInvalidArgument, "etcdserver: authentication failed, invalid user ID or password"};
  static constexpr EtcdError kPermissionNotGiven{Code::kInvalidArgument,
                                                 "etcdserver: permission not given"};
  static constexpr EtcdError kInvalidAuthMgmt{Code::kInvalidArgument,
                                              "etcdserver: invalid auth management"};
  static constexpr EtcdError kAuthOldRevision{Code::kInvalidArgument,
                                              "etcdserver: revision of auth store is old"};
  static constexpr EtcdError kWrongDowngradeVersionFormat{
      Code::kInvalidArgument, "etcdserver: wrong downgrade target version format"};
  static constexpr EtcdError kInvalidDowngradeTargetVersion{
      Code::kInvalidArgument, "etcdserver: invalid downgrade target version"};
  static constexpr EtcdError kCompacted{Code::kOutOfRange,
                                        "etcdserver: mvcc: required revision has been compacted"};
  static constexpr EtcdError kFutureRevision{
      Code::kOutOfRange, "etcdserver: mvcc: required revision is a future revision"};
  static constexpr EtcdError kLeaseTtlTooLarge{Code::kOutOfRange,
                                               "etcdserver: too large lease TTL"};
  static constexpr EtcdError kNoSpace{Code::kResourceExhausted,
                                      "etcdserver: mvcc: database space exceeded"};
  static constexpr EtcdError kTooManyRequests{Code::kResourceExhausted,
                                              "etcdserver: too many requests"};
  static constexpr EtcdError kLeaseNotFound{Code::kNotFound,
                                            "etcdserver: requested lease not found"};
  static constexpr EtcdError kMemberNotFound{Code::kNotFound, "etcdserver: member not found"};
  static constexpr EtcdError kLeaseExists{Code::kFailedPrecondition,
                                          "etcdserver: lease already exists"};
  static constexpr EtcdError kPeerUrlExists{Code::kFailedPrecondition,
                                            "etcdserver: Peer URLs already exists"};
  static constexpr EtcdError kMemberNotEnoughStarted{
      Code::kFailedPrecondition,
      "etcdserver: re-configuration failed due to not enough started members"};
  static constexpr EtcdError kMemberNotLearner{Code::kFailedPrecondition,
                                               "etcdserver: can only promote a learner member"};
  static constexpr EtcdError kLearnerNotReady{
      Code::kFailedPrecondition,
      "etcdserver: can only promote a learner member which is in sync with leader"};
  static constexpr EtcdError kTooManyLearners{Code::kFailedPrecondition,
                                              "etcdserver: too many learner members in cluster"};
  static constexpr EtcdError kRootUserNotExist{Code::kFailedPrecondition,
                                               "etcdserver: root user does not exist"};
  static constexpr EtcdError kRootRoleNotExist{Code::kFailedPrecondition,
                                               "etcdserver: root user does not have root role"};
  static constexpr EtcdError kUserAlreadyExists{Code::kFailedPrecondition,
                                                "etcdserver: user name already exists"};
  static constexpr EtcdError kUserNotFound{Code::kFailedPrecondition,
                                           "etcdserver: user name not found"};
  static constexpr EtcdError kRoleAlreadyExists{Code::kFailedPrecondition,
                                                "etcdserver: role name already exists"};
  static constexpr EtcdError kRoleNotFound{Code::kFailedPrecondition,
                                           "etcdserver: role name not found"};
  static constexpr EtcdError kRoleNotGranted{Code::kFailedPrecondition,
                                             "etcdserver: role is not granted to the user"};
  static constexpr EtcdError kPermissionNotGranted{
      Code::kFailedPrecondition, "etcdserver: permission is not granted to the role"};
  static constexpr EtcdError kAuthNotEnabled{Code::kFailedPrecondition,
                                             "etcdserver: authentication is not enabled"};
  static constexpr EtcdError kNotLeader{Code::kFailedPrecondition, "etcdserver: not leader"};
  static constexpr EtcdError kNotSupportedForLearner{Code::kFailedPrecondition,
                                                     "etcdserver: rpc not supported for learner"};
  static constexpr EtcdError kBadLeaderTransferee{Code::kFailedPrecondition,
                                                  "etcdserver: bad leader transferee"};
  static constexpr EtcdError kDowngradeInProcess{
      Code::kFailedPrecondition, "etcdserver: cluster has a downgrade job in progress"};
  static constexpr EtcdError kNoLeader{Code::kUnavailable, "etcdserver: no leader"};
  static constexpr EtcdError kLeaderChanged{Code::kUnavailable, "etcdserver: leader changed"};
  static constexpr EtcdError kStopped{Code::kUnavailable, "etcdserver: server stopped"};
  static constexpr EtcdError kTimeout{Code::kUnavailable, "etcdserver: request timed out"};
  static constexpr EtcdError kUnhealthy{Code::kUnavailable, "etcdserver: unhealthy cluster"};
  static constexpr EtcdError kCorrupt{Code::kDataLoss, "etcdserver: corrupt cluster"};
  static constexpr EtcdError kPermissionDenied{Code::kPermissionDenied,
                                               "etcdserver: permission denied"};
  static constexpr EtcdError kInvalidAuthToken{Code::kUnauthenticated,
                                               "etcdserver: invalid auth token"};
  // etcd does not have this error. Clients retry on its exact text, so it cannot be reworded.
  static constexpr EtcdError kCorruptMember{
      Code::kUnavailable,
      "the data of this member is damaged, and the request had no effect; use another member, and "
      "see \"kvctl status\""};
};

}  // namespace kv::api
