package kvd

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	pb "kvd/v1"
)

// changes returns a response that puts keys at a revision.
func changes(revision int64, keys ...string) *pb.WatchResponse {
	response := &pb.WatchResponse{Revision: revision, ClusterId: testCluster}
	for _, key := range keys {
		response.Events = append(response.Events, &pb.Event{Type: pb.Event_TYPE_PUT, Pair: &pb.Pair{Key: []byte(key), ModRevision: revision}})
	}
	return response
}

func fragment(revision int64, keys ...string) *pb.WatchResponse {
	response := changes(revision, keys...)
	response.Revision, response.Fragment = revision-1, true
	return response
}

func TestWatchResumesAfterTheLastWholeRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("Watch",
			send(changes(4), changes(5, "a"), fragment(6, "b")).then(broken),
			send(changes(5), fragment(6, "b"), changes(6, "c")),
			compacted)
		w, err := c.WatchPrefix(t.Context(), "")
		check(t, err)
		var keys []string
		for err == nil {
			// Each loop takes one event, so that it also ends in the middle of a revision.
			for event, failure := range w.Events() {
				keys, err = append(keys, event.Key), failure
				break
			}
		}
		expect(t, keys, "[a b c ]")
		expectError(t, err, ErrCompacted)
		r := f.received("Watch")[1].request.(*pb.WatchRequest)
		expect(t, []any{r.GetAfterRevision(), r.ClusterId, r.AllowFragments}, "[5 7 true]")
	})
}

func TestOnlyTheStartOfAWatchTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("Watch", noLeader)
		_, err := c.Watch(t.Context(), "k")
		expectError(t, err, ErrUnavailable)
		f.on("Watch", send(changes(1)), noLeader)
		w, err := c.Watch(t.Context(), "k")
		check(t, err)
		time.AfterFunc(time.Minute, func() { c.Close() })
		for _, err = range w.Events() {
		}
		expectError(t, err, ErrClosed)
	})
}

func TestProbe(t *testing.T) {
	for _, test := range []struct {
		name   string
		probes []step
		want   []int // The number of streams after 3, 5, 9 and 11 seconds.
	}{
		{"answered", []step{succeed}, []int{1, 1, 1, 1}},
		{"rejected", []step{tokenExpired}, []int{1, 1, 1, 1}},
		{"unanswered, so its limit doubles", []step{hang}, []int{1, 2, 2, 3}},
		{"failed by a proxy", []step{broken, succeed}, []int{1, 2, 2, 2}},
	} {
		inFakeTime(t, test.name, func(t *testing.T) {
			f, c := newFake(t)
			f.on("Watch", send(changes(1)).then(hang))
			f.on("BatchGet", test.probes...)
			_, err := c.Watch(t.Context(), "k")
			check(t, err)
			var streams []int
			for _, seconds := range []time.Duration{3, 2, 4, 2} {
				time.Sleep(seconds * time.Second)
				streams = append(streams, len(f.received("Watch")))
			}
			expect(t, streams, test.want)
			expect(t, f.received("Watch")[streams[3]-1].member, streams[3]-1)
			expect(t, f.received("BatchGet")[0].request.(*pb.BatchGetRequest).AllowStale, true)
		})
	}
}

func TestSilentWatchResumes(t *testing.T) {
	inFakeTime(t, "with a limit that doubles until a stream advances", func(t *testing.T) {
		f, c := newFake(t)
		silent := send(changes(1)).then(hang)
		f.on("Watch", silent, silent, send(changes(1), changes(2)).then(hang), silent)
		_, err := c.Watch(t.Context(), "k")
		check(t, err)
		var streams []int
		for _, seconds := range []time.Duration{14, 2, 28, 2, 13, 3} {
			time.Sleep(seconds * time.Second)
			streams = append(streams, len(f.received("Watch")))
		}
		expect(t, streams, "[1 2 2 3 3 4]")
	})
	inFakeTime(t, "but not because its consumer is slow", func(t *testing.T) {
		f, c := newFake(t)
		f.on("Watch", send(changes(1), changes(2, "k")).then(hang))
		_, err := c.Watch(t.Context(), "k")
		check(t, err)
		time.Sleep(time.Minute)
		expect(t, len(f.received("Watch")), 1)
	})
}

func TestWatchesBeyondTheStreamLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("Watch", func(c call) error {
			for c.SendMsg(changes(1)) == nil && sleep(c.Context(), time.Second) {
			}
			return nil
		})
		for range maxStreams + 1 {
			_, err := c.Watch(t.Context(), "k")
			check(t, err)
		}
		expect(t, f.members("Watch"), "[0 0 0 0 0 0 0 0 1]")
	})
}

func TestCacheKeepsItsContentsWhileItReloads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("Scan", send(page(5, true, "b", "a")), noLeader)
		f.on("Watch", send(changes(6, "c"), fragment(7, "half")).then(compacted), send(&pb.WatchResponse{Revision: 2, ClusterId: 8}).then(hang))
		cache, err := c.Cache(t.Context(), "")
		check(t, err)
		time.Sleep(time.Minute)
		pairs, revision := cache.Snapshot()
		expect(t, []any{keysOf(pairs), revision, cache.Age() >= time.Minute}, "[[a b c] 6 true]")
		expectError(t, cache.Err(), ErrUnavailable)

		restored := page(2, true, "z")
		restored.ClusterId = 8
		f.on("Scan", send(restored))
		check(t, cache.WaitFor(t.Context(), Revision{2, 8}))
		pairs, _ = cache.Snapshot()
		expect(t, []any{keysOf(pairs), cache.Age() < time.Minute, cache.Err()}, "[[z] true <nil>]")

		expectError(t, cache.WaitFor(t.Context(), Revision{3, 8}), ErrUnavailable)
		f.on("BatchGet", reject(codes.OutOfRange, pb.ErrorDetails_REASON_OTHER_CLUSTER))
		expectError(t, cache.WaitFor(t.Context(), Revision{1, testCluster}), ErrCompacted)
	})
}

func TestSnapshotsSkipProgressUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, c := newFake(t)
		f.on("Scan", send(page(5, true, "a")))
		f.on("Watch", func(c call) error {
			for _, response := range []*pb.WatchResponse{changes(6), changes(7, "b"), changes(8)} {
				time.Sleep(time.Second)
				c.SendMsg(response)
			}
			return hang(c)
		})
		cache, err := c.Cache(t.Context(), "")
		check(t, err)
		time.AfterFunc(10*time.Second, cache.Close)
		var seen []any
		for pairs, revision := range cache.Snapshots(t.Context()) {
			seen = append(seen, keysOf(pairs), revision)
		}
		expect(t, seen, "[[a] 5 [a b] 7]")
		expectError(t, cache.Err(), ErrClosed)
	})
}

// BenchmarkCacheChange measures what a cache does with one change once it has arrived.
func BenchmarkCacheChange(b *testing.B) {
	for _, size := range []int{1000, 100_000} {
		b.Run(fmt.Sprint(size, "keys"), func(b *testing.B) {
			cache := &Cache{pairs: map[string]Pair{}, advanced: make(chan struct{})}
			events := make([]Event, size)
			for i := range events {
				events[i].Key = fmt.Sprint("/flags/", i)
			}
			cache.apply(context.Background(), events, Revision{})
			for i := 0; b.Loop(); i = (i + 1) % size {
				cache.apply(context.Background(), events[i:i+1], Revision{})
			}
		})
	}
}
