package kvd

import (
	"context"

	pb "kvd/v1"
)

// An Op is a write or a condition in a [Client.Batch].
type Op struct {
	key     string
	write   *pb.BatchRequest_Write // Nil for a check.
	options options
	err     error
}

// OpPut sets a key's value. It takes the options of [Client.Put], except that a fence belongs to the whole batch.
func OpPut(key, value string, opts ...Option) Op {
	o, err := combine("OpPut", expiryGroups|conditionGroup, opts)
	put := &pb.BatchRequest_Put{Key: bytesOf(key), Value: bytesOf(value)}
	switch {
	case o.ttl != 0:
		put.Expiry = &pb.BatchRequest_Put_TtlSeconds{TtlSeconds: o.ttl}
	case o.keepTTL:
		put.Expiry = &pb.BatchRequest_Put_KeepTtl{KeepTtl: true}
	case o.lease != nil:
		put.Expiry = &pb.BatchRequest_Put_LeaseId{LeaseId: o.lease.id}
	}
	return Op{key, &pb.BatchRequest_Write{Operation: &pb.BatchRequest_Write_Put{Put: put}}, o, err}
}

// OpDelete deletes a key. It takes [IfRevision].
func OpDelete(key string, opts ...Option) Op {
	o, err := combine("OpDelete", conditionGroup, opts)
	deletion := &pb.BatchRequest_Write_Delete{Delete: &pb.BatchRequest_Delete{Key: bytesOf(key)}}
	return Op{key, &pb.BatchRequest_Write{Operation: deletion}, o, err}
}

// OpCheck makes the batch depend on a key that it doesn't write. The condition is [IfRevision] or [IfAbsent].
func OpCheck(key string, condition Option) Op {
	o, err := combine("OpCheck", conditionGroup, []Option{condition})
	return Op{key, nil, o, err}
}

// Batch applies all writes at one revision if all conditions hold, and otherwise fails with [ErrConditionFailed] and
// changes nothing. It needs at least one write, and may write each key only once. It takes [WithFence].
func (c *Client) Batch(ctx context.Context, ops []Op, opts ...Option) (Revision, error) {
	o, err := combine("Batch", fenceGroup, opts)
	if err != nil {
		return Revision{}, err
	}
	request := &pb.BatchRequest{Fence: o.fence.field()}
	for _, op := range ops {
		if op.err != nil {
			return Revision{}, op.err
		}
		if op.write == nil && op.options.condition == nil {
			return Revision{}, invalid("Batch doesn't take an empty Op")
		}
		if lease := op.options.lease; lease != nil && !lease.Held() {
			return Revision{}, lease.Err()
		}
		if op.write != nil {
			request.Writes = append(request.Writes, op.write)
		}
		modRevision, cluster := op.options.conditionFields()
		if modRevision != nil {
			request.Conditions = append(request.Conditions, &pb.BatchRequest_Condition{Key: bytesOf(op.key), ModRevision: *modRevision})
		}
		if request.ClusterId == 0 {
			request.ClusterId = cluster
		} else if cluster != 0 && cluster != request.ClusterId {
			return Revision{}, newError("the batch has revisions from two clusters; read the keys again", ErrCompacted, ErrConditionFailed)
		}
	}
	response, err := write(ctx, c, o, pb.KVClient.Batch, request, &request.WriteId)
	return Revision{response.GetRevision(), response.GetClusterId()}, err
}
