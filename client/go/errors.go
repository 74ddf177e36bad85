package kvd

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"

	pb "kvd/v1"
)

var (
	// ErrOutcomeUnknown means that a write may have been applied, or may be applied later. Read the key to find out.
	// Such an error matches none of the others below, because they all mean that the call changed nothing.
	ErrOutcomeUnknown = errors.New("the write may or may not have been applied")
	// ErrUnavailable means that no member completed the call before its deadline.
	ErrUnavailable = errors.New("the cluster is unavailable")
	// ErrConditionFailed means that a key doesn't have the revision that the write required.
	ErrConditionFailed = errors.New("a condition of the write doesn't hold")
	// ErrCompacted means that a revision has been compacted, is in the future or is from another cluster, such as
	// the one before a restore. Read the keys again.
	ErrCompacted = errors.New("the revision is not available")
	// ErrNotFound means that the key doesn't exist.
	ErrNotFound = errors.New("key not found")
	// ErrLeaseLost means that a lease has ended, or can no longer be trusted.
	ErrLeaseLost = errors.New("the lease is no longer held")
	// ErrLockLost means that a lock has ended, or can no longer be trusted.
	ErrLockLost = errors.New("the lock is no longer held")
	// ErrLockHeld means that the lock has another holder.
	ErrLockHeld = errors.New("another client holds the lock")
	// ErrUnauthenticated means that the credentials are missing or were rejected.
	ErrUnauthenticated = errors.New("authentication failed")
	// ErrPermissionDenied means that the user's roles don't allow the call.
	ErrPermissionDenied = errors.New("permission denied")
	// ErrInvalidRequest means that an argument or a setting is wrong, or that a value can't be incremented.
	ErrInvalidRequest = errors.New("invalid request")
	// ErrLimitExceeded means that the store is full, that the call would exceed a quota or a size limit, or that it
	// was still rejected at its deadline because of a rate limit or overload.
	ErrLimitExceeded = errors.New("a limit was exceeded")
	// ErrUnsupported means that the cluster is too old for the call, or that no endpoint is a client port of kvd.
	ErrUnsupported = errors.New("the cluster doesn't support the call")
	// ErrClosed means that the client, watch or cache has been closed.
	ErrClosed = errors.New("closed")
)

// Error is the type of this package's errors. It matches the variables above with [errors.Is], and also the
// context's error if that ended the call.
type Error struct {
	// Details are what the member said about the failure, such as which condition of a batch failed. They are nil
	// if no member rejected the call, or if the member runs kvd 0.4.
	Details *pb.ErrorDetails

	message string
	matches []error
}

func (e *Error) Error() string   { return "kvd: " + e.message }
func (e *Error) Unwrap() []error { return e.matches }

// IsTransient reports whether err can be the result of an outage or of overload: [ErrUnavailable],
// [ErrOutcomeUnknown], [ErrLeaseLost], [ErrLockLost], or the [ErrLimitExceeded] of a call that was retried until its
// deadline. A program that must outlast outages can start its work over in those cases, provided that it is safe to
// repeat a write that may have been applied.
func IsTransient(err error) bool {
	return errors.Is(err, ErrUnavailable) || errors.Is(err, ErrOutcomeUnknown) ||
		errors.Is(err, ErrLeaseLost) || errors.Is(err, ErrLockLost) ||
		errors.Is(err, ErrLimitExceeded) && errors.Is(err, context.DeadlineExceeded)
}

func newError(message string, matches ...error) *Error {
	return &Error{message: message, matches: matches}
}

func invalid(format string, args ...any) error {
	return newError(fmt.Sprintf(format, args...), ErrInvalidRequest)
}

// reasonOf returns the reason that a member gave for err, if any.
func reasonOf(err error) pb.ErrorDetails_Reason {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Details.GetReason()
	}
	return pb.ErrorDetails_REASON_UNSPECIFIED
}

// textOf returns the message of err for use inside another message.
func textOf(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.message
	}
	return err.Error()
}

// interrupted returns the error of a call that has changed nothing when ctx ends.
func interrupted(ctx context.Context, detail string) *Error {
	cause := context.Cause(ctx)
	if timedOut(ctx) {
		return newError("timed out"+detail, ErrUnavailable, context.DeadlineExceeded, cause)
	}
	return newError(textOf(cause)+detail, context.Canceled, cause)
}

func timedOut(ctx context.Context) bool {
	return ctx.Err() == context.DeadlineExceeded || context.Cause(ctx) == context.DeadlineExceeded
}

var errorsByReason = map[pb.ErrorDetails_Reason][]error{
	pb.ErrorDetails_REASON_REQUEST_TOO_LARGE:       {ErrInvalidRequest, ErrLimitExceeded},
	pb.ErrorDetails_REASON_TOO_MANY_OPERATIONS:     {ErrInvalidRequest, ErrLimitExceeded},
	pb.ErrorDetails_REASON_RESPONSE_TOO_LARGE:      {ErrInvalidRequest, ErrLimitExceeded},
	pb.ErrorDetails_REASON_LEASE_NOT_FOUND:         {ErrLeaseLost},
	pb.ErrorDetails_REASON_CONDITION_FAILED:        {ErrConditionFailed},
	pb.ErrorDetails_REASON_CLUSTER_VERSION_TOO_LOW: {ErrUnsupported},
	pb.ErrorDetails_REASON_OTHER_CLUSTER:           {ErrCompacted},
	pb.ErrorDetails_REASON_NOT_A_NUMBER:            {ErrInvalidRequest},
	pb.ErrorDetails_REASON_OVERFLOW:                {ErrInvalidRequest},
	pb.ErrorDetails_REASON_LOCK_HELD:               {ErrLockHeld},
	pb.ErrorDetails_REASON_LOCK_LOST:               {ErrLockLost},
}

// errorsByCode covers the other reasons, and errors without details.
var errorsByCode = map[codes.Code][]error{
	codes.InvalidArgument:   {ErrInvalidRequest},
	codes.NotFound:          {ErrNotFound},
	codes.OutOfRange:        {ErrCompacted},
	codes.PermissionDenied:  {ErrPermissionDenied},
	codes.ResourceExhausted: {ErrLimitExceeded},
	codes.Unauthenticated:   {ErrUnauthenticated},
	codes.Unavailable:       {ErrUnavailable},
	codes.Unimplemented:     {ErrUnsupported},
}
