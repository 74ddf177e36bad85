"""Decides what a failed attempt means: whether it may have taken effect, whether to retry, and what to report."""

from typing import Self, cast

import grpc
from grpc import StatusCode

from kvd import _errors as errors
from kvd.v1.kv_pb2 import ErrorDetails

# Another member may not have these problems. Without details, they also leave a write in doubt.
_MEMBER_PROBLEMS = {
    StatusCode.UNAVAILABLE,
    StatusCode.DEADLINE_EXCEEDED,
    StatusCode.CANCELLED,
    StatusCode.DATA_LOSS,
    StatusCode.INTERNAL,
    StatusCode.UNKNOWN,
    StatusCode.ABORTED,
}
_BY_REASON: dict[int, type[errors.Error]] = {
    ErrorDetails.REASON_LEASE_NOT_FOUND: errors.LeaseLost,
    ErrorDetails.REASON_LOCK_LOST: errors.LockLost,
    ErrorDetails.REASON_LOCK_HELD: errors.LockHeld,
    ErrorDetails.REASON_NOT_A_NUMBER: errors.InvalidRequest,
    ErrorDetails.REASON_OVERFLOW: errors.InvalidRequest,
    ErrorDetails.REASON_CONDITION_FAILED: errors.ConditionFailed,
    ErrorDetails.REASON_CLUSTER_VERSION_TOO_LOW: errors.Unsupported,
}
_BY_CODE: dict[StatusCode, type[errors.Error]] = {
    StatusCode.INVALID_ARGUMENT: errors.InvalidRequest,
    StatusCode.NOT_FOUND: errors.NotFound,
    StatusCode.OUT_OF_RANGE: errors.Compacted,
    StatusCode.UNAUTHENTICATED: errors.Unauthenticated,
    StatusCode.PERMISSION_DENIED: errors.PermissionDenied,
    StatusCode.RESOURCE_EXHAUSTED: errors.LimitExceeded,
    StatusCode.UNIMPLEMENTED: errors.Unsupported,
}
_REASON_NAMES = {number: name for name, number in ErrorDetails.Reason.items()}


class Failure(Exception):
    """One failed attempt. Programs never see it."""

    def __init__(self, code: StatusCode, text: str, details: ErrorDetails | None = None) -> None:
        self.code, self.text = code, text
        self.details = ErrorDetails() if details is None else details

    @classmethod
    def of(cls, error: grpc.RpcError) -> Self:
        trailers = dict(cast(tuple[tuple[str, bytes], ...], error.trailing_metadata() or ()))
        details = ErrorDetails.FromString(trailers.get("kvd-error-bin", b""))
        return cls(error.code(), error.details() or error.code().name, details)

    @property
    def blames_member(self) -> bool:
        return self.code in _MEMBER_PROBLEMS

    @property
    def is_temporary(self) -> bool:
        reasons = ErrorDetails.REASON_UNSPECIFIED, ErrorDetails.REASON_RATE_LIMITED, ErrorDetails.REASON_OVERLOADED
        return self.blames_member or (self.code is StatusCode.RESOURCE_EXHAUSTED and self.details.reason in reasons)

    @property
    def may_have_applied(self) -> bool:
        if self.details.reason:
            return self.details.outcome != ErrorDetails.OUTCOME_NOT_APPLIED
        # gRPC has only this text to say that it never sent the request.
        return self.blames_member and not self.text.startswith("failed to connect to all addresses")

    @property
    def ends_session(self) -> bool:
        return self.details.reason in (ErrorDetails.REASON_SESSION_EXPIRED, ErrorDetails.REASON_SEQUENCE_TOO_OLD)

    def to_error(self, kind: type[errors.Error] | None = None, text: str = "") -> errors.Error:
        reason = self.details.reason
        if self.code is StatusCode.UNIMPLEMENTED and not text:
            text = (
                "the server doesn't have this method; connect to the client port of kvd, and for writes, "
                f"leases and locks, upgrade all members to kvd 0.5 or later ({self.text})"
            )
        if reason == ErrorDetails.REASON_OTHER_CLUSTER and self.code is StatusCode.FAILED_PRECONDITION:
            kind = kind or errors.ConditionFailed
        error = (kind or _BY_REASON.get(reason) or _BY_CODE.get(self.code, errors.Error))(text or self.text)
        error.reason = _REASON_NAMES.get(reason, "") if reason else ""
        return error
