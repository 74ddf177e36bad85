package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const kB, MB = 1000, 1_000_000

// The following tables have the programs that come near a limit of docs/reference/limits.md or of server/net/http.

var oneRequest = []program{
	{"large-put", "a put of 1.5 MB", one, single(0, 1, put(1500*kB))},
	{"large-txn", "128 compares, and 128 puts of 10 kB", one, single(0, 1, txn(128, isNew, putOf(10*kB)))},
	{"nested-txn", "64 nested transactions, each with 64 compares and 64 puts", one, single(0, 1, txn(64, nil, nested))},
	{"large-list", "a list of 200 MB", one, single(2000, 100*kB, get("list/", prefix))},
	{"sorted-list", "a list of 100 MB, newest first", one, single(1000, 100*kB, get("list/", prefix, newestFirst))},
	{"json-list", "a list of 40 MB in JSON", one, single(400, 100*kB, jsonList(0))},
	{"large-deletion", "a deletion of 300 000 keys", three, single(300_000, 10, do(clientv3.OpDelete("list/", prefix)))},
	{"txn-deletion", "a transaction deletes 150 000 keys", one, single(150_000, 10, txn(1, nil, deleteAll))},
	{"txn-compare", "a put, if none of 150 000 keys has changed", one, single(150_000, 10, txn(1, unchanged, putOf(10)))},
	{"txn-values", "a transaction compares 40 values of 1 MB", one, single(40, MB, txn(40, notEmpty, putOf(10)))},
	{"txn-touch", "a transaction keeps 30 values of 1 MB", one, single(30, MB, txn(30, nil, touch))},
	{"txn-list", "a transaction puts a key, and lists 250 000", one, single(250_000, 10, txn(2, nil, putThenList))},
	{"txn-large-list", "a transaction puts a key, and lists 60 MB", one, single(60, MB, txn(2, nil, putThenList))},
	{"take", "a deletion returns 60 MB", one, single(60, MB, do(clientv3.OpDelete("list/", prefix, withPrevious)))},
	{"previous-values", "a watcher wants the values of a deletion of 60 MB", one, single(60, MB, previousValues)},
	{"large-metadata", "a get with 32 kB of metadata", one, single(1, 10, withMetadata(32*kB, get("key")))},
	{"large-cookie", "a list in JSON with 32 kB of cookies", one, single(1, 10, jsonList(32*kB))},
	{"paused-list", "a client pauses for 70 s during a list of 20 MB", one, pausedList},
}

var oneConnection = []program{
	{"cancellations", "10 000 puts are cancelled at once; then a get", three, giveUp(10_000, put(100), cancelSoon)},
	{"timeouts", "10 000 lists time out at once; then a get", one, giveUp(10_000, get("list/", prefix), expireSoon)},
	{"renew-once", "20 000 times KeepAliveOnce, 16 at a time", one, loop(20_000, renewOnce)},
	{"short-watches", "20 000 watches end once they are confirmed, 16 at a time", one, loop(20_000, shortWatch)},
	{"renewals", "one client renews 20 000 leases", one, renewals},
	{"streams", "30 000 watch streams on one connection; one put", one, streams},
	{"shared-logins", "1 000 logins on one connection", logins, logIn(1000, 1)},
}

var allClients = []program{
	{"large-puts", "300 puts of 500 kB", one, crowd(300, 300, nothing, put(500*kB))},
	{"forwarded-puts", "the same through the followers", three, forwardedPuts},
	{"large-gets", "1 000 gets of 1 MB", one, crowd(1000, 1000, keys(1, MB), get(key("list/", 0)))},
	{"large-lists", "30 lists of 60 MB", one, crowd(30, 30, keys(600, 100*kB), get("list/", prefix))},
	{"streamed-lists", "the same with RangeStream", one, crowd(30, 30, keys(600, 100*kB), streamedList)},
	{"short-lists", "30 000 lists of 10 keys", one, crowd(30_000, 100, keys(10, 100), get("list/", prefix))},
	{"counts", "30 000 counts of 2 000 keys", one, crowd(30_000, 100, keys(2000, 100), get("list/", prefix, onlyCount))},
	{"gets", "200 000 gets", one, crowd(200_000, 100, keys(1, 100), get(key("list/", 0)))},
	{"puts", "50 000 puts of 2 kB", three, crowd(50_000, 100, nothing, put(2*kB))},
	{"json-lists", "1 000 lists of 500 keys in JSON", one, crowd(1000, 1, keys(500, 500), jsonList(0))},
	{"watchers", "5 000 clients watch one key; one put of 60 kB", one, broadcast(5000, 5000, 60*kB)},
	{"watches", "200 000 watches on 100 connections; one put", one, broadcast(200_000, 100, 100)},
	{"paused-watchers", "300 of 1 000 watchers pause for 10 s; 10 puts of 200 kB", one, pausedWatchers},
	{"one-lock", "3 000 clients wait for one lock", one, locks(3000, named("lock"), lockAndUnlock)},
	{"lock-service", "the same with the service Lock", one, locks(3000, named("lock"), lockByService)},
	{"touches", "3 000 puts with ignore_value", one, crowd(3000, 100, keys(1, 100), do(touch(0)))},
	{"lease-lists", "3 000 lists of 1 000 leases", one, crowd(3000, 100, func() { grant(1000) }, listLeases)},
	{"lease-keys", "300 lists of the 10 000 keys of a lease", one, leaseKeys},
	{"hashes", "30 hashes of 50 MB", one, crowd(30, 30, keys(50_000, kB), hash)},
	{"snapshots", "8 downloads of a snapshot of 50 MB", one, crowd(8, 8, keys(500, 100*kB), snapshot)},
	{"connections", "10 000 clients connect and get a key", one, arrive(10_000)},
	{"handshakes", "3 000 clients do so with TLS", cluster{Members: 1, TLS: true}, arrive(3000)},
	{"logins", "3 000 logins of one user", logins, logIn(3000, 3000)},
	{"more-logins", "6 000 logins of one user", logins, logIn(6000, 100)},
	{"roles", "20 000 roles, each with a prefix of 100 B", one, loop(20_000, addRole)},
}

var (
	newestFirst  = clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend)
	withPrevious = clientv3.WithPrevKV()
	onlyCount    = clientv3.WithCountOnly()
	// With the default cost, the password checks alone would take minutes.
	logins = cluster{Members: 1, Flags: []string{"--bcrypt-cost=6"}}
)

// ---- One request

func single(count, size int, do call) func() { return crowd(1, 1, keys(count, size), do) }

func do(op clientv3.Op) call {
	return func(ctx context.Context, c *client, _ int) error { return errorOf(c.Do(ctx, op)) }
}

// txnOf returns a transaction with `count` operations, and as many compares unless `compare` is nil.
func txnOf(count int, compare func(int) clientv3.Cmp, op func(int) clientv3.Op) clientv3.Op {
	var compares []clientv3.Cmp
	var ops []clientv3.Op
	for i := range count {
		if ops = append(ops, op(i)); compare != nil {
			compares = append(compares, compare(i))
		}
	}
	return clientv3.OpTxn(compares, ops, nil)
}

func txn(count int, compare func(int) clientv3.Cmp, op func(int) clientv3.Op) call {
	return func(ctx context.Context, c *client, _ int) error {
		return errorOf(c.Do(ctx, txnOf(count, compare, op)))
	}
}

func isNew(i int) clientv3.Cmp    { return clientv3.Compare(clientv3.Version(key("put/", i)), "=", 0) }
func notEmpty(i int) clientv3.Cmp { return clientv3.Compare(clientv3.Value(key("list/", i)), "!=", "") }
func unchanged(int) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision("list/"), "<", 1<<40).WithPrefix()
}

func touch(i int) clientv3.Op   { return clientv3.OpPut(key("list/", i), "", clientv3.WithIgnoreValue()) }
func deleteAll(int) clientv3.Op { return clientv3.OpDelete("list/", prefix) }
func putThenList(i int) clientv3.Op {
	return []clientv3.Op{clientv3.OpPut("key", "v"), clientv3.OpGet("list/", prefix)}[i]
}

func putOf(size int) func(int) clientv3.Op {
	return func(i int) clientv3.Op { return clientv3.OpPut(key("put/", i), value(size)) }
}

func nested(outer int) clientv3.Op {
	return txnOf(64, func(i int) clientv3.Cmp { return isNew(64*outer + i) },
		func(i int) clientv3.Op { return putOf(10)(64*outer + i) })
}

func withMetadata(size int, do call) call {
	return func(ctx context.Context, c *client, i int) error {
		return do(metadata.AppendToOutgoingContext(ctx, "baggage", strings.Repeat("x", size)), c, i)
	}
}

var jsonClient = http.Client{Transport: &http.Transport{
	DialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return new(link).dial(ctx, address) },
}}

func jsonList(cookieBytes int) call {
	return func(ctx context.Context, _ *client, _ int) error {
		body := strings.NewReader(`{"key": "bGlzdC8=", "range_end": "bGlzdDA="}`) // The prefix list/.
		request := must(http.NewRequestWithContext(ctx, "POST", "http://"+members()[0]+"/v3/kv/range", body))
		request.Header.Set("Cookie", "c="+strings.Repeat("x", cookieBytes))
		response, err := jsonClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			text, _ := io.ReadAll(response.Body)
			return fmt.Errorf("%s: %s", response.Status, strings.TrimSpace(string(text)))
		}
		return errorOf(io.Copy(io.Discard, response.Body))
	}
}

func previousValues(ctx context.Context, c *client, _ int) error {
	deletions := watch(1, []*client{c}, named("list/"), prefix, withPrevious)[0]
	if _, err := c.Do(ctx, deleteAll(0)); err != nil {
		return err
	}
	events, err := next(ctx, deletions)
	if slices.ContainsFunc(events, func(event *clientv3.Event) bool { return event.PrevKv == nil }) {
		return errors.New("an event has no previous value")
	}
	return err
}

func pausedList() {
	const pause = 70 * time.Second
	fill("list/", 200, 100*kB)
	*patience += pause
	var link link
	clients := link.connect(1)
	link.pause(pause)
	atOnce(1, clients, get("list/", prefix))
}

// ---- One connection

// onOneConnection also counts it as an error if the member has closed the connection, which the client may hide.
func onOneConnection(work func(context.Context, *client, *tally)) {
	var link link
	c := link.connect(1)[0]
	measure("", func(ctx context.Context, t *tally) {
		work(ctx, c, t)
		t.add(get("key")(ctx, c, 0))
		for range link.dials.Load() - 1 {
			t.add(errors.New("the member has closed the connection"))
		}
	})
}

func expireSoon(ctx context.Context) (context.Context, func()) {
	return context.WithTimeout(ctx, 500*time.Millisecond)
}

func cancelSoon(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	time.AfterFunc(500*time.Millisecond, cancel)
	return ctx, cancel
}

// giveUp does not count the calls that the client has ended.
func giveUp(callers int, do call, limit func(context.Context) (context.Context, func())) func() {
	return func() {
		fill("list/", 2000, 100)
		onOneConnection(func(ctx context.Context, c *client, t *tally) {
			together(scaled(callers), func(i int) {
				ctx, cancel := limit(ctx)
				defer cancel()
				if err := do(ctx, c, i); ctx.Err() == nil && status.Code(err) != codes.DeadlineExceeded {
					t.add(err)
				}
			})
		})
	}
}

// loop makes `count` calls on one connection, 16 at a time. The lease 1 exists.
func loop(count int, do call) func() {
	return func() {
		must(clientv3.RetryLeaseClient(admin).LeaseGrant(forever, &pb.LeaseGrantRequest{ID: 1, TTL: 3600}))
		onOneConnection(func(ctx context.Context, c *client, t *tally) {
			prepare(scaled(count), 16, func(i int) error { t.add(do(ctx, c, i)); return nil })
		})
	}
}

func renewOnce(ctx context.Context, c *client, _ int) error { return errorOf(c.KeepAliveOnce(ctx, 1)) }

func shortWatch(ctx context.Context, c *client, _ int) error {
	watcher := clientv3.NewWatcher(c)
	defer watcher.Close()
	return errorOf(next(ctx, watcher.Watch(ctx, "key", clientv3.WithCreatedNotify())))
}

func grant(count int) []clientv3.LeaseID {
	leases := make([]clientv3.LeaseID, scaled(count))
	prepare(len(leases), 100, func(i int) error {
		leases[i] = must(admin.Grant(forever, 3600)).ID
		return nil
	})
	return leases
}

func renewals() {
	leases := grant(20_000)
	atOnce(len(leases), connect(1), func(ctx context.Context, c *client, i int) error {
		responses, err := c.KeepAlive(ctx, leases[i])
		if err == nil && <-responses == nil {
			return errors.New("the client has given up the lease")
		}
		return err
	})
}

func streams() {
	shared, clients := connect(1)[0], make([]*client, scaled(30_000))
	for i := range clients {
		clients[i] = &client{Watcher: clientv3.NewWatcher(shared)}
	}
	deliver(watch(len(clients), clients, named("key")), 1, putKey(1, 100))
}

// ---- All clients of a member

func nothing() {}

func forwardedPuts() {
	followers := slices.DeleteFunc(members(), func(endpoint string) bool {
		status := must(admin.Status(forever, endpoint))
		return status.Leader == status.Header.MemberId
	})
	atOnce(scaled(300), connectTo(followers, scaled(300), new(link)), put(500*kB))
}

func streamedList(ctx context.Context, c *client, _ int) error {
	parts, err := c.GetStream(ctx, "list/", prefix)
	if err != nil {
		return err
	}
	for part := range parts {
		err = errors.Join(err, part.Err())
	}
	return err
}

func pausedWatchers() {
	var link link
	clients := append(link.connect(scaled(300)), connect(scaled(700))...)
	watches := watch(len(clients), clients, named("key"))
	link.pause(10 * time.Second)
	deliver(watches, 10, putKey(10, 200*kB))
}

// lockByService encodes its messages itself, because only etcd's server module has their types.
func lockByService(ctx context.Context, session *concurrency.Session, name string) error {
	request, response := wrapperspb.Bytes([]byte(name)), &emptypb.Empty{}
	lease := protowire.AppendVarint(protowire.AppendTag(nil, 2, protowire.VarintType), uint64(session.Lease()))
	request.ProtoReflect().SetUnknown(lease)
	connection := session.Client().ActiveConnection()
	if err := connection.Invoke(ctx, "/v3lockpb.Lock/Lock", request, response); err != nil {
		return err
	}
	unlock := wrapperspb.Bytes(fmt.Appendf(nil, "%s/%x", name, session.Lease()))
	return connection.Invoke(ctx, "/v3lockpb.Lock/Unlock", unlock, response)
}

func listLeases(ctx context.Context, c *client, _ int) error { return errorOf(c.Leases(ctx)) }

func leaseKeys() {
	lease := grant(1)[0]
	fill("list/", scaled(10_000), 10, clientv3.WithLease(lease))
	atOnce(scaled(300), connect(scaled(300)), func(ctx context.Context, c *client, _ int) error {
		return errorOf(c.TimeToLive(ctx, lease, clientv3.WithAttachedKeys()))
	})
}

func hash(ctx context.Context, c *client, _ int) error {
	return errorOf(c.HashKV(ctx, members()[0], 0))
}

func snapshot(ctx context.Context, c *client, _ int) error {
	response, err := c.SnapshotWithVersion(ctx)
	if err != nil {
		return err
	}
	defer response.Snapshot.Close()
	return errorOf(io.Copy(io.Discard, response.Snapshot))
}

// arrive notes the attempts to connect that have failed, because the client repeats them without an error.
func arrive(count int) func() {
	return func() {
		var link link
		measure("", func(ctx context.Context, t *tally) {
			together(scaled(count), func(i int) { t.add(get("key")(ctx, newClient(members(), link.dialer()), i)) })
			t.Note = fmt.Sprint(int(link.dials.Load())-scaled(count), " connections were repeated")
		})
	}
}

func logIn(callers, connections int) func() {
	return func() {
		clients := connect(scaled(connections))
		must(admin.UserAdd(forever, "root", "root"))
		must(admin.UserAdd(forever, "app", "app"))
		must(admin.RoleAdd(forever, "root"))
		must(admin.UserGrantRole(forever, "root", "root"))
		must(admin.AuthEnable(forever))
		atOnce(scaled(callers), clients, func(ctx context.Context, c *client, _ int) error {
			return errorOf(c.Authenticate(ctx, "app", "app"))
		})
	}
}

func addRole(ctx context.Context, c *client, i int) error {
	name, folder := key("tenant-", i), key(strings.Repeat("/folder", 13), i)
	if _, err := c.RoleAdd(ctx, name); err != nil {
		return err
	}
	return errorOf(c.RoleGrantPermission(ctx, name, folder+"/", folder+"0", clientv3.PermissionType(clientv3.PermReadWrite)))
}
