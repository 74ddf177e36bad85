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
	waiting              // It has no limit, and relies on the probe.
)

// An attempt is one try of a call, on one connection.
type attempt struct {
	kv        pb.KVClient
	started   time.Time
	trailer   metadata.MD
	peer      peer.Peer // gRPC sets this only if the request got as far as a connection.
	responded func()    // Only for streams.
	advanced  bool      // Whether a stream has delivered anything.
}

// A sender sends a request once, and returns gRPC's error.
type sender func(context.Context, *attempt) error

// options returns what a unary RPC must pass to gRPC.
func (a *attempt) options() []grpc.CallOption {
	return []grpc.CallOption{grpc.Trailer(&a.trailer), grpc.Peer(&a.peer)}
}

// receive returns the next response of a stream that must have one.
func receive[T any](a *attempt, stream grpc.ServerStreamingClient[T]) (*T, error) {
	response, err := stream.Recv()
	if err == io.EOF {
		return nil, status.Error(codes.Unavailable, "the stream ended early")
	}
	if err != nil {
		a.trailer = stream.Trailer()
		return nil, err
	}
	a.advanced = true
	a.responded()
	return response, nil
}

// try makes one attempt on conn, and leaves the member if it is to blame. It returns nil on success.
func (cs *connections) try(call context.Context, conn *connection, how shape, limit time.Duration, a *attempt, send sender) *failure {
	var ctx context.Context
	var stop func()
	switch how {
	case unary:
		ctx, stop = context.WithTimeout(call, limit)
	case paged:
		var restart func()
		ctx, restart, stop = withIdleTimeout(call, limit)
		a.responded = func() { restart(); cs.noteResponse(conn, false) }
	case waiting:
		// The member isn't told the deadline, so that reaching it doesn't look like a failure of the member.
		var cancel context.CancelCauseFunc
		ctx, cancel = either(conn.waits, call)
		stop = func() { cancel(nil) }
		a.responded = func() { cs.noteResponse(conn, true) }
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
		cs.noteResponse(conn, how == waiting)
		return nil
	}

	s := status.Convert(err)
	f := &failure{endpoint: cs.settings.endpoints[conn.endpoint].name, code: s.Code(), message: s.Message(),
		details: detailsIn(a.trailer), sent: a.peer.Addr != nil, atLogin: token == nil}
	switch {
	case !f.blamesMember():
		cs.noteResponse(conn, how == waiting)
		if f.code == codes.Unauthenticated {
			cs.tokens.reject(token)
			if token != nil && token.MD == nil && cs.settings.certFile != "" {
				cs.leave(conn) // The certificate is the credential, and only a new connection can present a renewed one.
			}
		}
	case how != waiting && (f.code == codes.DeadlineExceeded || f.code == codes.Canceled && timedOut(ctx)):
		f.code = codes.DeadlineExceeded
		if f.details == nil {
			f.message = "no response in " + time.Since(a.started).Round(time.Millisecond).String()
		}
		cs.noteTimeout(conn, a.started)
	case call.Err() != nil:
		if f.code == codes.Canceled {
			f.message = "no response yet"
		}
	default:
		if how == waiting && conn.waits.Err() != nil {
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
