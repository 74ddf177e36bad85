package kvd

import (
	"context"
	"errors"

	pb "kvd/v1"
)

// Put sets a key's value, and returns the key's new revision. It takes [WithFence], one of [IfRevision] and
// [IfAbsent], and one of [WithTTL], [KeepTTL] and [WithLease]. Without one of the last three, the key won't expire,
// even if it had a TTL.
func (c *Client) Put(ctx context.Context, key, value string, opts ...Option) (Revision, error) {
	o, err := combine("Put", expiryGroups|conditionGroup|fenceGroup, opts)
	if err != nil {
		return Revision{}, err
	}
	modRevision, cluster := o.conditionFields()
	var response *pb.PutResponse
	if o.ttl != 0 || o.keepTTL {
		request := &pb.PutWithTtlRequest{Key: bytesOf(key), Value: bytesOf(value), IfModRevision: modRevision,
			ClusterId: cluster, Fence: o.fence.field(), Expiry: &pb.PutWithTtlRequest_TtlSeconds{TtlSeconds: o.ttl}}
		if o.keepTTL {
			request.Expiry = &pb.PutWithTtlRequest_KeepTtl{KeepTtl: true}
		}
		response, err = write(ctx, c, o, pb.KVClient.PutWithTtl, request, &request.WriteId)
	} else {
		request := &pb.PutRequest{Key: bytesOf(key), Value: bytesOf(value), IfModRevision: modRevision,
			ClusterId: cluster, Fence: o.fence.field()}
		if o.lease != nil {
			request.LeaseId = o.lease.id
		}
		response, err = write(ctx, c, o, pb.KVClient.Put, request, &request.WriteId)
	}
	return Revision{response.GetRevision(), response.GetClusterId()}, err
}

// Delete deletes a key, and returns whether it existed and, if so, the revision of the deletion. It takes [IfRevision]
// and [WithFence].
func (c *Client) Delete(ctx context.Context, key string, opts ...Option) (bool, Revision, error) {
	o, err := combine("Delete", conditionGroup|fenceGroup, opts)
	if err != nil {
		return false, Revision{}, err
	}
	request := &pb.DeleteRequest{Key: bytesOf(key), Fence: o.fence.field()}
	request.IfModRevision, request.ClusterId = o.conditionFields()
	response, err := write(ctx, c, o, pb.KVClient.Delete, request, &request.WriteId)
	if !response.GetDeleted() {
		return false, Revision{}, err
	}
	return true, Revision{response.Revision, response.ClusterId}, nil
}

// DeletePrefix atomically deletes the keys that start with prefix, which must not be empty, and returns their number.
// It takes [WithFence].
func (c *Client) DeletePrefix(ctx context.Context, prefix string, opts ...Option) (int64, error) {
	o, err := combine("DeletePrefix", fenceGroup, opts)
	if err != nil {
		return 0, err
	}
	request := &pb.DeletePrefixRequest{Prefix: bytesOf(prefix), Fence: o.fence.field()}
	response, err := write(ctx, c, o, pb.KVClient.DeletePrefix, request, &request.WriteId)
	return response.GetDeleted(), err
}

// Increment atomically adds delta to a decimal 64-bit integer, and returns the sum. A missing key counts as 0, and an
// existing key keeps its expiry. It takes [WithFence].
func (c *Client) Increment(ctx context.Context, key string, delta int64, opts ...Option) (int64, error) {
	o, err := combine("Increment", fenceGroup, opts)
	if err != nil {
		return 0, err
	}
	request := &pb.IncrementRequest{Key: bytesOf(key), Delta: &delta, Fence: o.fence.field()}
	response, err := write(ctx, c, o, pb.KVClient.Increment, request, &request.WriteId)
	return response.GetValue(), err
}

// Update replaces a key's value with the result of change, and returns the new value and its revision. If another
// write gets in between, it reads the key and calls change again, so change should have no side effects. An error
// from change is returned as it is. The key keeps its expiry. Update takes [WithFence].
func (c *Client) Update(ctx context.Context, key string, change func(value string, exists bool) (string, error), opts ...Option) (string, Revision, error) {
	if _, err := combine("Update", fenceGroup, opts); err != nil {
		return "", Revision{}, err
	}
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	for pause := (backoff{}); ; {
		old, err := c.Get(ctx, key)
		exists := err == nil
		if !exists && !errors.Is(err, ErrNotFound) {
			return "", Revision{}, err
		}
		value, err := change(old.Value, exists)
		if err != nil {
			return "", Revision{}, err
		}
		putOptions := append([]Option{IfRevision(old.Revision)}, opts...)
		if old.Expires {
			putOptions = append(putOptions, KeepTTL())
		}
		revision, err := c.Put(ctx, key, value, putOptions...)
		if err == nil {
			return value, revision, nil
		}
		if !errors.Is(err, ErrConditionFailed) && !errors.Is(err, ErrNotFound) {
			return "", Revision{}, err
		}
		if !sleep(ctx, pause.next()) {
			return "", Revision{}, interrupted(ctx, "; other writes kept changing the key")
		}
	}
}

func (o options) conditionFields() (modRevision *int64, cluster uint64) {
	if o.condition == nil {
		return nil, 0
	}
	return &o.condition.Number, o.condition.Cluster
}

// write applies a request exactly once, provided that the lease and lock in o still count as held.
func write[Request, Response any](ctx context.Context, c *Client, o options, method rpc[Request, *Response], request Request, id **pb.WriteId) (*Response, error) {
	for _, lease := range [...]*Lease{o.fence.lease(), o.lease} {
		if lease != nil && !lease.Held() {
			return nil, lease.Err()
		}
	}
	response, err := invokeOnce(ctx, c, policy{tracksDoubt: true}, method, request, id)
	if err == nil {
		return response, nil
	}
	switch reason := reasonOf(err); {
	case reason == pb.ErrorDetails_REASON_LOCK_LOST && o.fence != nil:
		o.fence.lose("the cluster rejected its fence")
		return nil, alsoMatching(err, ErrLeaseLost)
	case reason == pb.ErrorDetails_REASON_LEASE_NOT_FOUND && o.lease != nil:
		o.lease.lose(expiredOrRevoked)
		return nil, o.lease.Err()
	case reason == pb.ErrorDetails_REASON_OTHER_CLUSTER:
		// The key isn't the one that the caller read, so a compare-and-swap loop should read it again.
		return nil, alsoMatching(err, ErrConditionFailed)
	}
	return nil, err
}

func alsoMatching(err, match error) error {
	e := newError(textOf(err), err, match)
	if original, ok := errors.AsType[*Error](err); ok {
		e.Details = original.Details
	}
	return e
}
