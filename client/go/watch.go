package kvd

import (
	"cmp"
	"context"
	"iter"
	"time"

	"google.golang.org/grpc/status"

	pb "kvd/v1"
)

// An Event is a change to one key. For a deletion or an expiry, only Key and Revision are set in the Pair.
type Event struct {
	Pair
	Deleted bool
}

// A Watch delivers changes in order and exactly once, and resumes automatically on another member.
type Watch struct {
	ctx     context.Context // Its cause is why the watch ended.
	end     context.CancelCauseFunc
	batches chan []Event
	pending []Event // The rest of the batch that Events is delivering.
}

// Watch watches one key until ctx ends or the watch is closed. No change after it returns is missed. It takes
// [After], and fails if the watch can't be established within the client's timeout.
func (c *Client) Watch(ctx context.Context, key string, opts ...Option) (*Watch, error) {
	return c.watch(ctx, keyRequest(key), opts)
}

// WatchPrefix is like [Client.Watch] for all keys that start with prefix.
func (c *Client) WatchPrefix(ctx context.Context, prefix string, opts ...Option) (*Watch, error) {
	return c.watch(ctx, prefixRequest(prefix), opts)
}

func (c *Client) watch(ctx context.Context, request *pb.WatchRequest, opts []Option) (*Watch, error) {
	o, err := combine("Watch", afterGroup, opts)
	if err != nil {
		return nil, err
	}
	w := &Watch{batches: make(chan []Event)}
	w.ctx, w.end = either(ctx, c.ctx)
	timeout := time.AfterFunc(c.timeout, func() { w.end(context.DeadlineExceeded) })
	defer timeout.Stop()
	established := false
	result := make(chan error, 1)
	f := &follower{request: request, after: o.after}
	f.deliver = func(ctx context.Context, events []Event, _ Revision) bool {
		if !established {
			if !timeout.Stop() {
				<-ctx.Done()
				return false
			}
			established = true
			result <- nil
		}
		if len(events) > 0 {
			select {
			case w.batches <- events:
			case <-ctx.Done():
				return false
			}
		}
		return true
	}
	go func() {
		err := c.follow(w.ctx, f)
		w.end(err)
		if !established {
			result <- err
		}
	}()
	if err := <-result; err != nil {
		return nil, err
	}
	return w, nil
}

// Events yields each change, and finally the error that ended the watch: [ErrCompacted] if it would have to skip
// changes, [ErrClosed], the context's error, or a rejection such as [ErrPermissionDenied].
//
// Leaving the loop doesn't close the watch, and a later loop continues with the next event. Only one loop may run at
// a time.
func (w *Watch) Events() iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		for w.ctx.Err() == nil || len(w.pending) > 0 {
			if len(w.pending) == 0 {
				select {
				case w.pending = <-w.batches:
				case <-w.ctx.Done():
					continue
				}
			}
			event := w.pending[0]
			w.pending = w.pending[1:]
			if !yield(event, nil) {
				return
			}
		}
		yield(Event{}, context.Cause(w.ctx))
	}
}

// Close ends the watch. Any goroutine may call it.
func (w *Watch) Close() { w.end(newError("the watch is closed", ErrClosed)) }

func keyRequest(key string) *pb.WatchRequest {
	return &pb.WatchRequest{Target: &pb.WatchRequest_Key{Key: bytesOf(key)}, AllowFragments: true}
}

func prefixRequest(prefix string) *pb.WatchRequest {
	return &pb.WatchRequest{Target: &pb.WatchRequest_Prefix{Prefix: bytesOf(prefix)}, AllowFragments: true}
}

// A follower is the state of a watch across streams. Watches, caches and locks all use it.
type follower struct {
	request *pb.WatchRequest
	after   *Revision // The last revision that was delivered, or nil to start from now.
	// deliver gets whole revisions, or no events as a progress update. It may return false once its context has
	// ended, and then gets the same events again from the next stream.
	deliver   func(context.Context, []Event, Revision) bool
	onFailure func(*failure)
}

// follow runs until ctx ends or the watch can't be resumed, so it always returns an error.
func (c *Client) follow(ctx context.Context, f *follower) error {
	return c.retry(ctx, policy{shape: waiting, onFailure: f.onFailure}, f.resume)
}

func (f *follower) resume(ctx context.Context, a *attempt) error {
	if f.after != nil {
		f.request.Start = &pb.WatchRequest_AfterRevision{AfterRevision: f.after.Number}
		f.request.ClusterId = f.after.Cluster
	}
	stream, err := a.conn.kv.Watch(ctx, f.request)
	if err != nil {
		return err
	}
	cluster := f.request.ClusterId
	var events []Event
	for {
		response, err := receive(a, stream)
		if err != nil {
			return err
		}
		cluster = cmp.Or(response.ClusterId, cluster)
		for _, e := range response.Events {
			events = append(events, Event{pairOf(e.Pair, cluster), e.Type == pb.Event_TYPE_DELETE})
		}
		if response.Fragment {
			continue
		}
		revision := Revision{response.Revision, cluster}
		if !f.deliver(ctx, events, revision) {
			return status.FromContextError(ctx.Err()).Err()
		}
		f.after, events = &revision, nil
	}
}
