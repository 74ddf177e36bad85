package kvd

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	pb "kvd/v1"
)

// A policy says how a call is retried.
type policy struct {
	shape shape
	// deadline, if set, ends a unary call. It isn't in the context, so that a call that succeeds needs only one timer.
	deadline time.Time
	// tracksDoubt is for writes. Once an attempt is in doubt, only a final result ends the call with a known outcome.
	tracksDoubt bool
	// onFailure, if set, is told of each failed attempt.
	onFailure func(*failure)
}

// retry sends a request until it succeeds, fails for good, or ctx ends.
func (c *Client) retry(ctx context.Context, p policy, send sender) error {
	var (
		pause             backoff
		limit             = patience
		last              lastFailures
		inDoubt, rejected bool
	)
	for ctx.Err() == nil {
		conn, err := c.conns.acquire(p.shape == waiting)
		if err != nil && inDoubt {
			return outcomeUnknown(textOf(err) + last.String())
		} else if err != nil {
			return err
		}
		a := &attempt{kv: conn.kv, started: time.Now()}
		if !p.deadline.IsZero() {
			limit = min(limit, p.deadline.Sub(a.started))
		}
		f := c.conns.try(ctx, conn, p.shape, limit, a, send)
		c.conns.release(conn, p.shape == waiting)
		if f == nil {
			return nil
		}
		if !p.deadline.IsZero() {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, p.deadline)
			defer cancel()
			p.deadline = time.Time{}
		}
		last.add(f, ctx.Err() != nil)
		if p.onFailure != nil {
			p.onFailure(f)
		}

		// A stream or wait that worked for a while starts over, because this failure is a new one.
		if p.shape == paged && a.advanced || p.shape == waiting && time.Since(a.started) > maxPause {
			pause, rejected = backoff{}, false
		}
		needsToken := f.code == codes.Unauthenticated && !f.atLogin && (!rejected || a.advanced)
		rejected = needsToken
		final := f.details.GetIsFinal()
		sessionGone := f.details.GetReason() == pb.ErrorDetails_REASON_SESSION_EXPIRED
		if p.tracksDoubt && !sessionGone {
			inDoubt = f.inDoubt() || inDoubt && !final
		}
		switch {
		case inDoubt && (final || sessionGone):
			return outcomeUnknown("its result is no longer known" + last.String())
		case inDoubt:
		case final || sessionGone || !(f.blamesMember() || f.isBackpressure() || needsToken):
			return f.asError()
		}
		if f.code == codes.DeadlineExceeded {
			limit = min(2*limit, maxPatience)
		}
		select {
		case <-time.After(pause.next()):
		case <-ctx.Done():
		case <-c.conns.ctx.Done():
		}
	}
	err := interrupted(ctx, last.String())
	if inDoubt {
		return outcomeUnknown(err.message, ctx.Err())
	}
	return err
}

func outcomeUnknown(why string, matches ...error) error {
	return newError(ErrOutcomeUnknown.Error()+": "+why, append(matches, ErrOutcomeUnknown)...)
}

// lastFailures holds each endpoint's last failure, for error messages.
type lastFailures map[string]*failure

// add records f. An attempt that the end of the call cut short says less than an earlier failure, which then stays.
func (l *lastFailures) add(f *failure, cutShort bool) {
	if *l == nil {
		*l = lastFailures{}
	}
	if !cutShort || (*l)[f.endpoint] == nil {
		(*l)[f.endpoint] = f
	}
}

func (l lastFailures) String() string {
	var text strings.Builder
	for _, endpoint := range slices.Sorted(maps.Keys(l)) {
		text.WriteString("; " + l[endpoint].String())
	}
	return text.String()
}

// An rpc is a unary method of the stub, such as pb.KVClient.Get.
type rpc[Request, Response any] func(pb.KVClient, context.Context, Request, ...grpc.CallOption) (Response, error)

// invoke retries a unary RPC.
func invoke[Request, Response any](ctx context.Context, c *Client, p policy, method rpc[Request, Response], request Request) (response Response, err error) {
	if p.deadline.IsZero() {
		p.deadline = c.deadline(ctx)
	}
	err = c.retry(ctx, p, func(ctx context.Context, a *attempt) (err error) {
		response, err = method(a.kv, ctx, request, a.options()...)
		return err
	})
	return response, err
}
