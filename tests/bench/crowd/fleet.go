package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// The fleet of fleet.py, which describes it.
const (
	fleetSize    = 1000
	sharedKeys   = 500
	ownKeys      = 10
	valueBytes   = 500
	leaseSeconds = 30
	lockNames    = 250
	lockPeriod   = 10 * time.Second // The mean time between two locks of an agent.
	retryPause   = 100 * time.Millisecond
	changes      = 5000 // Writes before each restart. No agent watches them, so its watches resume in the past.
	sharedFolder = "/shared/"
	marker       = "marker" // A key in each watched folder. Its value is the number of the newest event.
)

type fleet struct {
	agents []*agent
	event  int

	mutex   sync.Mutex
	current *tally // Collects the errors until the next report.
}

type agent struct {
	fleet  *fleet
	number int

	mutex sync.Mutex
	seen  map[string]int // The newest marker of each folder.
	since time.Time      // When `seen` last changed.
}

func ownFolder(agent int) string { return key("/agent/", agent) + "/" }

func runFleet() {
	debug.SetGCPercent(400) // Real agents do not collect their garbage on the processors of the members.
	f := &fleet{current: newTally("")}
	for i := range scaled(fleetSize) {
		f.agents = append(f.agents, &agent{fleet: f, number: i, seen: map[string]int{}})
		fill(ownFolder(i), ownKeys, valueBytes)
	}
	fill(sharedFolder, sharedKeys, valueBytes)
	// The markers must not wait for gRPC's pause between attempts to connect.
	check(admin.Close())
	quick := backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second}
	admin = newClient(members(), grpc.WithConnectParams(grpc.ConnectParams{Backoff: quick, MinConnectTimeout: time.Minute}))

	f.measure("start", func() {}, func() {
		for _, a := range f.agents {
			go a.run()
		}
	})
	for member := range 3 {
		f.restart("rolling", "stop", member)
	}
	f.restart("all", "stop", 0, 1, 2)
	f.restart("crash", "kill", 0, 1, 2)
}

func (f *fleet) restart(phase, verb string, members ...int) {
	prepare(scaled(changes), 100, func(i int) error {
		name := key("/status/", i%len(f.agents))
		persist(func(error) {}, func() error { return errorOf(admin.Put(forever, name, "busy")) })
		return nil
	})
	f.measure(phase, func() { ask(verb, members) }, func() { ask("start", members) })
}

// measure reports how long after `start` each agent has seen the markers that were written after it.
func (f *fleet) measure(phase string, stop, start func()) {
	ask("begin", nil)
	stopping, used := time.Now(), processorTime()
	stop()
	started := time.Now()
	start()
	f.event++
	ctx, cancel := context.WithTimeout(forever, *patience)
	defer cancel()
	f.writeMarkers(ctx)
	written := time.Since(started)
	times := []float64{}
	for _, a := range f.agents {
		if since, ok := a.await(ctx, f.event); ok {
			times = append(times, since.Sub(started).Seconds())
		}
	}
	slices.Sort(times)
	used = processorTime() - used
	ask("end", nil)
	// A restart ends only when the member serves, as in a StatefulSet. Late errors belong to this event too.
	ask("await_serving", nil)
	time.Sleep(time.Second)
	if phase == "crash" {
		time.Sleep(leaseSeconds * time.Second / 3) // An agent notices a lost lease only at its next renewal.
	}
	f.mutex.Lock()
	errors := f.current.Errors
	f.current = newTally("")
	f.mutex.Unlock()
	ask("report", map[string]any{"phase": phase, "agents": len(f.agents), "times": times, "errors": errors,
		"stop_seconds": started.Sub(stopping).Seconds(), "write_seconds": written.Seconds(), "agent_seconds": used.Seconds()})
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// writeMarkers starts another attempt every 250 ms, because a write can hang for seconds during an election.
func (f *fleet) writeMarkers(ctx context.Context) {
	puts := []clientv3.Op{clientv3.OpPut(sharedFolder+marker, strconv.Itoa(f.event))}
	for i := range f.agents {
		puts = append(puts, clientv3.OpPut(ownFolder(i)+marker, strconv.Itoa(f.event)))
	}
	batches := slices.Collect(slices.Chunk(puts, 128))
	together(len(batches), func(i int) {
		ctx, done := context.WithCancel(ctx)
		defer done()
		for ctx.Err() == nil {
			go func() {
				if errorOf(admin.Txn(ctx).Then(batches[i]...).Commit()) == nil {
					done()
				}
			}()
			select {
			case <-ctx.Done():
			case <-time.After(250 * time.Millisecond):
			}
		}
	})
}

// persist repeats `work` until it succeeds.
func persist(onError func(error), work func() error) {
	for err := work(); err != nil; err = work() {
		onError(err)
		time.Sleep(retryPause)
	}
}

func (a *agent) persist(what string, work func() error) {
	persist(func(err error) {
		a.fleet.mutex.Lock()
		defer a.fleet.mutex.Unlock()
		a.fleet.current.add(fmt.Errorf("%s: %w", what, err))
	}, work)
}

// dialService connects to a random member that listens, like a Service of Kubernetes.
func dialService(ctx context.Context, _ string) (socket net.Conn, err error) {
	for _, member := range rand.Perm(len(members())) {
		if socket, err = dial(ctx, members()[member]); err == nil {
			break
		}
	}
	return socket, err
}

func (a *agent) run() {
	c := newClient(members()[:1], grpc.WithContextDialer(dialService))
	go a.persist("cache", func() error { return a.listAndWatch(c, sharedFolder) })
	go a.persist("cache", func() error { return a.listAndWatch(c, ownFolder(a.number)) })
	a.persist("lease", func() error { return a.work(c) })
}

// listAndWatch returns only after an error.
func (a *agent) listAndWatch(c *client, folder string) error {
	list, err := c.Get(forever, folder, prefix)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(forever)
	defer cancel()
	changes := c.Watch(ctx, folder, prefix, clientv3.WithRev(list.Header.Revision+1))
	for _, pair := range list.Kvs {
		a.note(folder, pair)
	}
	for {
		events, err := next(ctx, changes)
		if err != nil {
			return err
		}
		for _, event := range events {
			a.note(folder, event.Kv)
		}
	}
}

func (a *agent) note(folder string, pair *mvccpb.KeyValue) {
	if !strings.HasSuffix(string(pair.Key), marker) {
		return
	}
	a.mutex.Lock()
	defer a.mutex.Unlock()
	if event := must(strconv.Atoi(string(pair.Value))); event > a.seen[folder] {
		a.seen[folder], a.since = event, time.Now()
	}
}

// await returns when the agent had seen both markers of an event.
func (a *agent) await(ctx context.Context, event int) (time.Time, bool) {
	for ; ; time.Sleep(10 * time.Millisecond) {
		a.mutex.Lock()
		since, current := a.since, min(a.seen[sharedFolder], a.seen[ownFolder(a.number)]) >= event
		a.mutex.Unlock()
		if current || ctx.Err() != nil {
			return since, current
		}
	}
}

// work takes a lock at once, and then from time to time. It returns only after an error.
func (a *agent) work(c *client) error {
	session, err := concurrency.NewSession(c, concurrency.WithTTL(leaseSeconds))
	if err != nil {
		return err
	}
	defer session.Close() // Frees its lock, if only the client has given up the lease.
	for session.Ctx().Err() == nil {
		mutex := concurrency.NewMutex(session, key("/lock/", rand.IntN(lockNames)))
		for _, step := range []func(context.Context) error{mutex.Lock, mutex.Unlock} {
			a.persist("lock", func() error {
				if err := step(session.Ctx()); session.Ctx().Err() == nil {
					return err
				}
				return nil
			})
		}
		select {
		case <-session.Done():
		case <-time.After(rand.N(2 * lockPeriod)):
		}
	}
	return errors.New("the lease was lost")
}
