package main

import (
	"context"
	"encoding/json"
	"io"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

var (
	few  = folder{"few/", 100, usualSize} // Rows only read this folder and the next one.
	many = folder{"many/", 10_000, usualSize}
	own  = folder{count: 100, size: usualSize} // Each row gets its own copy.

	firstKey = list(clientv3.WithFirstKey()...)
)

// The rows share a store, unless they run alone. So reads come first, and the rows that write much or compact come last.
// Defragment has no row, because it does nothing in kvd.
var matrixRows = []row{
	{Name: "get", About: "Get one key", in: many, do: getKey()},
	{Name: "get-missing", About: "Get a missing key", in: many, do: getMissing},
	{Name: "get-serializable", About: "Get one key, serializable", in: many, do: getKey(clientv3.WithSerializable())},
	{Name: "get-past", About: "Get one key at a past revision", in: own, setUp: overwrite, do: getPast},
	{Name: "get-1mb", About: "Get 1 MB", Must: 1.2, in: folder{count: 1, size: MB}, do: getKey()},
	{Name: "list-100", About: "List 100 keys", in: few, do: list()},
	{Name: "list-10k", About: "List 10,000 keys", in: many, do: list()},
	{Name: "list-stream", About: "List 10,000 keys with RangeStream", in: many, do: listByStream},
	{Name: "list-page", About: "List a page of 500 out of 10,000 keys", in: many, do: list(clientv3.WithLimit(500))},
	{Name: "list-count", About: "Count 10,000 keys", in: many, do: list(clientv3.WithCountOnly())},
	{Name: "list-names", About: "List the names of 10,000 keys", in: many, do: list(clientv3.WithKeysOnly())},
	{Name: "list-sorted", About: "List 100 keys, sorted by revision", in: few, do: list(clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend))},
	{Name: "list-descending", About: "List the last 10 of 10,000 keys, descending", in: many, do: list(clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend), clientv3.WithLimit(10))},
	{Name: "list-filtered", About: "List the newest of 10,000 keys with a filter", in: many, setUp: findNewest, do: listNewest},
	{Name: "list-first", About: "The first of 10,000 keys", in: many, do: firstKey},
	{Name: "txn-read", About: "Txn: compare one key, get three", in: many, do: readInTxn},
	{Name: "watch-create", About: "Create and cancel a watch", setUp: openWatch, do: createWatch},
	{Name: "watch-history", About: "Watch: catch up on 5,000 events", setUp: makeEvents, do: catchUp},
	{Name: "watch-history-key", About: "Watch: catch up on one of 5,000 events", setUp: makeEvents, do: catchUpOnKey},
	{Name: "member-list", About: "MemberList", do: listMembers},
	{Name: "status", About: "Status", do: readStatus},
	{Name: "alarm", About: "List the alarms", do: listAlarms},
	{Name: "hash", About: "HashKV", in: many, do: hashStore},
	{Name: "snapshot", About: "Snapshot", in: many, do: downloadSnapshot},
	{Name: "lease-renew", About: "Renew a lease with a separate call", setUp: grantLease, do: renewLease},
	{Name: "lease-stream", About: "Renew a lease on an open stream", setUp: openRenewals, do: renewOnStream},
	{Name: "lease-keys", About: "TimeToLive with 100 keys", setUp: attachKeys, do: keysOfLease},
	{Name: "lease-list", About: "List 1,000 leases", setUp: grantLeases, do: allLeases},

	{Name: "put", About: "Put a new key", Writes: true, do: putNew(usualSize)},
	{Name: "put-prev", About: "Overwrite a key, with prev_kv", Writes: true, in: own, do: putAgain},
	{Name: "put-lease", About: "Put a key with a lease", Writes: true, setUp: grantLease, do: putWithLease},
	{Name: "delete", About: "Delete one key", Writes: true, before: fillSubfolder(1), do: deleteKey()},
	{Name: "delete-prev", About: "Delete one key, with prev_kv", Writes: true, before: fillSubfolder(1), do: deleteKey(clientv3.WithPrevKV())},
	{Name: "delete-prefix", About: "Delete a prefix with 100 keys", Writes: true, before: fillSubfolder(100), do: deleteSubfolder},
	{Name: "txn-swap", About: "Txn: compare and swap", Writes: true, do: compareAndSwap},
	{Name: "txn-create", About: "Txn: create a key", Writes: true, do: createKey},
	{Name: "watch-event", About: "Put a key, and wait for its event", Writes: true, setUp: openWatch, do: putAndAwait},
	{Name: "lease-grant", About: "Grant and revoke a lease", Writes: true, do: grantAndRevoke},
	{Name: "lease-revoke", About: "Revoke a lease with 100 keys", Writes: true, before: leaseWithKeys, do: revokeLease},
	{Name: "mutex", About: "Go's Mutex: lock and unlock", Writes: true, setUp: openSession, do: useMutex},
	{Name: "election", About: "Go's Election: campaign, proclaim, resign", Writes: true, setUp: openSession, do: useElection},
	{Name: "lock-service", About: "Lock service: lock and unlock", Writes: true, setUp: openSession, do: useLockService},
	{Name: "election-service", About: "Election service: campaign, leader, resign", Writes: true, setUp: grantLease, do: useElectionService},
	{Name: "queue-loop", About: "Queue: put, first key, delete", Writes: true, do: passItem},
	{Name: "role", About: "Add, get and delete a role", Writes: true, do: useRole},
	{Name: "txn-128", About: "Txn: 128 puts", Writes: true, do: putMany},
	{Name: "put-16kb", About: "Put 16 kB", Writes: true, do: putNew(16 * kB)},
	{Name: "delete-10k", About: "Delete a prefix with 10,000 keys", Must: 1.2, Writes: true, before: fillSubfolder(10_000), do: deleteSubfolder},
	{Name: "compact", About: "Compact 1,000 old versions, physically", Writes: true, setUp: compactAll, before: makeVersions, do: compactVersions},
	{Name: "put-1mb", About: "Put 1 MB", Must: 1.2, Writes: true, do: putNew(MB)},

	{Name: "queue-new", About: "First key of a new queue", Alone: true, setUp: usedQueue(0), do: firstKey},
	{Name: "queue-15k", About: "First key after 15,000 compacted items", Must: 1.3, Alone: true, setUp: usedQueue(1), do: firstKey},
	{Name: "queue-120k", About: "First key after 8 × 15,000 compacted items", Must: 1.3, Alone: true, setUp: usedQueue(8), do: firstKey},
	{Name: "queue-loop-used", About: "Queue: put, first key, delete after 50,000 items", Alone: true, Writes: true, setUp: deletedKeys, do: passItem},
	{Name: "deleted-list", About: "List 10 keys among 50,000 deleted ones", Must: 3, Alone: true, in: folder{count: 10, size: usualSize}, setUp: deletedKeys, do: list()},
	{Name: "deleted-mutex", About: "Go's Mutex among 50,000 deleted keys", Must: 3, Alone: true, Writes: true, setUp: steps(deletedKeys, openSession), do: useMutex},
	{Name: "deleted-delete", About: "Delete a prefix with only 50,000 deleted keys", Alone: true, Writes: true, setUp: deletedKeys, do: deleteFolder},
	{Name: "versions-list", About: "List 100 keys with 300 versions each", Must: 1.2, Alone: true, setUp: versions(100, 300), do: list()},
	{Name: "versions-compacted", About: "List 100 keys after compacting 300 versions of each", Alone: true, setUp: steps(versions(100, 300), func(s *scene) { s.compact(s.now()) }), do: list()},
	{Name: "versions-files", About: "List 100 keys that changed between 20 snapshots", Alone: true, setUp: versionsInFiles, do: list()},
	{Name: "versions-get", About: "Get the first of 2,000 versions of a key", Alone: true, in: folder{count: 1, size: usualSize}, setUp: versions(1, 2000), do: getPast},
	{Name: "past-list", About: "List 50,000 keys before they were overwritten", Must: 1.1, Alone: true, in: overwritten, setUp: overwrite, do: listPast()},
	{Name: "past-shuffled", About: "List 50,000 keys before scattered overwrites", Alone: true, in: overwritten, setUp: overwriteShuffled, do: listPast()},
	{Name: "past-deleted", About: "List 50,000 keys before their prefix was deleted", Alone: true, in: overwritten, setUp: deleteLater, do: listPast()},
	{Name: "past-names", About: "Names of 50,000 keys before they were overwritten", Must: 1.1, Alone: true, in: overwritten, setUp: overwrite, do: listPast(clientv3.WithKeysOnly())},
	{Name: "present-names", About: "Names of 50,000 keys after they were overwritten", Must: 1.1, Alone: true, in: overwritten, setUp: overwrite, do: list(clientv3.WithKeysOnly())},
	{Name: "lock-sessions", About: "Lock with a new session, after 5,000 sessions", Alone: true, Writes: true, setUp: endedSessions, do: lockInNewSession},
	{Name: "lease-keys-used", About: "TimeToLive with 100 keys and 50,000 deleted ones", Alone: true, setUp: steps(attachKeys, deletedKeys), do: keysOfLease},
	{Name: "login", About: "Log in with a password", Alone: true, setUp: enableUsers, do: authenticate},
}

var overwritten = folder{count: 50_000, size: usualSize}

type operation = func(s *scene, i int) any

func steps(first, second func(*scene)) func(*scene) {
	return func(s *scene) { first(s); second(s) }
}

// Histories.

func overwrite(s *scene) {
	s.revision = s.now()
	s.write(s.folder)
}

func overwriteShuffled(s *scene) {
	s.revision = s.now()
	var names []string
	for i := range s.count {
		names = append(names, s.someKey(i))
	}
	s.putQuickly(names)
}

func deleteLater(s *scene) {
	s.revision = s.now()
	deleteFolder(s, 0)
}

func versions(keys, count int) func(*scene) {
	return func(s *scene) {
		s.revision = s.now()
		for range count {
			s.commit(putsOf(keysOf(s.prefix, 0, keys, ""), usualSize), txnSize, 1)
		}
	}
}

// A snapshot makes kvd write a new file, as it does every five minutes while keys change.
func versionsInFiles(s *scene) {
	for range 20 {
		downloadSnapshot(s, 0)
		versions(100, 3)(s)
	}
}

// deletedKeys sort before the new items of a queue. They belong to the scene's lease, if it has one.
func deletedKeys(s *scene) {
	s.putAndDelete(keysOf(s.prefix, 0, 50_000, "-old"), clientv3.WithLease(s.lease))
}

// usedQueue leaves ten items behind the items that have passed.
func usedQueue(rounds int) func(*scene) {
	const items = 15_000
	return func(s *scene) {
		for round := range rounds {
			s.putAndDelete(keysOf(s.prefix, round*items, items, ""))
			s.compact(s.now())
		}
		s.commit(putsOf(keysOf(s.prefix, rounds*items, 10, ""), usualSize), 1, 1)
	}
}

func endedSessions(s *scene) {
	prepare(5000, 64, func(i int) error {
		lease := must(s.Grant(s.ctx, 3600)).ID
		must(s.Put(s.ctx, s.key(i), "", clientv3.WithLease(lease)))
		return errorOf(s.Revoke(s.ctx, lease))
	})
}

// Reads.

// someKey jumps through the folder, so that no store can profit from the order.
func (s *scene) someKey(i int) string { return s.key(i * 7919 % s.count) }

func getKey(options ...clientv3.OpOption) operation {
	return func(s *scene, i int) any { return must(s.Get(s.ctx, s.someKey(i), options...)) }
}

func getMissing(s *scene, i int) any { return must(s.Get(s.ctx, s.someKey(i)+"-3")) } // An aged store has deleted it.
func getPast(s *scene, i int) any    { return getKey(clientv3.WithRev(s.revision))(s, i) }

func list(options ...clientv3.OpOption) operation {
	options = append([]clientv3.OpOption{prefix}, options...)
	return func(s *scene, _ int) any { return must(s.Get(s.ctx, s.prefix, options...)) }
}

func listPast(options ...clientv3.OpOption) operation {
	return func(s *scene, i int) any { return list(append(options, clientv3.WithRev(s.revision))...)(s, i) }
}

func listByStream(s *scene, _ int) any {
	return must(clientv3.GetStreamToGetResponse(must(s.GetStream(s.ctx, s.prefix, prefix))))
}

func findNewest(s *scene)            { s.revision = must(s.Get(s.ctx, s.key(s.count-1))).Kvs[0].ModRevision }
func listNewest(s *scene, i int) any { return list(clientv3.WithMinModRev(s.revision))(s, i) }

func readInTxn(s *scene, i int) any {
	exists := clientv3.Compare(clientv3.Version(s.someKey(i)), ">", 0)
	gets := []clientv3.Op{clientv3.OpGet(s.someKey(i)), clientv3.OpGet(s.someKey(i + 1)), clientv3.OpGet(s.someKey(i + 2))}
	return must(s.Txn(s.ctx).If(exists).Then(gets...).Commit())
}

// Writes.

func putNew(size int) operation {
	return func(s *scene, i int) any { return must(s.Put(s.ctx, s.key(i), newValue(size))) }
}

func putAgain(s *scene, i int) any {
	return must(s.Put(s.ctx, s.someKey(i), newValue(usualSize), clientv3.WithPrevKV()))
}

func putWithLease(s *scene, i int) any {
	return must(s.Put(s.ctx, s.key(i), newValue(usualSize), clientv3.WithLease(s.lease)))
}

func putMany(s *scene, i int) any {
	return must(s.Txn(s.ctx).Then(putsOf(keysOf(s.prefix, i*txnSize, txnSize, ""), usualSize)...).Commit())
}

func fillSubfolder(count int) func(*scene, int) {
	return func(s *scene, i int) { s.putQuickly(keysOf(s.subfolder(i), 0, count, "")) }
}

func deleteKey(options ...clientv3.OpOption) operation {
	return func(s *scene, i int) any { return must(s.Delete(s.ctx, key(s.subfolder(i), 0), options...)) }
}

func deleteSubfolder(s *scene, i int) any { return must(s.Delete(s.ctx, s.subfolder(i), prefix)) }
func deleteFolder(s *scene, _ int) any    { return must(s.Delete(s.ctx, s.prefix, prefix)) }

func (s *scene) putIf(name string, revision int64) *clientv3.TxnResponse {
	same := clientv3.Compare(clientv3.ModRevision(name), "=", revision)
	return must(s.Txn(s.ctx).If(same).Then(clientv3.OpPut(name, newValue(usualSize))).Else(clientv3.OpGet(name)).Commit())
}

func createKey(s *scene, i int) any { return s.putIf(s.key(i), 0) }

func compareAndSwap(s *scene, _ int) any {
	response := s.putIf(s.key(0), s.revision)
	s.revision = response.Header.Revision
	return response
}

func passItem(s *scene, i int) any {
	must(s.Put(s.ctx, s.key(1_000_000+i), newValue(usualSize)))
	first := must(s.Get(s.ctx, s.prefix, clientv3.WithFirstKey()...))
	must(s.Delete(s.ctx, string(first.Kvs[0].Key)))
	return first
}

func compactAll(s *scene) {
	s.putQuickly(keysOf(s.prefix, 0, 1000, ""))
	s.compact(s.now())
}

func makeVersions(s *scene, _ int) {
	s.putQuickly(keysOf(s.prefix, 0, 1000, ""))
	s.revisions = append(s.revisions, s.now())
}

func compactVersions(s *scene, i int) any {
	s.compact(s.revisions[i])
	return nil
}

// Watches.

// openWatch also keeps the client's stream open while other watches come and go.
func openWatch(s *scene) {
	s.events = s.Watch(s.ctx, s.prefix, prefix, clientv3.WithCreatedNotify())
	must(next(s.ctx, s.events))
}

func createWatch(s *scene, i int) any {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	return must(next(ctx, s.Watch(ctx, s.key(i), clientv3.WithCreatedNotify())))
}

func putAndAwait(s *scene, i int) any {
	must(s.Put(s.ctx, s.key(i), newValue(usualSize)))
	return must(next(s.ctx, s.events))
}

const eventsInHistory = 5000

func makeEvents(s *scene) {
	s.revision = s.now() + 1
	s.write(folder{s.prefix, eventsInHistory, usualSize})
	openWatch(s)
}

func (s *scene) pastEvents(count int, name string, options ...clientv3.OpOption) (events []*clientv3.Event) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	watch := s.Watch(ctx, name, append(options, clientv3.WithRev(s.revision))...)
	for len(events) < count {
		events = append(events, must(next(ctx, watch))...)
	}
	return events
}

func catchUp(s *scene, _ int) any      { return s.pastEvents(eventsInHistory, s.prefix, prefix) }
func catchUpOnKey(s *scene, _ int) any { return s.pastEvents(1, s.key(eventsInHistory-1)) }

// Leases.

func grantLease(s *scene) { s.lease = s.grant() }

func grantLeases(s *scene) {
	prepare(1000, 64, func(i int) error { return s.grantAs(lastLease + 1 + clientv3.LeaseID(i)) })
	lastLease += 1000
}

func attachKeys(s *scene) {
	grantLease(s)
	s.putQuickly(keysOf(s.prefix, 0, 100, ""), clientv3.WithLease(s.lease))
}

func leaseWithKeys(s *scene, i int) {
	s.leases = append(s.leases, s.grant())
	s.putQuickly(keysOf(s.subfolder(i), 0, 100, ""), clientv3.WithLease(s.leases[i]))
}

func revokeLease(s *scene, i int) any    { return must(s.Revoke(s.ctx, s.leases[i])) }
func grantAndRevoke(s *scene, _ int) any { return must(s.Revoke(s.ctx, s.grant())) }
func renewLease(s *scene, _ int) any     { return must(s.KeepAliveOnce(s.ctx, s.lease)).TTL }

func openRenewals(s *scene) {
	grantLease(s)
	s.renewals = must(pb.NewLeaseClient(s.ActiveConnection()).LeaseKeepAlive(s.ctx))
}

func renewOnStream(s *scene, _ int) any {
	check(s.renewals.Send(&pb.LeaseKeepAliveRequest{ID: int64(s.lease)}))
	return must(s.renewals.Recv()).TTL
}

// The order of the next two results is not defined. They are sorted later, outside of the timed part.

func keysOfLease(s *scene, _ int) any {
	return unordered[[]byte](must(s.TimeToLive(s.ctx, s.lease, clientv3.WithAttachedKeys())).Keys)
}

func allLeases(s *scene, _ int) any {
	return unordered[clientv3.LeaseStatus](must(s.Leases(s.ctx)).Leases)
}

type unordered[T any] []T

func (items unordered[T]) MarshalJSON() ([]byte, error) {
	var texts []string
	for _, item := range items {
		texts = append(texts, string(must(json.Marshal(item))))
	}
	slices.Sort(texts)
	return json.Marshal(texts)
}

// Locks and elections.

func openSession(s *scene) { s.session = must(concurrency.NewSession(s.client)) }

// lockName lacks the slash, because the lock adds one.
func (s *scene) lockName() string { return s.prefix[:len(s.prefix)-1] }

func useMutex(s *scene, _ int) any {
	check(lockAndUnlock(s.ctx, s.session, s.lockName()))
	return nil
}

func useLockService(s *scene, _ int) any {
	check(lockByService(s.ctx, s.session, s.lockName()))
	return nil
}

func lockInNewSession(s *scene, _ int) any {
	session := must(concurrency.NewSession(s.client))
	check(lockAndUnlock(s.ctx, session, s.lockName()))
	check(session.Close())
	return nil
}

func useElection(s *scene, _ int) any {
	election := concurrency.NewElection(s.session, s.lockName())
	check(election.Campaign(s.ctx, "first"))
	check(election.Proclaim(s.ctx, "second"))
	check(election.Resign(s.ctx))
	return nil
}

// etcd's client lacks the messages of this service. So a BytesValue carries field 1, and the others are unknown fields.
func useElectionService(s *scene, _ int) any {
	invoke := func(method string, request *wrapperspb.BytesValue) (unknown []byte) {
		response := &wrapperspb.BytesValue{}
		check(s.ActiveConnection().Invoke(s.ctx, "/v3electionpb.Election/"+method, request, response))
		return response.ProtoReflect().GetUnknown()
	}
	name := []byte(s.lockName())
	campaign := wrapperspb.Bytes(name)
	campaign.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 2, protowire.VarintType), uint64(s.lease)))
	leaderKey, _ := protowire.ConsumeBytes(invoke("Campaign", campaign)[1:]) // The first byte is the tag.
	invoke("Leader", wrapperspb.Bytes(name))
	invoke("Resign", wrapperspb.Bytes(leaderKey))
	return leaderKey
}

// Members, maintenance and users. Most results differ between the stores by design.

func listMembers(s *scene, _ int) any { return len(must(s.MemberList(s.ctx)).Members) }
func listAlarms(s *scene, _ int) any  { return len(must(s.AlarmList(s.ctx)).Alarms) }

// maintenance uses the open connection. The client's own Status and HashKV open a new one for each call.
func (s *scene) maintenance() pb.MaintenanceClient {
	return pb.NewMaintenanceClient(s.ActiveConnection())
}

func readStatus(s *scene, _ int) any {
	return must(s.maintenance().Status(s.ctx, &pb.StatusRequest{})).Header
}
func hashStore(s *scene, _ int) any {
	return must(s.maintenance().HashKV(s.ctx, &pb.HashKVRequest{})).Header
}

func downloadSnapshot(s *scene, _ int) any {
	response := must(s.SnapshotWithVersion(s.ctx))
	defer response.Snapshot.Close()
	must(io.Copy(io.Discard, response.Snapshot))
	return nil
}

func useRole(s *scene, _ int) any {
	must(s.RoleAdd(s.ctx, "app"))
	must(s.RoleGet(s.ctx, "app"))
	must(s.RoleDelete(s.ctx, "app"))
	return nil
}

func enableUsers(s *scene) {
	must(s.UserAdd(s.ctx, "root", "root"))
	must(s.RoleAdd(s.ctx, "root"))
	must(s.UserGrantRole(s.ctx, "root", "root"))
	must(s.AuthEnable(s.ctx))
}

func authenticate(s *scene, _ int) any {
	return must(s.Authenticate(s.ctx, "root", "root")).Token != ""
}
