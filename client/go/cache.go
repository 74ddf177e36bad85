package kvd

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	pb "kvd/v1"
)

// A Cache is a local copy of the keys under a prefix. It moves from one whole revision to the next, and its reads
// never wait for the cluster. During an outage it keeps its contents, so check [Cache.Age] if stale data matters.
// It is safe for concurrent use.
type Cache struct {
	client *Client
	prefix string
	ctx    context.Context // Ends when the cache or its client is closed.
	close  context.CancelCauseFunc

	mu       sync.RWMutex
	pairs    map[string]Pair
	revision Revision
	changes  uint64        // Counts updates of pairs. The revision also advances when other keys change.
	advanced chan struct{} // Closed and replaced at each update.
	updated  instant
	err      error
}

// Cache loads the keys that start with prefix, and keeps them current until the cache or the client is closed. After
// a compaction or a restore it reloads them automatically. ctx only limits the first load.
func (c *Client) Cache(ctx context.Context, prefix string) (*Cache, error) {
	cache := &Cache{client: c, prefix: prefix, advanced: make(chan struct{})}
	if err := cache.load(ctx); err != nil {
		return nil, err
	}
	cache.ctx, cache.close = context.WithCancelCause(c.ctx)
	go cache.run()
	return cache, nil
}

// Get returns a key's pair, and whether it exists. key is the full key, including the prefix.
func (c *Cache) Get(key string) (Pair, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	pair, ok := c.pairs[key]
	return pair, ok
}

// GetMany returns several keys at one revision. Missing keys are left out of the map.
func (c *Cache) GetMany(keys ...string) (map[string]Pair, Revision) {
	found := make(map[string]Pair, len(keys))
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, key := range keys {
		if pair, ok := c.pairs[key]; ok {
			found[key] = pair
		}
	}
	return found, c.revision
}

// Len returns the number of keys.
func (c *Cache) Len() int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return len(c.pairs)
}

// Revision returns the revision that the contents are from.
func (c *Cache) Revision() Revision {
	revision, _, _ := c.position()
	return revision
}

// Age returns the time since a member last updated or confirmed the contents. Members confirm them about every 5
// seconds, so a much higher age means that the cache is cut off.
func (c *Cache) Age() time.Duration {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.updated.elapsed()
}

// Err returns why the cache isn't being updated at the moment, or nil. It keeps trying unless that is [ErrClosed].
func (c *Cache) Err() error {
	if err := context.Cause(c.ctx); err != nil {
		return err
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.err
}

// Snapshot returns a copy of the contents in key order, and their revision.
func (c *Cache) Snapshot() ([]Pair, Revision) {
	pairs, revision, _ := c.snapshot()
	return pairs, revision
}

// Snapshots yields a snapshot now and after each change, until ctx ends or the cache is closed. Changes that arrive
// while the loop's body runs are combined into one snapshot.
func (c *Cache) Snapshots(ctx context.Context) iter.Seq2[[]Pair, Revision] {
	return func(yield func([]Pair, Revision) bool) {
		for {
			pairs, revision, seen := c.snapshot()
			if !yield(pairs, revision) || !c.await(ctx, func(_ Revision, changes uint64) bool { return changes != seen }) {
				return
			}
		}
	}
}

// WaitFor waits until the cache has reached a revision, so that you can read your own write from it. A revision that
// changed no key under the prefix can take about 5 seconds to arrive. One from before a restore fails with
// [ErrCompacted].
func (c *Cache) WaitFor(ctx context.Context, target Revision) error {
	ctx, cancel := c.client.withTimeout(ctx)
	defer cancel()
	sameCluster := func(r Revision) bool { return r.Cluster == target.Cluster || r.Cluster == 0 || target.Cluster == 0 }
	for {
		start := c.Revision()
		if sameCluster(start) && start.Number >= target.Number {
			return nil
		}
		if !sameCluster(start) {
			// Either the target or the cache is from before a restore. The cluster rejects this read in the first case.
			request := &pb.BatchGetRequest{ClusterId: target.Cluster}
			if _, err := invoke(ctx, c.client, policy{}, pb.KVClient.BatchGet, request); err != nil {
				return err
			}
		}
		if !c.await(ctx, func(r Revision, _ uint64) bool { return r != start }) {
			if c.ctx.Err() != nil {
				return c.Err()
			}
			return interrupted(ctx, fmt.Sprintf("; the cache is at revision %v and has not reached %v", start, target))
		}
	}
}

// Close stops the updates. The last contents stay readable.
func (c *Cache) Close() { c.close(newError("the cache is closed", ErrClosed)) }

func (c *Cache) position() (Revision, uint64, <-chan struct{}) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.revision, c.changes, c.advanced
}

// await waits until done is true, and returns false if ctx ends or the cache is closed first.
func (c *Cache) await(ctx context.Context, done func(revision Revision, changes uint64) bool) bool {
	for ctx.Err() == nil && c.ctx.Err() == nil {
		revision, changes, advanced := c.position()
		if done(revision, changes) {
			return true
		}
		select {
		case <-advanced:
		case <-ctx.Done():
		case <-c.ctx.Done():
		}
	}
	return false
}

func (c *Cache) snapshot() ([]Pair, Revision, uint64) {
	c.mu.RLock()
	pairs := slices.AppendSeq(make([]Pair, 0, len(c.pairs)), maps.Values(c.pairs))
	revision, changes := c.revision, c.changes
	c.mu.RUnlock()
	slices.SortFunc(pairs, func(a, b Pair) int { return strings.Compare(a.Key, b.Key) })
	return pairs, revision, changes
}

func (c *Cache) run() {
	hasGap := false
	for pause := (backoff{}); c.ctx.Err() == nil; sleep(c.ctx, pause.next()) {
		if hasGap {
			if err := c.load(c.ctx); err != nil {
				c.setError(err)
				continue
			}
		}
		err := c.client.follow(c.ctx, &follower{request: prefixRequest(c.prefix), after: new(c.Revision()),
			deliver: c.apply, onFailure: func(f *failure) { c.setError(f.asError()) }})
		hasGap = errors.Is(err, ErrCompacted)
	}
}

// load builds a new map, so that readers see the old contents until the new ones are complete.
func (c *Cache) load(ctx context.Context) error {
	scanned, revision, err := c.client.Scan(ctx, c.prefix)
	if err != nil {
		return err
	}
	pairs := make(map[string]Pair, len(scanned))
	for _, pair := range scanned {
		pairs[pair.Key] = pair
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pairs = pairs
	c.changes++
	c.advanceTo(revision)
	return nil
}

func (c *Cache) apply(_ context.Context, events []Event, revision Revision) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, event := range events {
		if event.Deleted {
			delete(c.pairs, event.Key)
		} else {
			c.pairs[event.Key] = event.Pair
		}
		c.changes++
	}
	c.advanceTo(revision)
	return true
}

func (c *Cache) advanceTo(revision Revision) {
	c.revision, c.updated, c.err = revision, now(), nil
	close(c.advanced)
	c.advanced = make(chan struct{})
}

func (c *Cache) setError(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
}
