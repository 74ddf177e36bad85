package kvd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "kvd/v1"
)

const (
	defaultLockTTL = 10 // In seconds.
	pollInterval   = 5 * time.Second
)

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
		outage := !first && IsTransient(err) && ctx.Err() == nil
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
	take := l.tryLock
	if waits {
		take = l.waitForLock
	}
	response, err := take(call)
	if err == nil && response.ClusterId != l.cluster {
		l.lose(otherCluster)
	}
	if !l.Held() {
		return nil, l.Err()
	}
	if err != nil {
		return nil, err
	}
	return &Lock{l, response.Fence}, nil
}

func (l *Lease) tryLock(ctx context.Context) (*pb.LockResponse, error) {
	return invoke(ctx, l.client, policy{}, pb.KVClient.Lock, &pb.LockRequest{Name: bytesOf(l.lock), LeaseId: l.id, NoWait: true})
}

func (l *Lease) waitForLock(ctx context.Context) (response *pb.LockResponse, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Behind a proxy, the member that should end the wait can hang while others answer the probe.
	var polled atomic.Pointer[pb.LockResponse]
	go func() {
		for sleep(ctx, pollInterval) {
			if response, err := l.tryLock(ctx); err == nil {
				polled.Store(response)
				cancel()
			}
		}
	}()
	queued := false // Whether the wait ended while a member had it in the queue.
	err = l.client.retry(ctx, policy{shape: waiting}, func(attemptCtx context.Context, a *attempt) error {
		// Unlike the stub, this shows when the call has a stream. Only getting one has a time limit.
		stream, err := a.conn.channel.NewStream(attemptCtx, &grpc.StreamDesc{}, pb.KV_Lock_FullMethodName)
		if err != nil {
			return err
		}
		a.resetTimer(forever)
		if err = stream.SendMsg(&pb.LockRequest{Name: bytesOf(l.lock), LeaseId: l.id}); err == nil {
			response, err = receive(a, &grpc.GenericClientStream[pb.LockRequest, pb.LockResponse]{ClientStream: stream})
		}
		queued = status.Code(err) == codes.Canceled && ctx.Err() != nil
		return err
	})
	if response := polled.Load(); response != nil {
		return response, nil
	}
	if queued && timedOut(ctx) {
		err = newError(fmt.Sprintf("timed out waiting for the lock %q", l.lock), ErrLockHeld, context.DeadlineExceeded)
	}
	return response, err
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
