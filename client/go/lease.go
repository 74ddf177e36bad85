package kvd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"

	pb "kvd/v1"
)

// Common reasons for a loss.
const (
	expiredOrRevoked = "it has expired or was revoked"
	otherCluster     = "the cluster has been restored or replaced"
)

// A Lease keeps the keys that are put [WithLease] alive for as long as the program runs and can reach the cluster.
// It is renewed in the background, and once lost it stays lost. It is safe for concurrent use.
type Lease struct {
	client  *Client
	id      int64
	cluster uint64
	lock    string // The name of the lock that the lease is for, if any.
	ctx     context.Context
	end     context.CancelCauseFunc

	revoked   chan struct{} // Closed once revokeErr is set.
	revokeErr error

	mu       sync.Mutex
	ttl      time.Duration // Only renew changes it, and so may read it without mu.
	renewed  instant       // When the last acknowledged renewal or the grant was sent.
	renewErr string        // Why renewals have failed since then.
}

// Lease grants a lease. The TTL must be at least one second. It is rounded up to whole seconds, and the cluster raises
// one that is too short to survive a failover. ctx only limits the grant.
func (c *Client) Lease(ctx context.Context, ttl time.Duration) (*Lease, error) {
	seconds, err := ttlSeconds(ttl)
	if err != nil {
		return nil, err
	}
	return c.grant(ctx, seconds, "")
}

func (c *Client) grant(ctx context.Context, seconds int64, lock string) (*Lease, error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	for {
		// Any attempt may be the one that took effect, so the TTL counts from the first.
		firstSent := sync.OnceValue(now)
		method := func(kv pb.KVClient, ctx context.Context, r *pb.GrantLeaseRequest, opts ...grpc.CallOption) (*pb.GrantLeaseResponse, error) {
			firstSent()
			return kv.GrantLease(ctx, r, opts...)
		}
		// Doubt doesn't matter here, because a lease that nobody knows of has no keys, and expires.
		request := &pb.GrantLeaseRequest{TtlSeconds: seconds}
		response, err := invokeOnce(ctx, c, policy{}, method, request, &request.WriteId)
		if err != nil {
			return nil, err
		}
		ttl := time.Duration(response.TtlSeconds) * time.Second
		l := &Lease{client: c, id: response.LeaseId, cluster: response.ClusterId, lock: lock, renewed: firstSent(),
			ttl: ttl, revoked: make(chan struct{})}
		l.ctx, l.end = context.WithCancelCause(context.Background())
		if err := c.start(l.keep); err != nil {
			return nil, err
		}
		if l.remaining() > ttl/3 {
			return l, nil
		}
		l.lose("its grant took too long") // The caller would probably lose it at once.
	}
}

// ID returns the lease's ID, which is unique in its cluster.
func (l *Lease) ID() int64 { return l.id }

// Held reports whether the lease or lock still counts as held. It consults the clock, so it is right even just after
// the program was paused. The program can be paused again before it acts, though, and only [WithFence] is safe then.
func (l *Lease) Held() bool { return l.Err() == nil }

// Err returns nil while the lease is held, and afterward why it was lost or released. That error matches
// [ErrLeaseLost], and for a lock also [ErrLockLost].
func (l *Lease) Err() error {
	l.remaining()
	return context.Cause(l.ctx)
}

// Context returns a context that ends when the lease is lost or released, for the work that depends on it.
func (l *Lease) Context() context.Context {
	l.remaining()
	return l.ctx
}

// Done returns a channel that is closed when the lease is lost or released.
func (l *Lease) Done() <-chan struct{} { return l.Context().Done() }

// Release ends the lease or lock, and waits until its keys are deleted. If it fails, they expire with the TTL. It
// does nothing if the lease has already ended, and it works even if ctx has ended, but doesn't wait then.
func (l *Lease) Release(ctx context.Context) error {
	if !l.Held() {
		return nil
	}
	l.lose("it was released")
	select {
	case <-l.revoked:
		return l.revokeErr
	case <-ctx.Done():
		return interrupted(ctx, "; the release continues in the background")
	}
}

func (l *Lease) lease() *Lease { return l }

// lose ends the lease. Only the first reason is kept.
func (l *Lease) lose(why string, matches ...error) {
	what := fmt.Sprintf("lease %x", l.id)
	if l.lock != "" {
		what, matches = fmt.Sprintf("the lock %q", l.lock), append(matches, ErrLockLost)
	}
	l.end(newError(what+" is no longer held: "+why, append(matches, ErrLeaseLost)...))
}

// remaining returns how much of the TTL is left, and ends the lease if that is nothing.
func (l *Lease) remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	rest := l.ttl - l.renewed.elapsed()
	if rest <= 0 && l.ctx.Err() == nil {
		l.lose(fmt.Sprintf("it was not renewed within its TTL of %v%s", l.ttl, l.renewErr))
	}
	return rest
}

// keep ends the lease on time, and then revokes it. That also happens after a loss, because the cluster may not have
// expired the lease yet, and others are waiting for its keys to go.
func (l *Lease) keep() {
	go l.renew()
	for l.ctx.Err() == nil {
		select {
		case <-time.After(min(l.remaining(), time.Second)): // A longer timer would be late after a suspension.
		case <-l.client.ctx.Done():
			l.lose(errClientClosed.message, ErrClosed)
		case <-l.ctx.Done():
		}
	}
	_, l.revokeErr = invoke(context.Background(), l.client, policy{}, pb.KVClient.RevokeLease, &pb.RevokeLeaseRequest{LeaseId: l.id})
	close(l.revoked)
}

func (l *Lease) renew() {
	p := policy{onFailure: func(f *failure) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.renewErr = "; " + f.String()
	}}
	var pause backoff
	for l.ctx.Err() == nil {
		if due := l.remaining() - l.ttl*2/3; due > 0 {
			sleep(l.ctx, min(due, time.Second))
			continue
		}
		p.patience = min(patience, l.ttl/4)
		var sent instant
		var response *pb.RenewLeaseResponse
		err := l.client.retry(l.ctx, p, func(ctx context.Context, a *attempt) (err error) {
			sent = now()
			response, err = a.conn.kv.RenewLease(ctx, &pb.RenewLeaseRequest{LeaseId: l.id}, a.options()...)
			return err
		})
		switch {
		case errors.Is(err, ErrLeaseLost):
			l.lose(expiredOrRevoked)
		case err != nil:
			sleep(l.ctx, pause.next()) // The lease stands until its TTL has passed, whatever the error.
		case response.ClusterId != l.cluster:
			l.lose(otherCluster)
		case l.Held(): // An acknowledgment that comes too late doesn't bring the lease back.
			l.mu.Lock()
			l.ttl, l.renewed = time.Duration(response.TtlSeconds)*time.Second, sent
			l.renewErr, pause = "", backoff{}
			l.mu.Unlock()
		}
	}
}
