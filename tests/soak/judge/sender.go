package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/model"
)

const keysPerWindow = 6

// A sender makes one request at a time, and records it. Each put has a new value, so an event names its request.
type sender struct {
	*window
	client    *clientv3.Client
	random    *rand.Rand
	history   *model.AppendableHistory
	seen      int64            // The revision of the last read.
	modified  map[string]int64 // The revision of each key when it was last read.
	lease     int64            // A lease gets one key, and is then revoked.
	leaseUsed bool
}

func (s *sender) key(number int) string { return fmt.Sprint(s.prefix, number%keysPerWindow) }

func (s *sender) read(ctx context.Context, start time.Duration) error {
	key, end := s.key(s.random.Int()), ""
	var revision, limit int64
	if s.random.IntN(2) == 0 {
		key, end, limit = s.prefix, clientv3.GetPrefixRangeEnd(s.prefix), 3*s.random.Int64N(2)
	}
	if s.random.IntN(5) == 0 && s.seen > s.base {
		revision = s.seen - s.random.Int64N(s.seen-s.base)
	}
	response, err := s.client.Get(ctx, key, clientv3.WithRange(end), clientv3.WithRev(revision), clientv3.WithLimit(limit))
	s.history.AppendRange(key, end, revision, limit, false, start, s.now(), response, err)
	if err == nil {
		s.seen = response.Header.Revision
		for _, kv := range response.Kvs {
			s.modified[string(kv.Key)] = kv.ModRevision
		}
	}
	return err
}

func (s *sender) write(ctx context.Context, start time.Duration) error {
	number := s.random.IntN(keysPerWindow)
	key, value := s.key(number), fmt.Sprint(s.ids.NewRequestID())
	switch choice := s.random.IntN(20); {
	case s.leaseUsed:
		response, err := s.client.Revoke(ctx, clientv3.LeaseID(s.lease))
		s.history.AppendLeaseRevoke(s.lease, start, s.now(), response, err)
		s.lease, s.leaseUsed = 0, false
		return err
	case s.lease != 0:
		response, err := s.client.Put(ctx, s.leaseKey(s.lease), value, clientv3.WithLease(clientv3.LeaseID(s.lease)))
		s.history.AppendPutWithLease(s.leaseKey(s.lease), value, s.lease, start, s.now(), response, err)
		s.leaseUsed = true
		return err
	case choice < 1:
		response, err := s.client.Grant(ctx, leaseSeconds)
		if err == nil { // Otherwise no request can use the lease.
			s.history.AppendLeaseGrant(start, s.now(), response, nil)
			s.lease = int64(response.ID)
		}
		return err
	case choice < 3:
		response, err := s.client.Delete(ctx, key)
		s.history.AppendDelete(key, start, s.now(), response, err)
		return err
	case choice < 9:
		unchanged := []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(key), "=", s.modified[key])}
		then := []clientv3.Op{clientv3.OpPut(key, value), clientv3.OpDelete(s.key(number + 1))}
		otherwise := []clientv3.Op{clientv3.OpGet(key)}
		response, err := s.client.Txn(ctx).If(unchanged...).Then(then...).Else(otherwise...).Commit()
		s.history.AppendTxn(unchanged, then, otherwise, start, s.now(), response, err)
		return err
	default:
		// Large values make the members flush, compact and begin new files.
		padded := []byte(value + " ")
		for range 8 << s.random.IntN(12) {
			padded = append(padded, byte('0'+s.random.IntN(64)))
		}
		response, err := s.client.Put(ctx, key, string(padded))
		s.history.AppendPut(key, string(padded), start, s.now(), response, err)
		return err
	}
}
