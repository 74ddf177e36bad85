package main

import (
	"context"
	"regexp"
	"sync"
	"time"
)

// A tally counts the outcomes of one measurement.
type tally struct {
	mutex   sync.Mutex
	start   time.Time
	Label   string         `json:"label"` // Tells the measurements of one program apart.
	Served  int            `json:"served"`
	Errors  map[string]int `json:"errors"`
	Seconds float64        `json:"seconds"`
	Note    string         `json:"note"`
}

func newTally(label string) *tally {
	return &tally{start: time.Now(), Label: label, Errors: map[string]int{}}
}

// Numbers and addresses would make each error text unique.
var numbers = regexp.MustCompile(`\d[\d.:]{3,}`)

func (t *tally) add(err error) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if err == nil {
		t.Served++
	} else {
		t.Errors[numbers.ReplaceAllString(err.Error(), "N")]++
	}
}

// measure reports the outcomes and the duration of `work`. The script adds what the members have used.
func measure(label string, work func(context.Context, *tally)) {
	ask("begin", nil)
	ctx, cancel := context.WithTimeout(context.Background(), *patience)
	defer cancel()
	t := newTally(label)
	work(ctx, t)
	t.Seconds = time.Since(t.start).Seconds()
	ask("end", nil)
	ask("report", t)
}

// together starts `count` goroutines at the same moment, and waits for them.
func together(count int, work func(i int)) {
	var group sync.WaitGroup
	start := make(chan struct{})
	for i := range count {
		group.Go(func() {
			<-start
			work(i)
		})
	}
	close(start)
	group.Wait()
}

// prepare runs the steps of a set-up, at most `width` at a time, so that they reach no limit.
func prepare(steps, width int, step func(i int) error) {
	together(width, func(first int) {
		for i := first; i < steps; i += width {
			check(step(i))
		}
	})
}

// A call is what the caller with the number `i` does.
type call func(ctx context.Context, c *client, i int) error

// atOnce measures `count` simultaneous calls, which share the clients evenly.
func atOnce(count int, clients []*client, do call) {
	measure("", func(ctx context.Context, t *tally) {
		var started sync.WaitGroup
		started.Add(count)
		closeGate()
		all(func() {
			together(count, func(i int) {
				started.Done()
				t.add(do(ctx, clients[i%len(clients)], i))
			})
		}, func() {
			started.Wait()
			t.start = openGate()
		})
	})
}

func all(works ...func()) { together(len(works), func(i int) { works[i]() }) }
