package kvd

import (
	"context"
	"errors"
	"time"

	pb "kvd/v1"
)

// Get reads a key, or fails with [ErrNotFound]. Like all reads, it sees every write that completed before it began.
func (c *Client) Get(ctx context.Context, key string) (Pair, error) {
	response, err := invoke(ctx, c, policy{}, pb.KVClient.Get, &pb.GetRequest{Key: bytesOf(key)})
	if err != nil {
		return Pair{}, err
	}
	return pairOf(response.Pair, response.ClusterId), nil
}

// GetMany reads several keys at one revision. Missing keys are left out of the map.
func (c *Client) GetMany(ctx context.Context, keys ...string) (map[string]Pair, Revision, error) {
	request := &pb.BatchGetRequest{}
	for _, key := range keys {
		request.Keys = append(request.Keys, bytesOf(key))
	}
	response, err := invoke(ctx, c, policy{}, pb.KVClient.BatchGet, request)
	if err != nil {
		return nil, Revision{}, err
	}
	pairs := make(map[string]Pair, len(response.Pairs))
	for _, p := range response.Pairs {
		pairs[textIn(p.Key)] = pairOf(p, response.ClusterId)
	}
	return pairs, Revision{response.Revision, response.ClusterId}, nil
}

// TTL returns the time until a key expires, in whole seconds, and whether it expires at all. It fails with
// [ErrNotFound] if the key doesn't exist.
func (c *Client) TTL(ctx context.Context, key string) (ttl time.Duration, expires bool, err error) {
	response, err := invoke(ctx, c, policy{}, pb.KVClient.GetTtl, &pb.GetTtlRequest{Key: bytesOf(key)})
	if err != nil {
		return 0, false, err
	}
	return time.Duration(response.GetTtlSeconds()) * time.Second, response.TtlSeconds != nil, nil
}

// Scan reads the keys that start with prefix, in key order and all at one revision. It takes [Limit] and [From].
// If ctx has no deadline, the client's timeout applies to each part of the result rather than to the whole.
func (c *Client) Scan(ctx context.Context, prefix string, opts ...Option) ([]Pair, Revision, error) {
	o, err := combine("Scan", limitGroup|fromGroup, opts)
	if err != nil {
		return nil, Revision{}, err
	}
	restart := func() {}
	if _, ok := ctx.Deadline(); !ok {
		timed, reset, stop := withTimer(ctx, c.timeout)
		defer stop()
		ctx, restart = timed, func() { reset(c.timeout) }
	}
	for pause := (backoff{}); ; sleep(ctx, pause.next()) {
		s := scan{first: max(prefix, o.from), end: endOfPrefix(prefix), limit: o.limit, onResponse: restart}
		err := c.retry(ctx, policy{shape: paged}, s.resume)
		if err == nil {
			return s.pairs, s.revision, nil
		}
		if !errors.Is(err, ErrCompacted) {
			return nil, Revision{}, err
		}
	}
}

// A scan is the progress of reading a range at one revision.
type scan struct {
	first, end string
	limit      int
	onResponse func()
	pairs      []Pair
	revision   Revision // Zero until the first response.
}

func (s *scan) resume(ctx context.Context, a *attempt) error {
	span := &pb.Span{First: bytesOf(s.first), End: bytesOf(s.end)}
	if len(s.pairs) > 0 {
		span.First = []byte(s.pairs[len(s.pairs)-1].Key + "\x00")
	}
	request := &pb.ScanRequest{Range: &pb.ScanRequest_Span{Span: span}, Revision: s.revision.Number, ClusterId: s.revision.Cluster}
	if s.limit > 0 {
		if request.Limit = int64(s.limit - len(s.pairs)); request.Limit <= 0 {
			return nil
		}
	}
	stream, err := a.conn.kv.Scan(ctx, request)
	if err != nil {
		return err
	}
	for {
		response, err := receive(a, stream)
		if err != nil {
			return err
		}
		s.onResponse()
		s.revision = Revision{response.Revision, response.ClusterId}
		for _, p := range response.Pairs {
			s.pairs = append(s.pairs, pairOf(p, response.ClusterId))
		}
		// Only this field proves that the result is complete, because a proxy can end a stream without an error.
		if response.More != nil {
			_, _ = receive(a, stream) // Take the end of the stream, so that returning doesn't reset it.
			return nil
		}
	}
}

// endOfPrefix returns the first key after those with the prefix, or "" if there is none.
func endOfPrefix(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			return prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return ""
}
