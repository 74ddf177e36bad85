package kvd

import (
	"context"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "kvd/v1"
)

// A shape says how an attempt notices that its member hangs.
type shape int

const (
	unary   shape = iota // It has a deadline.
	paged                // It has a time limit for each response.
	waiting              // It can last forever, so its connection is probed.
)

// An attempt is one try of a call, on one connection.
type attempt struct {
	conn      *connection
	limit     time.Duration // For the first response.
	silence   time.Duration // The limit for each later response.
	since     time.Time     // When the current limit started.
	responses int
	trailer   metadata.MD
	peer      peer.Peer // gRPC sets this only if the request got a stream on a connection.

	// These are only for streams.
	resetTimer func(time.Duration)
	responded  func()
}

// A sender sends a request once, and returns gRPC's error.
type sender func(context.Context, *attempt) error

// options returns what a unary RPC must pass to gRPC.
func (a *attempt) options() []grpc.CallOption {
	return []grpc.CallOption{grpc.Trailer(&a.trailer), grpc.Peer(&a.peer)}
}

// receive returns the next response of a stream that must have one. The time between two calls doesn't count against
// the limit, so a slow consumer doesn't look like a silent member.
func receive[T any](a *attempt, stream grpc.ServerStreamingClient[T]) (*T, error) {
	if a.responses > 0 {
		a.since = time.Now()
		a.resetTimer(a.silence)
	}
	response, err := stream.Recv()
	a.resetTimer(forever)
	if err == io.EOF {
		return nil, status.Error(codes.Unavailable, "the stream ended early")
	}
	if err != nil {
		a.trailer = stream.Trailer()
		return nil, err
	}
	a.responses++
	a.responded()
	return response, nil
}

// try makes one attempt, and leaves the member if it is to blame. It returns nil on success.
func (cs *connections) try(call context.Context, p policy, a *attempt, send sender) *failure {
	conn, waits := a.conn, p.shape == waiting
	ctx := call
	var stop func()
	if waits {
		// The member isn't told the deadline, so that reaching it doesn't look like a failure of the member.
		var cancel context.CancelCauseFunc
		ctx, cancel = either(conn.waits, call)
		defer cancel(nil)
	}
	if p.shape == unary {
		ctx, stop = context.WithTimeout(ctx, a.limit)
	} else {
		ctx, a.resetTimer, stop = withTimer(ctx, a.limit)
		a.responded = func() {
			cs.noteResponse(conn, waits)
			if waits && a.responses > 1 {
				a.silence = watchSilence // The link is fast enough, so earlier timeouts no longer matter.
			}
		}
	}
	defer stop()

	token, err := cs.tokens.get(ctx, a)
	if err == nil {
		// Metadata in the caller's context is meant for other servers, so it is replaced too.
		if _, inherited := metadata.FromOutgoingContext(ctx); inherited || token.MD != nil {
			ctx = metadata.NewOutgoingContext(ctx, token.MD)
		}
		err = send(ctx, a)
	}
	if err == nil {
		cs.noteResponse(conn, waits)
		return nil
	}

	s := status.Convert(err)
	f := &failure{endpoint: cs.settings.endpoints[conn.endpoint].name, code: s.Code(), message: s.Message(),
		details: detailsIn(a.trailer), sent: a.peer.Addr != nil, atLogin: token == nil}
	switch {
	case !f.blamesMember():
		cs.noteResponse(conn, waits)
		if f.code == codes.Unauthenticated {
			cs.tokens.reject(token)
			if token != nil && token.MD == nil && cs.settings.certFile != "" {
				cs.leave(conn) // The certificate is the credential, and only a new connection can present a renewed one.
			}
		} else if f.code == codes.Unimplemented {
			cs.leave(conn)
		}
	case (!waits || call.Err() == nil) && (f.code == codes.DeadlineExceeded || f.code == codes.Canceled && timedOut(ctx)):
		f.code = codes.DeadlineExceeded
		if f.details == nil {
			f.message = "no response in " + time.Since(a.since).Round(time.Millisecond).String()
		}
		cs.noteTimeout(conn, a.since, p.patience)
	case call.Err() != nil:
		if f.code == codes.Canceled {
			f.message = "no response yet"
		}
	default:
		if waits && conn.waits.Err() != nil {
			f.message = "the member stopped responding"
		}
		cs.leave(conn)
	}
	return f
}

func detailsIn(trailer metadata.MD) *pb.ErrorDetails {
	details := &pb.ErrorDetails{}
	if values := trailer.Get("kvd-error-bin"); len(values) == 0 || proto.Unmarshal([]byte(values[0]), details) != nil {
		return nil
	}
	return details
}
