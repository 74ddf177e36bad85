package kvd

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	pb "kvd/v1"
)

func page(revision int64, last bool, keys ...string) *pb.ScanResponse {
	response := &pb.ScanResponse{Revision: revision, ClusterId: testCluster}
	for _, key := range keys {
		response.Pairs = append(response.Pairs, &pb.Pair{Key: []byte(key)})
	}
	if last {
		response.More = new(false)
	}
	return response
}

func keysOf(pairs []Pair) (keys []string) {
	for _, pair := range pairs {
		keys = append(keys, pair.Key)
	}
	return keys
}

func TestScan(t *testing.T) {
	inFakeTime(t, "resumes a stream that ends early", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Scan", send(page(5, false, "a1", "a2")), send(page(5, true, "a3")))
		pairs, revision, err := c.Scan(t.Context(), "a", Limit(10), From("a1"))
		check(t, err)
		expect(t, []any{keysOf(pairs), revision}, "[[a1 a2 a3] 5]")
		expect(t, string(f.received("Scan")[0].request.(*pb.ScanRequest).GetSpan().First), "a1")
		r := f.received("Scan")[1].request.(*pb.ScanRequest)
		expect(t, []any{string(r.GetSpan().First), string(r.GetSpan().End), r.Revision, r.ClusterId, r.Limit}, "[a2\x00 b 5 7 8]")
	})
	inFakeTime(t, "starts over after a compaction", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Scan", send(page(5, false, "old")).then(compacted), send(page(9, true, "new")))
		pairs, revision, err := c.Scan(t.Context(), "")
		check(t, err)
		expect(t, []any{keysOf(pairs), revision}, "[[new] 9]")
	})
	inFakeTime(t, "outlasts the timeout while it advances", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Scan", func(c call) error {
			for range 20 {
				time.Sleep(time.Second)
				c.SendMsg(page(5, false, "k"))
			}
			return c.SendMsg(page(5, true))
		})
		pairs, _, err := c.Scan(t.Context(), "")
		check(t, err)
		expect(t, []int{len(pairs), len(f.received("Scan"))}, "[20 1]")
		f.on("Scan", hang)
		_, _, err = c.Scan(t.Context(), "")
		expectError(t, err, ErrUnavailable, context.DeadlineExceeded)
	})
	expect(t, []string{endOfPrefix("a\xff"), endOfPrefix("\xff"), endOfPrefix("\x7f")}, []string{"b", "", "\x80"})
}

func TestUpdateFollowsTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		found := send(&pb.GetResponse{Pair: &pb.Pair{Value: []byte("a"), ModRevision: 3, Expires: new(true)}, ClusterId: testCluster})
		missing := fail(codes.NotFound, nil)
		f.on("Get", found, found, found, missing)
		f.on("PutWithTtl", conditionFails, reject(codes.FailedPrecondition, pb.ErrorDetails_REASON_OTHER_CLUSTER), missing)
		f.on("Put", succeed)
		value, _, err := c.Update(t.Context(), "k", func(value string, _ bool) (string, error) { return value + "b", nil })
		check(t, err)
		expect(t, value, "b")
		first := f.received("PutWithTtl")[0].request.(*pb.PutWithTtlRequest)
		expect(t, []any{string(first.Value), first.GetKeepTtl(), *first.IfModRevision, first.ClusterId}, "[ab true 3 7]")
		expect(t, *f.received("Put")[0].request.(*pb.PutRequest).IfModRevision, 0)
	})
}

func TestDeleteReturnsItsRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("Delete", send(&pb.DeleteResponse{Deleted: true, Revision: 5}), send(&pb.DeleteResponse{Revision: 6}))
		for _, want := range []string{"[true 5]", "[false 0]"} {
			existed, revision, err := c.Delete(t.Context(), "k")
			check(t, err)
			expect(t, []any{existed, revision.Number}, want)
		}
	})
}

func TestBadOptionsFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		ctx := t.Context()
		lease, lock := &Lease{}, &Lock{Lease: &Lease{}}
		put := func(opts ...Option) error { _, err := c.Put(ctx, "k", "v", opts...); return err }
		batch := func(op Op) error { _, err := c.Batch(ctx, []Op{op}); return err }
		_, _, scan := c.Scan(ctx, "", WithFence(lock))
		_, increment := c.Increment(ctx, "k", 1, WithTTL(time.Second))
		for fact, err := range map[string]error{
			"not 0s":                  put(WithTTL(0)),
			"not -1s":                 put(WithTTL(-time.Second)),
			"not 10ns":                put(WithTTL(10)),
			"WithFence is nil":        put(WithFence(nil)),
			"WithLease is nil":        put(WithLease((*Lock)(nil))),
			"WithTTL and WithLease":   put(WithTTL(time.Second), WithLease(lease)),
			"IfAbsent and IfRevision": put(IfAbsent(), IfRevision(Revision{Number: 1})),
			"empty Option":            put(Option{}),
			"empty Op":                batch(Op{}),
			"OpPut doesn't take":      batch(OpPut("k", "v", WithFence(lock))),
			"Scan doesn't take":       scan,
			"Increment doesn't take":  increment,
		} {
			expectError(t, err, ErrInvalidRequest)
			expectMention(t, err, fact)
		}
		expect(t, f.dials, 0)
		expect(t, WithTTL(1001*time.Millisecond).values.ttl, 2)
	})
}
