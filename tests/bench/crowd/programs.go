package main

import (
	"context"
	"errors"

	"go.etcd.io/etcd/client/v3/concurrency"
)

// The crowds that follow an outage or a deployment.
var outages = []program{
	{"lists", "50 clients list 10 000 keys of 500 B", one, crowd(50, 50, keys(10_000, 500), get("list/", prefix))},
	{"large-event", "1 000 clients watch one key; one put of 500 kB", one, broadcast(1000, 1000, 500_000)},
	{"resume", "400 watchers of quiet keys; 40 000 other changes; a restart", one, resume(400, 40_000)},
	{"resume-more", "2 000 watchers of quiet keys; 200 000 other changes; a restart", one, resume(2000, 200_000)},
	{"free-locks", "3 000 different free locks", one, locks(3000, ownLock, lockAndUnlock)},
	{"deletions", "3 000 deletions of a prefix with one key", one, deletions(3000)},
	{"distant-deletions", "1 000 such deletions, with 20 ms between members", distant, deletions(1000)},
	{"busy-leases", "30 sessions of 3 s, while root deletes a million keys (needs --memory=0)", three, busyLeases},
}

func crowd(callers, connections int, setUp func(), do call) func() {
	return func() {
		setUp()
		atOnce(scaled(callers), connect(scaled(connections)), do)
	}
}

func keys(count, size int) func() { return func() { fill("list/", scaled(count), size) } }

func putKey(times, size int) func(context.Context) error {
	return func(ctx context.Context) (err error) {
		for i := 0; i < times && err == nil; i++ {
			_, err = admin.Put(ctx, "key", value(size))
		}
		return err
	}
}

func broadcast(watchers, connections, size int) func() {
	return func() {
		deliver(watch(scaled(watchers), connect(scaled(connections)), named("key")), 1, putKey(1, size))
	}
}

// After the restart, each watch resumes at the revision of its creation. Then its key changes.
func resume(watchers, changes int) func() {
	return func() {
		nodes := scaled(watchers)
		config := func(i int) string { return key("/node/", i) + "/config" }
		watches := watch(nodes, connect(nodes), config)
		prepare(scaled(changes), 200, func(i int) error {
			return errorOf(admin.Put(forever, key("/node/", i%nodes)+"/status", value(100)))
		})
		ask("stop", []int{0})
		deliver(watches, 1, func(ctx context.Context) (err error) {
			ask("start", []int{0})
			for i := 0; i < nodes && err == nil; i++ {
				_, err = admin.Put(ctx, config(i), "new")
			}
			return err
		})
	}
}

func ownLock(i int) string { return key("lock/", i) }

func locks(callers int, name func(i int) string, take func(context.Context, *concurrency.Session, string) error) func() {
	return func() {
		clients, sessions := connect(scaled(100)), make([]*concurrency.Session, scaled(callers))
		prepare(len(sessions), 50, func(i int) (err error) {
			sessions[i], err = concurrency.NewSession(clients[i%len(clients)])
			return err
		})
		atOnce(len(sessions), clients, func(ctx context.Context, _ *client, i int) error {
			return take(ctx, sessions[i], name(i))
		})
	}
}

func deletions(callers int) func() {
	return func() {
		fill("job/", scaled(callers), 100)
		atOnce(scaled(callers), connect(scaled(100)), func(ctx context.Context, c *client, i int) error {
			return errorOf(c.Delete(ctx, key("job/", i), prefix))
		})
	}
}

func busyLeases() {
	fill("list/", scaled(1_000_000), 10)
	var sessions []*concurrency.Session
	for _, c := range connect(30) {
		sessions = append(sessions, must(concurrency.NewSession(c, concurrency.WithTTL(3))))
	}
	measure("", func(ctx context.Context, t *tally) {
		t.add(errorOf(admin.Delete(ctx, "list/", prefix)))
		for _, session := range sessions {
			select {
			case <-session.Done():
				t.add(errors.New("the session has ended"))
			default:
				t.add(errorOf(admin.KeepAliveOnce(ctx, session.Lease())))
			}
		}
	})
}
