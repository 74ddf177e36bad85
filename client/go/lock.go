package kvd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"

	pb "kvd/v1"
)

const defaultLockTTL = 10 // In seconds.

// A Lock is one acquisition of a lock. Its lease says whether it is still held, and releases it. Pass it to
// [WithFence] to protect a write, and to [WithLease] for a key that should go with it.
type Lock struct {
	*Lease
	fence *pb.Fence
}

// Lock waits for a lock until ctx ends, and fails with [ErrLockHeld] if it is still in the queue at ctx's deadline.
// Once acquired, the lock no longer depends on ctx. It takes [WithTTL], which is how long the lock outlives a crashed
// holder, 10 seconds by default.
//
// If the cluster is unreachable from the start, Lock fails like any other call, but later outages don't end the wait.
// The lock uses the keys that start with its name and a slash, so store nothing else there. It is not reentrant.
func (c *Client) Lock(ctx context.Context, name string, opts ...Option) (*Lock, error) {
	return c.lock(ctx, name, true, opts)
}

// TryLock is like [Client.Lock], but fails with [ErrLockHeld] instead of waiting.
func (c *Client) TryLock(ctx context.Context, name string, opts ...Option) (*Lock, error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	return c.lock(ctx, name, false, opts)
}

// Token returns the fencing token, which is higher for each later holder. Another system can use it to reject the
// requests of a former holder.
func (l *Lock) Token() int64 { return l.fence.Token }

func (c *Client) lock(ctx context.Context, name string, waits bool, opts []Option) (*Lock, error) {
	o, err := combine("Lock", ttlGroup, opts)
	if err != nil {
		return nil, err
	}
	if name == "" {
		return nil, invalid("the lock's name must not be empty")
	}
	for pause, first := (backoff{}), true; ; first = false {
		lease, err := c.grant(ctx, cmp.Or(o.ttl, defaultLockTTL), name)
		if err == nil {
			var lock *Lock
			if lock, err = lease.acquire(ctx, waits); err == nil {
				go lock.watchKey()
				return lock, nil
			}
			// Revoking the lease keeps a delayed attempt from taking the lock. It goes on after this short wait.
			brief, cancel := context.WithTimeout(context.Background(), maxPause)
			_ = lease.Release(brief)
			cancel()
		}
		if c.ctx.Err() != nil {
			return nil, errClientClosed
		}
		lost := lease != nil && errors.Is(err, ErrLeaseLost)
		outage := !first && errors.Is(err, ErrUnavailable) && ctx.Err() == nil
		if !lost && !outage {
			return nil, err
		}
		sleep(ctx, pause.next())
	}
}

// acquire takes the lock that l was granted for.
func (l *Lease) acquire(ctx context.Context, waits bool) (*Lock, error) {
	call, cancel := either(ctx, l.ctx)
	defer cancel(nil)
	var p policy
	queued := false // Whether the call ended while a member had it in the queue.
	if waits {
		p = policy{shape: waiting, onFailure: func(f *failure) {
			queued = f.sent && f.code == codes.Canceled && ctx.Err() != nil
		}}
	}
	request := &pb.LockRequest{Name: bytesOf(l.lock), LeaseId: l.id, NoWait: !waits}
	var response *pb.LockResponse
	err := l.client.retry(call, p, func(ctx context.Context, a *attempt) (err error) {
		response, err = a.kv.Lock(ctx, request, a.options()...)
		return err
	})
	if err == nil && response.ClusterId != l.cluster {
		l.lose(otherCluster)
	}
	switch {
	case !l.Held():
		return nil, l.Err()
	case err == nil:
		return &Lock{l, response.Fence}, nil
	case queued && timedOut(ctx):
		return nil, newError(fmt.Sprintf("timed out waiting for the lock %q", l.lock), ErrLockHeld, context.DeadlineExceeded)
	}
	return nil, err
}

// watchKey ends the lock as soon as its key is deleted, which the next renewal would notice late or not at all.
func (l *Lock) watchKey() {
	key, created := textIn(l.fence.Key), Revision{l.fence.Token, l.cluster}
	const deleted = "its lease has ended, or its key was deleted"
	f := &follower{request: keyRequest(key), after: &created}
	f.deliver = func(_ context.Context, events []Event, _ Revision) bool {
		for _, event := range events {
			if event.Deleted {
				l.lose(deleted)
			}
		}
		return true
	}
	for pause := (backoff{}); l.ctx.Err() == nil; sleep(l.ctx, pause.next()) {
		if !errors.Is(l.client.follow(l.ctx, f), ErrCompacted) {
			continue
		}
		pairs, revision, err := l.client.GetMany(l.ctx, key)
		switch {
		case err != nil:
		case revision.Cluster != l.cluster:
			l.lose(otherCluster)
		case pairs[key].Created != created:
			l.lose(deleted)
		default:
			f.after = &revision
		}
	}
}

// lease and field also accept a nil lock.
func (l *Lock) lease() *Lease {
	if l == nil {
		return nil
	}
	return l.Lease
}

func (l *Lock) field() *pb.Fence {
	if l == nil {
		return nil
	}
	return l.fence
}
