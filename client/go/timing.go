package kvd

import (
	"context"
	"math"
	"math/rand/v2"
	"time"
)

const (
	firstPause = 20 * time.Millisecond
	maxPause   = time.Second
)

// A backoff produces random pauses with a maximum that doubles. The zero value starts at firstPause.
type backoff struct{ limit time.Duration }

func (b *backoff) next() time.Duration {
	b.limit = min(max(2*b.limit, firstPause), maxPause)
	return rand.N(b.limit)
}

// sleep returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// forever is a time limit that is never reached.
const forever = time.Duration(math.MaxInt64)

// withTimer is like context.WithTimeout, but reset can replace the time that is left.
func withTimer(parent context.Context, d time.Duration) (ctx context.Context, reset func(time.Duration), stop func()) {
	ctx, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(d, func() { cancel(context.DeadlineExceeded) })
	return ctx, func(d time.Duration) { timer.Reset(d) }, func() { timer.Stop(); cancel(nil) }
}

// either returns a child of parent that also ends when other does, with the same cause.
func either(parent, other context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	return ctx, func(cause error) { stop(); cancel(cause) }
}
