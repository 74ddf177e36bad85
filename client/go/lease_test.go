package kvd

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	pb "kvd/v1"
)

var acquired = send(&pb.LockResponse{Fence: &pb.Fence{Key: []byte("l/1"), Token: 5, ClusterId: testCluster}, ClusterId: testCluster})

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
		f.on("Lock", broken, after(time.Minute, leaseNotFound), acquired)
		lock, err := c.Lock(t.Context(), "l")
		check(t, err)
		expect(t, []any{lock.ID(), lock.Token(), revokedLeases(f)}, "[2 5 [1]]")
		c.Close()
		expect(t, revokedLeases(f), "[1 2]")
		expectError(t, lock.Err(), ErrLockLost, ErrLeaseLost, ErrClosed)
	})
	inFakeTime(t, "a waiter that gives up revokes its lease", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Lock", hang)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := c.Lock(ctx, "l")
		expectError(t, err, ErrLockHeld, context.DeadlineExceeded)
		f.on("Lock", reject(codes.FailedPrecondition, pb.ErrorDetails_REASON_LOCK_HELD))
		_, err = c.TryLock(t.Context(), "l")
		expectError(t, err, ErrLockHeld)
		expect(t, revokedLeases(f), "[1 2]")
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
