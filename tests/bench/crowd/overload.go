package main

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	loadTime       = 3 * time.Second
	connectionsMax = 500 // Further callers share these connections.
)

// Clients that repeat a request without a pause, also after an error.
var overloads = []program{
	{"overload-gets", "more and more clients get one key", one, overload(1, get(key("list/", 0)), 4, 16, 64, 256)},
	{"overload-puts", "more and more clients put 256 B", one, overload(0, put(256), 16, 64, 256, 1024)},
	{"overload-lists", "more and more clients list 500 keys", one, overload(500, discardedList, 1, 4, 16, 64)},
	{"overload-long-lists", "the same with 10 000 keys", one, overload(10_000, discardedList, 1, 2, 4, 8, 50)},
	{"short-reads", "a get and a list of 10 keys, while 50 clients list 10 000 keys", one, shortReads},
}

// repeat makes calls for `loadTime`, and waits for the last ones.
func repeat(ctx context.Context, t *tally, callers int, clients []*client, do call) {
	end := time.Now().Add(loadTime)
	together(callers, func(i int) {
		for time.Now().Before(end) {
			t.add(do(ctx, clients[i%len(clients)], i))
		}
	})
}

// overload measures the rate for each count of callers, and then for ten times the count that saturates the member.
// That is the lowest count that reaches 0.9 of the best rate.
func overload(keys int, do call, counts ...int) func() {
	return func() {
		fill("list/", keys, 500)
		var clients []*client
		var rates []float64
		step := func(callers int, verdict func(rate float64) string) {
			clients = append(clients, connect(max(0, min(callers, connectionsMax)-len(clients)))...)
			measure(fmt.Sprint(callers, " clients"), func(ctx context.Context, t *tally) {
				repeat(ctx, t, callers, clients, do)
				rate := float64(t.Served) / time.Since(t.start).Seconds()
				rates = append(rates, rate)
				t.Note = fmt.Sprintf("%.0f a second%s", rate, verdict(rate))
			})
		}
		for _, count := range counts {
			step(scaled(count), func(float64) string { return "" })
		}
		best := slices.Max(rates)
		saturating := scaled(counts[slices.IndexFunc(rates, func(rate float64) bool { return rate >= 0.9*best })])
		step(10*saturating, func(rate float64) string {
			return fmt.Sprintf("; **%.2f of the best rate**, at ten times the saturating clients", rate/max(best, rate))
		})
	}
}

func shortReads() {
	fill("list/", scaled(10_000), 500)
	fill("few/", 10, 500)
	listers, reader := connect(scaled(50)), connect(1)[0]
	probe := func(ctx context.Context, t *tally, do call) string {
		var times []time.Duration
		for end := time.Now().Add(loadTime); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			start := time.Now()
			if err := do(ctx, reader, 0); err != nil {
				t.add(fmt.Errorf("a short read: %w", err))
			}
			times = append(times, time.Since(start).Round(100*time.Microsecond))
		}
		slices.Sort(times)
		return fmt.Sprintf("median %v, longest %v", times[len(times)/2], slices.Max(times))
	}
	for _, callers := range []int{0, len(listers)} {
		measure(fmt.Sprint(callers, " long lists"), func(ctx context.Context, t *tally) {
			var gets, lists string
			all(func() { repeat(ctx, t, callers, listers, discardedList) },
				func() { gets = probe(ctx, t, get(key("few/", 0))) },
				func() { lists = probe(ctx, t, get("few/", prefix)) })
			t.Note = fmt.Sprintf("get: %s; short list: %s", gets, lists)
		})
	}
}

// discardedList does not decode its response, because this process would then be slower than the member.
func discardedList(ctx context.Context, c *client, _ int) error {
	request := &pb.RangeRequest{Key: []byte("list/"), RangeEnd: []byte("list0")}
	return c.ActiveConnection().Invoke(ctx, "/etcdserverpb.KV/Range", request, &emptypb.Empty{},
		grpc.MaxCallRecvMsgSize(math.MaxInt32))
}
