package main

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
)

// A change is a put or a deletion of one key. A request and its revision have the same first change.
type change = model.EtcdOperation

func put(key string, value model.ValueOrHash) change {
	return change{Type: model.PutOperation, Put: model.PutOptions{Key: key, Value: value}}
}

func deletion(key string) change {
	return change{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: key}}
}

func changeOf(event *clientv3.Event) change {
	if event.Type == clientv3.EventTypeDelete {
		return deletion(string(event.Kv.Key))
	}
	return put(string(event.Kv.Key), model.ToValueOrHash(string(event.Kv.Value)))
}

func (w *window) firstChange(op porcupine.Operation) (first change, isWrite bool) {
	switch request := op.Input.(model.EtcdRequest); request.Type {
	case model.LeaseRevoke:
		return deletion(w.leaseKey(request.LeaseRevoke.LeaseID)), true
	case model.Txn:
		first = request.Txn.OperationsOnSuccess[0]
		first.Put.LeaseID = 0
		return first, true
	}
	return first, false
}

// A ledger is the state that passes from one window to the next.
type ledger struct {
	keys    map[string]*mvccpb.KeyValue
	unknown map[change]int // Writes with an unknown outcome. Each may still take effect once.
}

func newLedger() *ledger { return &ledger{map[string]*mvccpb.KeyValue{}, map[change]int{}} }

func (l *ledger) check(w *window) error {
	acknowledged, err := l.enterWrites(w)
	if err != nil {
		return err
	}
	persisted, err := l.explainRevisions(w, acknowledged)
	if err != nil {
		return err
	}
	for _, kv := range w.last.Kvs {
		if expected := l.keys[string(kv.Key)]; !proto.Equal(kv, expected) {
			return fmt.Errorf("the store has %.200v, but its events lead to %.200v", kv, expected)
		}
	}
	if len(w.last.Kvs) != len(l.keys) {
		return fmt.Errorf("the store has %d keys, but its events lead to %d", len(w.last.Kvs), len(l.keys))
	}
	w.addBoundaries()
	w.shiftRevisions()
	return w.validate(persisted)
}

// enterWrites returns the revisions that acknowledged writes have made, and notes the other writes as unknown.
func (l *ledger) enterWrites(w *window) (map[int64]bool, error) {
	acknowledged := map[int64]bool{}
	for _, r := range w.reports {
		for _, op := range r.KeyValue {
			first, isWrite := w.firstChange(op)
			response := op.Output.(model.MaybeEtcdResponse)
			events, txn := w.changes[response.Revision], response.Txn
			switch {
			case !isWrite:
			case response.Error != "":
				l.unknown[first]++
				w.summary.Unknown++
			case txn != nil && (txn.Failure || first.Type == model.DeleteOperation && txn.Results[0].Deleted == 0):
			case len(events) > 0 && changeOf(events[0]) == first:
				acknowledged[response.Revision] = true
			case txn != nil: // A revoked lease may have had no key.
				return nil, fmt.Errorf("revision %d lacks the acknowledged write %+v", response.Revision, first)
			}
		}
	}
	return acknowledged, nil
}

// explainRevisions finds the request of each revision. It returns what etcd's tests read from etcd's log.
func (l *ledger) explainRevisions(w *window, acknowledged map[int64]bool) (persisted []model.EtcdRequest, _ error) {
	applied := map[change][]int64{}
	for revision := w.base + 1; revision <= w.last.Header.Revision; revision++ {
		events := w.changes[revision]
		if len(events) == 0 {
			return nil, fmt.Errorf("a watch of all keys has skipped revision %d", revision)
		}
		var changes []change
		isCleanup := true
		for _, event := range events {
			key, deleted := string(event.Kv.Key), event.Type == clientv3.EventTypeDelete
			changes = append(changes, changeOf(event))
			isCleanup = isCleanup && deleted && allWindows <= key && key < w.oldestKept()
			if l.keys[key] = event.Kv; deleted {
				delete(l.keys, key)
			}
		}
		isOutside := !strings.HasPrefix(string(events[0].Kv.Key), w.prefix)
		if first := changes[0]; !acknowledged[revision] && !isCleanup {
			if l.unknown[first] == 0 {
				return nil, fmt.Errorf("no request explains revision %d: %+v", revision, changes)
			}
			l.unknown[first]--
			applied[first] = append(applied[first], revision)
			w.summary.Applied++
			if isOutside {
				w.summary.Late++
			}
		}
		if isOutside {
			changes = []change{w.addPlaceholder(revision)}
		}
		persisted = append(persisted, model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{OperationsOnSuccess: changes}})
	}
	w.resolveUnknownWrites(applied)
	return persisted, nil
}

// resolveUnknownWrites gives each unknown write the revision that it has made, and drops the others. That only takes
// explanations away. Otherwise the search may place such a write too early, and backtrack through the whole window.
func (w *window) resolveUnknownWrites(applied map[change][]int64) {
	isUnknown := func(op porcupine.Operation) bool { return op.Output.(model.MaybeEtcdResponse).Error != "" }
	var unknown []*porcupine.Operation
	for _, r := range w.reports {
		for i, op := range r.KeyValue {
			if isUnknown(op) {
				unknown = append(unknown, &r.KeyValue[i])
			}
		}
	}
	// Two deletions of a key are alike. The earlier one can explain each revision that the later one can.
	slices.SortFunc(unknown, func(a, b *porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	for _, op := range unknown {
		if first, _ := w.firstChange(*op); len(applied[first]) > 0 {
			op.Output = model.MaybeEtcdResponse{Persisted: true, PersistedRevision: applied[first][0]}
			op.Return = max(op.Return, w.now().Nanoseconds())
			applied[first] = applied[first][1:]
		}
	}
	for i, r := range w.reports {
		w.reports[i].KeyValue = slices.DeleteFunc(r.KeyValue, isUnknown)
	}
}

// addPlaceholder tells the model of a revision that has changed only keys of earlier windows.
func (w *window) addPlaceholder(revision int64) change {
	history, value := model.NewAppendableHistory(w.ids), fmt.Sprint(revision)
	response := &clientv3.PutResponse{Header: &etcdserverpb.ResponseHeader{Revision: revision}}
	history.AppendPut("outside", value, 3*time.Nanosecond, w.now(), response, nil)
	w.add(report.ClientReport{KeyValue: history.Operations()})
	return put("outside", model.ToValueOrHash(value))
}

// addBoundaries records what the reads of all keys before and after the window have shown of its prefix.
func (w *window) addBoundaries() {
	before := &clientv3.GetResponse{Header: &etcdserverpb.ResponseHeader{Revision: w.base}}
	after := &clientv3.GetResponse{Header: w.last.Header}
	for _, kv := range w.last.Kvs {
		if strings.HasPrefix(string(kv.Key), w.prefix) {
			after.Kvs = append(after.Kvs, kv)
			after.Count++
		}
	}
	history, end, now := model.NewAppendableHistory(w.ids), clientv3.GetPrefixRangeEnd(w.prefix), w.now()
	history.AppendRange(w.prefix, end, 0, 0, false, 1, 2, before, nil)
	history.AppendRange(w.prefix, end, 0, 0, false, now, now+1, after, nil)
	w.add(report.ClientReport{KeyValue: history.Operations()})
}

// shiftRevisions makes the window begin at revision 1, as etcd's model does.
func (w *window) shiftRevisions() {
	shift := func(revision *int64) {
		if *revision != 0 {
			*revision -= w.base - 1
		}
	}
	shiftKeys := func(kvs []model.KeyValue) {
		for i := range kvs {
			shift(&kvs[i].ModRevision)
		}
	}
	for _, r := range w.reports {
		for i, op := range r.KeyValue {
			request, response := op.Input.(model.EtcdRequest), op.Output.(model.MaybeEtcdResponse)
			if request.Range != nil {
				shift(&request.Range.Revision)
				shiftKeys(response.Range.KVs)
			}
			if request.Txn != nil {
				for j := range request.Txn.Conditions {
					shift(&request.Txn.Conditions[j].ExpectedRevision)
				}
			}
			if response.Txn != nil {
				for _, result := range response.Txn.Results {
					shiftKeys(result.KVs)
				}
			}
			shift(&response.Revision)
			shift(&response.PersistedRevision)
			r.KeyValue[i].Output = response
		}
		for i, watch := range r.Watch {
			shift(&r.Watch[i].Request.Revision)
			for j, response := range watch.Responses {
				shift(&watch.Responses[j].Revision)
				for k, event := range response.Events {
					shift(&response.Events[k].Revision)
					if event.PrevValue != nil {
						shift(&event.PrevValue.ModRevision)
					}
				}
			}
		}
	}
}

func (w *window) validate(persisted []model.EtcdRequest) error {
	logger, err := zap.NewProduction(zap.IncreaseLevel(zap.ErrorLevel), zap.AddStacktrace(zap.FatalLevel))
	must(err)
	result := validate.ValidateAndReturnVisualize(logger, validate.Config{}, w.reports, persisted, patience)
	if search := result.Linearization; search.Status == validate.Failure {
		must(porcupine.VisualizePath(search.Model, search.Info, filepath.Join(*folder, "window.html")))
	}
	// result.Error() would accept a validator that has not run.
	for _, part := range []validate.Result{result.Assumptions, result.Linearization.Result, result.Watch, result.Serializable} {
		if part.Status != validate.Success {
			return fmt.Errorf("etcd's validators have not passed: %v", result.Error())
		}
	}
	return nil
}
