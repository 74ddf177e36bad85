package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// A script makes up the history of a store.
type script struct {
	*window
	ledger   *ledger
	revision int64
	keys     []*mvccpb.KeyValue
}

func (s *script) header() *etcdserverpb.ResponseHeader {
	return &etcdserverpb.ResponseHeader{Revision: s.revision}
}

func (s *script) apply(key string) {
	s.revision++
	kv := &mvccpb.KeyValue{Key: []byte(key), CreateRevision: s.revision, ModRevision: s.revision, Version: 1}
	s.keys, s.changes[s.revision] = append(s.keys, kv), []*clientv3.Event{{Kv: kv}}
}

func (s *script) respond(key string, err error) {
	history, now := model.NewAppendableHistory(s.ids), s.now()
	history.AppendPut(key, "", now+3, now+4, &clientv3.PutResponse{Header: s.header()}, err)
	s.add(report.ClientReport{KeyValue: history.Operations()})
}

func (s *script) endWindow() error {
	s.apply(s.prefix + "z")
	s.respond(s.prefix+"z", nil)
	s.last = &clientv3.GetResponse{Header: s.header(), Kvs: s.keys}
	err := s.ledger.check(s.window)
	s.window = newWindow(nil, s.number+1, s.revision)
	return err
}

func TestTheWindowAfterAnUnknownWrite(t *testing.T) {
	*folder = t.TempDir()
	late, key := prefixOf(0)+"late", prefixOf(1)+"a"
	for name, test := range map[string]struct {
		steps   func(*script)
		verdict string
	}{
		"never applied":   {func(s *script) {}, "<nil>"},
		"applied late":    {func(s *script) { s.apply(late) }, "<nil>"},
		"applied twice":   {func(s *script) { s.apply(late); s.apply(late) }, "no request explains"},
		"a lost write":    {func(s *script) { s.respond(key, nil) }, "lacks the acknowledged write"},
		"a lost old key":  {func(s *script) { s.keys = nil }, "its events lead to"},
		"a lost revision": {func(s *script) { s.revision++ }, "has skipped revision"},
		"applied after its error": {func(s *script) {
			s.respond(key, errors.New("timeout"))
			s.apply(key + "2")
			s.respond(key+"2", nil)
			s.apply(key)
			s.keys[1], s.keys[2] = s.keys[2], s.keys[1] // A range is sorted.
		}, "<nil>"},
		"applied before its request": {func(s *script) {
			s.apply(key)
			s.apply(key + "2")
			s.respond(key+"2", nil)
			s.respond(key, errors.New("timeout"))
		}, "linearization: Failure"},
		"a lost event": {func(s *script) {
			s.apply(key)
			s.respond(key, nil)
			s.add(report.ClientReport{Watch: []model.WatchOperation{{
				Request:   model.WatchRequest{Key: key, Revision: s.base + 1},
				Responses: []model.WatchResponse{{IsProgressNotify: true, Revision: s.revision}},
			}}})
		}, "broke Reliable"},
	} {
		s := &script{window: newWindow(nil, 0, 50), ledger: newLedger(), revision: 50}
		s.respond(late, errors.New("timeout"))
		if err := s.endWindow(); err != nil {
			t.Fatal(err)
		}
		test.steps(s)
		if got := fmt.Sprint(s.endWindow()); !strings.Contains(got, test.verdict) {
			t.Errorf("%s: got %q, want %q", name, got, test.verdict)
		}
	}
}
