package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

const (
	allWindows       = "/soak/"
	windowLength     = 10 * time.Second
	enough           = 100 // A window goes on until it has this many reads, writes and watch events, each.
	keptWindows      = 12  // The keys of older windows are deleted.
	clientsPerMember = 2
	pace             = 70 * time.Millisecond
	requestTimeout   = 3 * time.Second
	patience         = 2 * time.Minute // For progress of the cluster, and for Porcupine.
	leaseSeconds     = 30 * 24 * 3600  // In etcd's model, leases do not expire.
)

// A cluster has a client of each user for each member.
type cluster struct {
	app, root []*clientv3.Client
	serving   atomic.Int64 // The member that has responded last.
}

// retry tries one member after the other, until a request succeeds.
func (c *cluster) retry(what string, request func(context.Context, *clientv3.Client) error) (err error) {
	for began := time.Now(); time.Since(began) < patience; time.Sleep(pace) {
		member := c.serving.Load()
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		err = request(ctx, c.root[member])
		cancel()
		if err == nil {
			return nil
		}
		c.serving.Store((member + 1) % int64(len(c.root)))
	}
	return fmt.Errorf("no member could %s within %v: %w", what, patience, err)
}

func (c *cluster) readAll() (response *clientv3.GetResponse, err error) {
	err = c.retry("read all keys", func(ctx context.Context, root *clientv3.Client) (err error) {
		response, err = root.Get(ctx, allWindows, clientv3.WithPrefix())
		return err
	})
	return response, err
}

// A summary is what the report needs of a window.
type summary struct {
	Reads, Writes, Events int
	Unknown               int // Writes that got an error or no response.
	Applied               int // Such writes that took effect in this window.
	Late                  int // Those of Applied that an earlier window has sent.
	QuotaRefusals         int
	Microseconds          map[int64][]int64      // The latency of each successful request, by Unix second.
	Began, Ended          float64                // The clients have run between these moments.
	Successes             []map[string][]float64 // For each member, the moments of its "reads", "writes" and "events".
	Errors                []failure
}

type failure struct {
	Member  int
	Sent    float64
	Text    string
	Timeout bool
}

// moment returns the Unix time in seconds.
func moment() float64 { return float64(time.Now().UnixMilli()) / 1000 }

func (s *summary) noteSuccess(member int, what string) {
	s.Successes[member][what] = append(s.Successes[member][what], moment())
}

// A window is the requests for the keys of one new prefix. It covers the revisions after base, up to that of last.
type window struct {
	*cluster
	number  int
	prefix  string
	base    int64
	began   time.Time
	ids     identity.Provider
	last    *clientv3.GetResponse       // All keys, read after the clients have stopped.
	changes map[int64][]*clientv3.Event // By revision.

	mutex   sync.Mutex
	reports []report.ClientReport
	summary summary
}

func prefixOf(number int) string { return fmt.Sprintf("%s%06d/", allWindows, number) }

func newWindow(c *cluster, number int, base int64) *window {
	return &window{
		cluster: c, number: number, prefix: prefixOf(number), base: base, began: time.Now(),
		ids: identity.NewIDProvider(), changes: map[int64][]*clientv3.Event{},
		summary: summary{Microseconds: map[int64][]int64{}, Errors: []failure{}},
	}
}

func (w *window) now() time.Duration       { return time.Since(w.began) }
func (w *window) oldestKept() string       { return prefixOf(max(0, w.number-keptWindows)) }
func (w *window) leaseKey(id int64) string { return fmt.Sprintf("%slease-%x", w.prefix, id) }

func (w *window) locked(work func()) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	work()
}

func (w *window) run() (err error) {
	ctx, stop := context.WithCancel(context.Background())
	var group sync.WaitGroup
	w.summary.Began = moment()
	for range w.app {
		w.summary.Successes = append(w.summary.Successes, map[string][]float64{})
	}
	for member := range w.app {
		group.Go(func() { w.keepWatching(ctx, member) })
		for i := range clientsPerMember {
			random := rand.New(rand.NewPCG(*seed, uint64(w.number<<16|member<<8|i)))
			group.Go(func() { w.send(ctx, member, random) })
		}
	}
	group.Go(func() { w.maintain(ctx) })
	s, least := &w.summary, 0
	// If a window ended during an outage, no client would run while its last read waits.
	for writes, serves := 0, false; w.now() < patience && (w.now() < windowLength || least < enough || !serves); {
		time.Sleep(100 * time.Millisecond)
		w.locked(func() { least, serves, writes = min(s.Reads, s.Writes, s.Events), s.Writes > writes, s.Writes })
	}
	s.Ended = moment()
	stop()
	group.Wait()
	if least < enough {
		return fmt.Errorf("only %d reads, %d writes and %d events in %v; a window needs %d of each",
			s.Reads, s.Writes, s.Events, patience, enough)
	}
	if w.last, err = w.readAll(); err != nil {
		return err
	}
	return w.readChanges()
}

// maintain bounds the store. It ignores errors, because the next window does the same.
// It also sends two puts that must be refused. If one is applied, the ledger finds a revision without a request.
func (w *window) maintain(ctx context.Context) {
	member := w.serving.Load()
	w.root[member].Delete(ctx, allWindows, clientv3.WithRange(w.oldestKept()))
	w.root[member].Compact(ctx, w.base)
	w.app[member].Put(ctx, "/forbidden", "")
	if _, err := w.root[member].Put(ctx, "/full/second", ""); strings.Contains(fmt.Sprint(err), "quota exceeded") {
		w.locked(func() { w.summary.QuotaRefusals++ })
	}
}

func (w *window) readChanges() error {
	seen, end := w.base, w.last.Header.Revision
	if end <= seen {
		return fmt.Errorf("the store is at revision %d after acknowledged writes", end)
	}
	return w.retry("send the window's events", func(ctx context.Context, root *clientv3.Client) error {
		for response := range root.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(seen+1)) {
			for _, event := range response.Events {
				seen = event.Kv.ModRevision
				w.changes[seen] = append(w.changes[seen], event)
			}
			if err := response.Err(); err != nil || seen >= end {
				return err
			}
		}
		return fmt.Errorf("the watch has ended at revision %d of %d", seen, end)
	})
}

// keepWatching records each watch that ends as an error, and replaces it.
func (w *window) keepWatching(ctx context.Context, member int) {
	for ctx.Err() == nil {
		if err := w.watch(ctx, member); ctx.Err() == nil {
			ended := failure{Member: member, Sent: moment(), Text: fmt.Sprint("the watch has ended: ", err)}
			w.locked(func() { w.summary.Errors = append(w.summary.Errors, ended) })
			time.Sleep(500 * time.Millisecond)
		}
	}
}

// watch records one watch. etcd's client resumes it after a broken connection.
func (w *window) watch(ctx context.Context, member int) (err error) {
	watch := model.WatchOperation{Request: model.WatchRequest{
		Key: w.prefix, Revision: w.base + 1, WithPrefix: true, WithProgressNotify: true, WithPrevKV: true,
	}}
	for response := range w.app[member].Watch(ctx, w.prefix, clientv3.WithRev(w.base+1), clientv3.WithPrefix(),
		clientv3.WithProgressNotify(), clientv3.WithPrevKV()) {
		// A member that lags may report progress from before the window.
		if err = response.Err(); err == nil && (len(response.Events) > 0 || response.Header.Revision >= w.base) {
			watch.Responses = append(watch.Responses, client.ToWatchResponse(response, w.began))
			w.locked(func() {
				w.summary.Events += len(response.Events)
				if len(response.Events) > 0 {
					w.summary.noteSuccess(member, "events")
				}
			})
		}
	}
	w.add(report.ClientReport{Watch: []model.WatchOperation{watch}})
	return err
}

func (w *window) add(r report.ClientReport) {
	r.ClientID = w.ids.NewClientID()
	w.locked(func() { w.reports = append(w.reports, r) })
}

// send records random requests to one member. etcd's RecordingClient would do that, but it has no TLS and no login.
func (w *window) send(running context.Context, member int, random *rand.Rand) {
	s := sender{window: w, client: w.app[member], random: random, history: model.NewAppendableHistory(w.ids),
		seen: w.base, modified: map[string]int64{}}
	for running.Err() == nil {
		request, count, what := s.read, &w.summary.Reads, "reads"
		if random.IntN(2) == 0 {
			request, count, what = s.write, &w.summary.Writes, "writes"
		}
		ctx, cancel := context.WithTimeout(running, requestTimeout)
		start, sent := w.now(), moment()
		err := request(ctx, start)
		latency, second := w.now()-start, time.Now().Unix()
		cancel()
		w.locked(func() {
			if err == nil {
				*count++
				w.summary.noteSuccess(member, what)
				w.serving.Store(int64(member))
				w.summary.Microseconds[second] = append(w.summary.Microseconds[second], latency.Microseconds())
			} else if running.Err() == nil {
				// The member knows the deadline too, and may report its end first.
				timeout := latency > requestTimeout*9/10
				w.summary.Errors = append(w.summary.Errors, failure{member, sent, err.Error(), timeout})
			}
		})
		// The clients wake at common moments, so that their requests overlap despite the low rate.
		time.Sleep(pace - w.now()%pace + time.Duration(random.IntN(2000))*time.Microsecond)
	}
	w.add(report.ClientReport{KeyValue: s.history.Operations()})
}

func (w *window) save() {
	text, err := json.Marshal(map[string]any{"began": w.began, "base": w.base, "clients": w.reports, "changes": w.changes})
	must(err)
	must(os.WriteFile(filepath.Join(*folder, "window.json"), text, 0o644))
}
