package kvd

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	pb "kvd/v1"
)

// watchSilence is how long a watch may be silent. Members report progress at least every 11 seconds.
const watchSilence = 15 * time.Second

// A policy says how a call is retried.
type policy struct {
	shape shape
	// patience, if set, replaces the constant for a call that must leave a hung member sooner.
	patience time.Duration
	// tracksDoubt is for writes. Once an attempt is in doubt, only a final result ends the call with a known outcome.
	tracksDoubt bool
	// onFailure, if set, is told of each failed attempt.
	onFailure func(*failure)
}

// retry sends a request until it succeeds, fails permanently, or ctx ends.
func (c *Client) retry(ctx context.Context, p policy, send sender) error {
	var (
		pause                 backoff
		last                  lastFailures
		limited               *failure // Set while backpressure is what holds the call up.
		timeouts, unsupported int
		inDoubt, rejected     bool
	)
	p.patience = cmp.Or(p.patience, patience)
	for ctx.Err() == nil {
		conn, err := c.conns.acquire(p.shape == waiting)
		if err != nil && inDoubt {
			return outcomeUnknown(textOf(err) + last.String())
		} else if err != nil {
			return err
		}
		started := time.Now()
		// The second limit is short too, because the next connection may reach the same hung member.
		limit := p.patience * [...]time.Duration{1, 1, 4, 8, 16, 32}[timeouts]
		a := &attempt{conn: conn, limit: limit, silence: limit, since: started}
		if p.shape == waiting {
			a.silence = watchSilence << timeouts
		}
		f := c.conns.try(ctx, p, a, send)
		c.conns.release(conn, p.shape == waiting)
		if f == nil {
			return nil
		}
		if f.isBackpressure() {
			limited = f
		} else if ctx.Err() == nil {
			limited = nil
		}
		last.add(f, ctx.Err() != nil)
		if p.onFailure != nil {
			p.onFailure(f)
		}

		// A stream or wait that worked for a while starts over, because this failure is a new one.
		if p.shape == paged && a.responses > 0 || p.shape == waiting && time.Since(started) > maxPause {
			pause, rejected = backoff{}, false
		}
		switch {
		case p.shape == waiting && a.responses > 1:
			timeouts = 0
		case f.code == codes.DeadlineExceeded:
			timeouts = min(timeouts+1, 5)
		case f.code == codes.Unimplemented:
			unsupported++
		}
		// This endpoint may be another port of kvd, and the next one a client port.
		triesNext := f.code == codes.Unimplemented && unsupported < len(c.conns.settings.endpoints)
		needsToken := f.code == codes.Unauthenticated && !f.atLogin && (!rejected || a.responses > 0)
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
		case final || sessionGone || !(f.blamesMember() || f.isBackpressure() || needsToken || triesNext):
			return f.asError()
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
	if limited != nil && timedOut(ctx) {
		err.Details, err.matches = limited.details, []error{ErrLimitExceeded, context.DeadlineExceeded, context.Cause(ctx)}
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
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	err = c.retry(ctx, p, func(ctx context.Context, a *attempt) (err error) {
		response, err = method(a.conn.kv, ctx, request, a.options()...)
		return err
	})
	return response, err
}
