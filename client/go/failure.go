package kvd

import (
	"google.golang.org/grpc/codes"

	pb "kvd/v1"
)

// A failure is how one attempt went wrong.
type failure struct {
	endpoint string
	code     codes.Code
	message  string
	details  *pb.ErrorDetails // Nil unless the error is from a member that runs 0.5 or later.
	sent     bool             // Whether gRPC put the request on a connection. Only known for unary calls.
	atLogin  bool             // Whether it was getting a token that failed.
}

// blamesMember reports whether another member might succeed.
func (f *failure) blamesMember() bool {
	switch f.code {
	case codes.Unavailable, codes.DataLoss, codes.Internal, codes.Unknown, codes.Canceled, codes.DeadlineExceeded:
		return true
	}
	return false
}

// isBackpressure reports whether the same member might succeed after a pause.
func (f *failure) isBackpressure() bool {
	reason := f.details.GetReason()
	return f.code == codes.ResourceExhausted && (f.details == nil ||
		reason == pb.ErrorDetails_REASON_RATE_LIMITED || reason == pb.ErrorDetails_REASON_OVERLOADED)
}

// inDoubt reports whether the attempt may have taken effect, or still may.
func (f *failure) inDoubt() bool {
	if !f.sent {
		return false
	}
	if f.details != nil {
		return f.details.Outcome != pb.ErrorDetails_OUTCOME_NOT_APPLIED
	}
	return f.code == codes.Aborted || f.blamesMember() && f.code != codes.DataLoss
}

func (f *failure) String() string { return f.endpoint + ": " + f.message }

func (f *failure) asError() *Error {
	message := f.message
	switch {
	case f.code == codes.Unimplemented:
		message = "the endpoint isn't kvd's client port, or this call needs cluster version 5 " +
			"(upgrade all members to kvd 0.5 or later): " + message
	case f.details.GetReason() == pb.ErrorDetails_REASON_CREDENTIALS_MISSING: // The member's advice is for bare stubs.
		message = "the cluster needs credentials; use WithUser or WithTokenFile, or set KVCTL_USER or KVCTL_TOKEN_FILE"
	}
	e := &Error{Details: f.details, message: message + " (at " + f.endpoint + ")"}
	if e.matches = errorsByReason[f.details.GetReason()]; e.matches == nil {
		e.matches = errorsByCode[f.code]
	}
	return e
}
