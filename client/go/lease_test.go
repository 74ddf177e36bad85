package kvd

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "kvd/v1"
)

var acquired = send(&pb.LockResponse{Fence: &pb.Fence{Key: []byte("l/1"), Token: 5, ClusterId: testCluster}, ClusterId: testCluster})

// queue answers as a member does while another client holds the lock.
func queue(c call) error {
	if c.request.(*pb.LockRequest).NoWait {
		return lockHeld(c)
	}
	return hang(c)
}

func after(delay time.Duration, next step) step {
	return func(c call) error { time.Sleep(delay); return next(c) }
}

func revokedLeases(f *fake) (ids []int64) {
	synctest.Wait()
	for _, c := range f.received("RevokeLease") {
		ids = append(ids, c.request.(*pb.RevokeLeaseRequest).LeaseId)
	}
	return ids
}

func TestLeaseLoss(t *testing.T) {
	for _, test := range []struct {
		name     string
		renewals []step
		lostAt   string // The TTL is 9 seconds.
	}{
		{"counts from when the renewal was sent", []step{after(time.Second, renewed), hang}, "12s"},
		{"not found", []step{renewed, leaseNotFound}, "6s"},
		{"denied", []step{denied}, "9s"},
		{"another cluster", []step{send(&pb.RenewLeaseResponse{TtlSeconds: 9, ClusterId: 8})}, "3s"},
	} {
		inFakeTime(t, test.name, func(t *testing.T) {
			f, c := newFake(t)
			f.on("RenewLease", test.renewals...)
			start := time.Now()
			lease, err := c.Lease(t.Context(), 9*time.Second)
			check(t, err)
			<-lease.Done()
			expect(t, time.Since(start), test.lostAt)
			expectError(t, lease.Err(), ErrLeaseLost)
			_, err = c.Put(t.Context(), "k", "v", WithLease(lease))
			expectError(t, err, ErrLeaseLost)
		})
	}
}

func TestShortLeaseOutlivesAHungMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("GrantLease", send(&pb.GrantLeaseResponse{LeaseId: 1, TtlSeconds: 2, ClusterId: testCluster}))
		f.on("RenewLease", hang, renewed)
		lease, err := c.Lease(t.Context(), 2*time.Second)
		check(t, err)
		time.Sleep(3 * time.Second)
		check(t, lease.Err())
		expect(t, f.members("RenewLease"), "[0 1]")
	})
}

func TestHeldConsultsEveryClock(t *testing.T) {
	for clock := range 2 {
		synctest.Test(t, func(t *testing.T) {
			_, c := newFake(t)
			lease, err := c.Lease(t.Context(), 9*time.Second)
			check(t, err)
			synctest.Wait()
			expect(t, lease.Held(), true)
			lease.mu.Lock()
			lease.renewed.others[clock] -= time.Minute // As after a suspension, no timer has fired.
			lease.mu.Unlock()
			expect(t, lease.Held(), false)
		})
	}
}

func TestLock(t *testing.T) {
	inFakeTime(t, "a waiter that loses its lease starts over", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Lock", broken, after(3*time.Second, leaseNotFound), acquired)
		lock, err := c.Lock(t.Context(), "l")
		check(t, err)
		expect(t, []any{lock.ID(), lock.Token(), revokedLeases(f)}, "[2 5 [1]]")
		c.Close()
		expect(t, revokedLeases(f), "[1 2]")
		expectError(t, lock.Err(), ErrLockLost, ErrLeaseLost, ErrClosed)
	})
	inFakeTime(t, "a waiter that gives up revokes its lease", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Lock", queue)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := c.Lock(ctx, "l")
		expectError(t, err, ErrLockHeld, context.DeadlineExceeded)
		f.on("Lock", lockHeld)
		_, err = c.TryLock(t.Context(), "l")
		expectError(t, err, ErrLockHeld)
		expect(t, revokedLeases(f), "[1 2]")
	})
	inFakeTime(t, "a waiter asks whether it is first", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Lock", queue, queue, acquired)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		lock, err := c.Lock(ctx, "l")
		check(t, err)
		r := f.received("Lock")[2].request.(*pb.LockRequest)
		expect(t, []any{time.Since(start), lock.Token(), r.NoWait, r.LeaseId}, "[10s 5 true 1]")
	})
	inFakeTime(t, "waiters beyond the stream limit queue on a new connection", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Lock", queue)
		f.on("GrantLease", after(time.Second, send(&pb.GrantLeaseResponse{TtlSeconds: 3600, ClusterId: testCluster})))
		for range maxStreams + 1 {
			go c.Lock(t.Context(), "l")
		}
		time.Sleep(time.Minute)
		waits := map[int]int{}
		for _, c := range f.received("Lock") {
			if !c.request.(*pb.LockRequest).NoWait {
				waits[c.member]++
			}
		}
		expect(t, waits, map[int]int{0: maxStreams, 1: 1}) // Nobody was canceled, which would cost a place in the queue.
	})
	inFakeTime(t, "a holder notices that its key was deleted", func(t *testing.T) {
		deletion := changes(6, "l/1")
		deletion.Events[0].Type = pb.Event_TYPE_DELETE
		f, c := newFake(t)
		f.on("Lock", acquired)
		f.on("BatchGet", send(&pb.BatchGetResponse{ClusterId: testCluster}))
		for _, watch := range []step{send(deletion).then(hang), compacted} {
			f.on("Watch", watch)
			lock, err := c.Lock(t.Context(), "l")
			check(t, err)
			synctest.Wait()
			_, err = c.Put(t.Context(), "k", "v", WithFence(lock))
			expectError(t, err, ErrLockLost, ErrLeaseLost)
		}
	})
}
