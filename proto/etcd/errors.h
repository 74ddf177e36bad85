// The etcd API errors that kvd returns or handles. Clients match on the exact message, so neither
// the codes nor the messages may change.
#pragma once

#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "proto/kvd/v1/kv.pb.h"

namespace kv::api {

struct EtcdError {
  absl::StatusCode code;
  std::string_view text;
  kvd::v1::ErrorDetails::Reason reason;
};

inline absl::Status ToStatus(EtcdError error) { return {error.code, std::string(error.text)}; }

struct Error {
  using Code = absl::StatusCode;
  using Details = kvd::v1::ErrorDetails;
  static constexpr EtcdError kEmptyKey{Code::kInvalidArgument, "etcdserver: key is not provided",
                                       Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kKeyNotFound{Code::kInvalidArgument, "etcdserver: key not found",
                                          Details::REASON_KEY_NOT_FOUND};
  static constexpr EtcdError kValueProvided{Code::kInvalidArgument, "etcdserver: value is provided",
                                            Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kLeaseProvided{Code::kInvalidArgument, "etcdserver: lease is provided",
                                            Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kTooManyOps{Code::kInvalidArgument,
                                         "etcdserver: too many operations in txn request",
                                         Details::REASON_TOO_MANY_OPERATIONS};
  static constexpr EtcdError kDuplicateKey{Code::kInvalidArgument,
                                           "etcdserver: duplicate key given in txn request",
                                           Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kInvalidClientApiVersion{Code::kInvalidArgument,
                                                      "etcdserver: invalid client api version",
                                                      Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kInvalidSortOption{
      Code::kInvalidArgument, "etcdserver: invalid sort option", Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kMemberBadUrls{Code::kInvalidArgument,
                                            "etcdserver: given member URLs are invalid",
                                            Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kRequestTooLarge{Code::kInvalidArgument,
                                              "etcdserver: request is too large",
                                              Details::REASON_REQUEST_TOO_LARGE};
  static constexpr EtcdError kUserEmpty{Code::kInvalidArgument, "etcdserver: user name is empty",
                                        Details::REASON_CREDENTIALS_MISSING};
  static constexpr EtcdError kRoleEmpty{Code::kInvalidArgument, "etcdserver: role name is empty",
                                        Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kAuthFailed{
      Code::kInvalidArgument, "etcdserver: authentication failed, invalid user ID or password",
      Details::REASON_CREDENTIALS_REJECTED};
  static constexpr EtcdError kNoPasswordUser{
      Code::kUnknown, "auth: authentication failed, password was given for no password user",
      Details::REASON_CREDENTIALS_REJECTED};
  static constexpr EtcdError kPermissionNotGiven{
      Code::kInvalidArgument, "etcdserver: permission not given", Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kInvalidAuthMgmt{Code::kInvalidArgument,
                                              "etcdserver: invalid auth management",
                                              Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kAuthOldRevision{Code::kInvalidArgument,
                                              "etcdserver: revision of auth store is old",
                                              Details::REASON_TOKEN_INVALID};
  static constexpr EtcdError kWrongDowngradeVersionFormat{
      Code::kInvalidArgument, "etcdserver: wrong downgrade target version format",
      Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kInvalidDowngradeTargetVersion{
      Code::kInvalidArgument, "etcdserver: invalid downgrade target version",
      Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kCompacted{Code::kOutOfRange,
                                        "etcdserver: mvcc: required revision has been compacted",
                                        Details::REASON_COMPACTED};
  static constexpr EtcdError kFutureRevision{
      Code::kOutOfRange, "etcdserver: mvcc: required revision is a future revision",
      Details::REASON_FUTURE_REVISION};
  static constexpr EtcdError kLeaseTtlTooLarge{Code::kOutOfRange, "etcdserver: too large lease TTL",
                                               Details::REASON_INVALID_REQUEST};
  static constexpr EtcdError kNoSpace{Code::kResourceExhausted,
                                      "etcdserver: mvcc: database space exceeded",
                                      Details::REASON_STORE_FULL};
  static constexpr EtcdError kTooManyRequests{
      Code::kResourceExhausted, "etcdserver: too many requests", Details::REASON_OVERLOADED};
  static constexpr EtcdError kLeaseNotFound{
      Code::kNotFound, "etcdserver: requested lease not found", Details::REASON_LEASE_NOT_FOUND};
  static constexpr EtcdError kMemberNotFound{Code::kNotFound, "etcdserver: member not found",
                                             Details::REASON_NOT_FOUND};
  static constexpr EtcdError kLeaseExists{Code::kFailedPrecondition,
                                          "etcdserver: lease already exists",
                                          Details::REASON_ALREADY_EXISTS};
  static constexpr EtcdError kPeerUrlExists{Code::kFailedPrecondition,
                                            "etcdserver: Peer URLs already exists",
                                            Details::REASON_ALREADY_EXISTS};
  static constexpr EtcdError kMemberNotEnoughStarted{
      Code::kFailedPrecondition,
      "etcdserver: re-configuration failed due to not enough started members",
      Details::REASON_WRONG_STATE};
  static constexpr EtcdError kMemberNotLearner{Code::kFailedPrecondition,
                                               "etcdserver: can only promote a learner member",
                                               Details::REASON_WRONG_STATE};
  static constexpr EtcdError kLearnerNotReady{
      Code::kFailedPrecondition,
      "etcdserver: can only promote a learner member which is in sync with leader",
      Details::REASON_WRONG_STATE};
  static constexpr EtcdError kTooManyLearners{Code::kFailedPrecondition,
                                              "etcdserver: too many learner members in cluster",
                                              Details::REASON_WRONG_STATE};
  static constexpr EtcdError kRootUserNotExist{Code::kFailedPrecondition,
                                               "etcdserver: root user does not exist",
                                               Details::REASON_WRONG_STATE};
  static constexpr EtcdError kRootRoleNotExist{Code::kFailedPrecondition,
                                               "etcdserver: root user does not have root role",
                                               Details::REASON_WRONG_STATE};
  static constexpr EtcdError kUserAlreadyExists{Code::kFailedPrecondition,
                                                "etcdserver: user name already exists",
                                                Details::REASON_ALREADY_EXISTS};
  static constexpr EtcdError kUserNotFound{
      Code::kFailedPrecondition, "etcdserver: user name not found", Details::REASON_NOT_FOUND};
  static constexpr EtcdError kRoleAlreadyExists{Code::kFailedPrecondition,
                                                "etcdserver: role name already exists",
                                                Details::REASON_ALREADY_EXISTS};
  static constexpr EtcdError kRoleNotFound{
      Code::kFailedPrecondition, "etcdserver: role name not found", Details::REASON_NOT_FOUND};
  static constexpr EtcdError kRoleNotGranted{Code::kFailedPrecondition,
                                             "etcdserver: role is not granted to the user",
                                             Details::REASON_WRONG_STATE};
  static constexpr EtcdError kPermissionNotGranted{
      Code::kFailedPrecondition, "etcdserver: permission is not granted to the role",
      Details::REASON_WRONG_STATE};
  static constexpr EtcdError kAuthNotEnabled{Code::kFailedPrecondition,
                                             "etcdserver: authentication is not enabled",
                                             Details::REASON_AUTH_NOT_ENABLED};
  static constexpr EtcdError kNotLeader{Code::kFailedPrecondition, "etcdserver: not leader",
                                        Details::REASON_NOT_LEADER};
  static constexpr EtcdError kNotSupportedForLearner{Code::kFailedPrecondition,
                                                     "etcdserver: rpc not supported for learner",
                                                     Details::REASON_LEARNER};
  static constexpr EtcdError kBadLeaderTransferee{
      Code::kFailedPrecondition, "etcdserver: bad leader transferee", Details::REASON_WRONG_STATE};
  static constexpr EtcdError kDowngradeInProcess{
      Code::kFailedPrecondition, "etcdserver: cluster has a downgrade job in progress",
      Details::REASON_WRONG_STATE};
  static constexpr EtcdError kNoLeader{Code::kUnavailable, "etcdserver: no leader",
                                       Details::REASON_NO_LEADER};
  static constexpr EtcdError kLeaderChanged{Code::kUnavailable, "etcdserver: leader changed",
                                            Details::REASON_LEADER_CHANGED};
  static constexpr EtcdError kStopped{Code::kUnavailable, "etcdserver: server stopped",
                                      Details::REASON_STOPPING};
  static constexpr EtcdError kTimeout{Code::kUnavailable, "etcdserver: request timed out",
                                      Details::REASON_TIMED_OUT};
  static constexpr EtcdError kUnhealthy{Code::kUnavailable, "etcdserver: unhealthy cluster",
                                        Details::REASON_WRONG_STATE};
  static constexpr EtcdError kCorrupt{Code::kDataLoss, "etcdserver: corrupt cluster",
                                      Details::REASON_CLUSTER_CORRUPT};
  static constexpr EtcdError kPermissionDenied{
      Code::kPermissionDenied, "etcdserver: permission denied", Details::REASON_PERMISSION_DENIED};
  static constexpr EtcdError kInvalidAuthToken{
      Code::kUnauthenticated, "etcdserver: invalid auth token", Details::REASON_TOKEN_INVALID};
  // etcd does not have this error. kvctl 0.4.0 retries on its exact text.
  static constexpr EtcdError kCorruptMember{
      Code::kUnavailable,
      "the data of this member is damaged, and the request had no effect; use another member, and "
      "see \"kvctl status\"",
      Details::REASON_MEMBER_CORRUPT};

  static constexpr const EtcdError* kAll[] = {&kEmptyKey,
                                              &kKeyNotFound,
                                              &kValueProvided,
                                              &kLeaseProvided,
                                              &kTooManyOps,
                                              &kDuplicateKey,
                                              &kInvalidClientApiVersion,
                                              &kInvalidSortOption,
                                              &kMemberBadUrls,
                                              &kRequestTooLarge,
                                              &kUserEmpty,
                                              &kRoleEmpty,
                                              &kAuthFailed,
                                              &kNoPasswordUser,
                                              &kPermissionNotGiven,
                                              &kInvalidAuthMgmt,
                                              &kAuthOldRevision,
                                              &kWrongDowngradeVersionFormat,
                                              &kInvalidDowngradeTargetVersion,
                                              &kCompacted,
                                              &kFutureRevision,
                                              &kLeaseTtlTooLarge,
                                              &kNoSpace,
                                              &kTooManyRequests,
                                              &kLeaseNotFound,
                                              &kMemberNotFound,
                                              &kLeaseExists,
                                              &kPeerUrlExists,
                                              &kMemberNotEnoughStarted,
                                              &kMemberNotLearner,
                                              &kLearnerNotReady,
                                              &kTooManyLearners,
                                              &kRootUserNotExist,
                                              &kRootRoleNotExist,
                                              &kUserAlreadyExists,
                                              &kUserNotFound,
                                              &kRoleAlreadyExists,
                                              &kRoleNotFound,
                                              &kRoleNotGranted,
                                              &kPermissionNotGranted,
                                              &kAuthNotEnabled,
                                              &kNotLeader,
                                              &kNotSupportedForLearner,
                                              &kBadLeaderTransferee,
                                              &kDowngradeInProcess,
                                              &kNoLeader,
                                              &kLeaderChanged,
                                              &kStopped,
                                              &kTimeout,
                                              &kUnhealthy,
                                              &kCorrupt,
                                              &kPermissionDenied,
                                              &kInvalidAuthToken,
                                              &kCorruptMember};
};

// Returns the error with exactly this text, or null.
inline const EtcdError* FindEtcdError(std::string_view text) {
  for (const EtcdError* error : Error::kAll) {
    if (error->text == text) return error;
  }
  return nullptr;
}

}  // namespace kv::api
