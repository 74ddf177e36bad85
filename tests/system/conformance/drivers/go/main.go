// The conformance driver of the Go library. tests/system/conformance/README.md describes its protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"time"

	"kvd"
)

type request struct {
	ID                                  json.RawMessage
	Op, Name, Key, Value, Prefix, Fence string
	TTL, Wait                           *float64
}

type reply map[string]any

// A holder is a lease or a lock.
type holder interface {
	Held() bool
	Done() <-chan struct{}
	Release(context.Context) error
}

type driver struct {
	kv      *kvd.Client
	handles sync.Map // Leases, locks and caches by name.
	output  sync.Mutex
}

func main() {
	kv, err := kvd.Connect("")
	if err != nil {
		log.Fatal(err)
	}
	defer kv.Close()
	d := &driver{kv: kv}
	for input := json.NewDecoder(os.Stdin); ; {
		var r request
		if err := input.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		go func() {
			if result, err := d.run(context.Background(), r); err != nil {
				d.print(reply{"id": r.ID, "error": kindOf(err), "message": err.Error()})
			} else {
				d.print(reply{"id": r.ID, "result": result})
			}
		}()
	}
}

func (d *driver) run(ctx context.Context, r request) (any, error) {
	var options []kvd.Option
	if r.TTL != nil {
		options = append(options, kvd.WithTTL(seconds(*r.TTL)))
	}
	if r.Fence != "" {
		options = append(options, kvd.WithFence(handle[*kvd.Lock](d, r.Fence)))
	}
	switch r.Op {
	case "put":
		revision, err := d.kv.Put(ctx, r.Key, r.Value, options...)
		return revision.Number, err
	case "create":
		_, err := d.kv.Put(ctx, r.Key, r.Value, append(options, kvd.IfAbsent())...)
		return true, err
	case "get":
		pair, err := d.kv.Get(ctx, r.Key)
		if errors.Is(err, kvd.ErrNotFound) {
			return nil, nil
		}
		return pair.Value, err
	case "delete":
		existed, _, err := d.kv.Delete(ctx, r.Key, options...)
		return existed, err
	case "increment":
		return d.kv.Increment(ctx, r.Key, 1, options...)
	case "append":
		add := func(value string, _ bool) (string, error) { return value + r.Value, nil }
		_, _, err := d.kv.Update(ctx, r.Key, add, options...)
		return true, err
	case "scan":
		pairs, _, err := d.kv.Scan(ctx, r.Prefix)
		return valuesOf(pairs), err
	case "watch":
		watch, err := d.kv.WatchPrefix(ctx, r.Prefix)
		if err == nil {
			go d.printEvents(r.Name, watch)
		}
		return true, err
	case "lease":
		lease, err := d.kv.Lease(ctx, seconds(*r.TTL))
		if err == nil {
			d.handles.Store(r.Name, lease)
			_, err = d.kv.Put(ctx, r.Key, r.Value, kvd.WithLease(lease))
		}
		return true, err
	case "lock":
		return d.lock(ctx, r, options)
	case "held":
		return handle[holder](d, r.Name).Held(), nil
	case "await_loss":
		<-handle[holder](d, r.Name).Done()
		return true, nil
	case "release":
		return true, handle[holder](d, r.Name).Release(ctx)
	case "cache":
		cache, err := d.kv.Cache(ctx, r.Prefix)
		if err == nil {
			d.handles.Store(r.Name, cache)
		}
		return true, err
	case "snapshot":
		pairs, _ := handle[*kvd.Cache](d, r.Name).Snapshot()
		return valuesOf(pairs), nil
	}
	return nil, fmt.Errorf("unknown op %q", r.Op)
}

func (d *driver) lock(ctx context.Context, r request, options []kvd.Option) (any, error) {
	acquire := d.kv.Lock
	if r.Wait != nil && *r.Wait == 0 {
		acquire = d.kv.TryLock
	} else if r.Wait != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, seconds(*r.Wait))
		defer cancel()
	}
	lock, err := acquire(ctx, r.Key, options...)
	if err != nil {
		return nil, err
	}
	d.handles.Store(r.Name, lock)
	return lock.Token(), nil
}

func (d *driver) printEvents(name string, watch *kvd.Watch) {
	for event, err := range watch.Events() {
		switch {
		case errors.Is(err, kvd.ErrClosed): // The driver is exiting.
		case err != nil:
			d.print(reply{"watch": name, "error": kindOf(err), "message": err.Error()})
		case event.Deleted:
			d.print(reply{"watch": name, "key": event.Key, "value": nil, "revision": event.Revision.Number})
		default:
			d.print(reply{"watch": name, "key": event.Key, "value": event.Value, "revision": event.Revision.Number})
		}
	}
}

func (d *driver) print(r reply) {
	d.output.Lock()
	defer d.output.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(r); err != nil {
		log.Fatal(err)
	}
}

func handle[T any](d *driver, name string) T {
	stored, _ := d.handles.Load(name)
	found, ok := stored.(T)
	if !ok {
		log.Fatalf("the scenario uses the handle %q, which doesn't exist or has another type", name)
	}
	return found
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

func valuesOf(pairs []kvd.Pair) map[string]string {
	values := map[string]string{}
	for _, pair := range pairs {
		values[pair.Key] = pair.Value
	}
	return values
}

// kinds is ordered, because some errors match two. OutcomeUnknown is last, so that a scenario fails if it ever does.
var kinds = []struct {
	name string
	err  error
}{
	{"Unavailable", kvd.ErrUnavailable},
	{"Unauthenticated", kvd.ErrUnauthenticated},
	{"PermissionDenied", kvd.ErrPermissionDenied},
	{"Compacted", kvd.ErrCompacted},
	{"ConditionFailed", kvd.ErrConditionFailed},
	{"LockHeld", kvd.ErrLockHeld},
	{"LockLost", kvd.ErrLockLost},
	{"Unsupported", kvd.ErrUnsupported},
	{"InvalidRequest", kvd.ErrInvalidRequest},
	{"OutcomeUnknown", kvd.ErrOutcomeUnknown},
}

func kindOf(err error) string {
	for _, kind := range kinds {
		if errors.Is(err, kind.err) {
			return kind.name
		}
	}
	return "Other"
}
