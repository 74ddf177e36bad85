package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

type client = clientv3.Client

var (
	admin   *client // For set-ups, and for the writes that watchers wait for.
	forever = context.Background()
	prefix  = clientv3.WithPrefix()
)

// newClient changes only one default: the client writes no log.
func newClient(endpoints []string, network ...grpc.DialOption) *client {
	return must(clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: trust(), DialOptions: network, Logger: zap.NewNop()}))
}

var trust = sync.OnceValue(func() *tls.Config {
	if *cacert == "" {
		return nil
	}
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(must(os.ReadFile(*cacert)))
	return &tls.Config{RootCAs: authorities}
})

// connect returns clients that each have an open connection. They share the members evenly.
func connect(count int) []*client { return new(link).connect(count) }

func connectTo(endpoints []string, count int, network *link) []*client {
	clients := make([]*client, count)
	prepare(count, 20, func(i int) error {
		clients[i] = newClient([]string{endpoints[i%len(endpoints)]}, network.dialer())
		return errorOf(clients[i].Get(forever, "none"))
	})
	return clients
}

func key(folder string, i int) string { return fmt.Sprintf("%s%07d", folder, i) }

func named(name string) func(int) string { return func(int) string { return name } }

// value returns bytes that do not compress.
func value(size int) string {
	bytes := make([]byte, size)
	rand.Read(bytes)
	return string(bytes)
}

// fill writes `count` keys with values of `size` bytes into a folder.
func fill(folder string, count, size int, options ...clientv3.OpOption) {
	batch := min(100, max(1, 500_000/size))
	prepare((count+batch-1)/batch, 4, func(number int) error {
		var puts []clientv3.Op
		for i := number * batch; i < min(count, (number+1)*batch); i++ {
			puts = append(puts, clientv3.OpPut(key(folder, i), value(size), options...))
		}
		return errorOf(admin.Txn(forever).Then(puts...).Commit())
	})
}

func get(name string, options ...clientv3.OpOption) call {
	return func(ctx context.Context, c *client, _ int) error { return errorOf(c.Get(ctx, name, options...)) }
}

func put(size int) call {
	data := value(size)
	return func(ctx context.Context, c *client, i int) error { return errorOf(c.Put(ctx, key("put/", i), data)) }
}

func lockAndUnlock(ctx context.Context, session *concurrency.Session, name string) error {
	mutex := concurrency.NewMutex(session, name)
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	return mutex.Unlock(ctx)
}

// watch opens `count` watches, which share the clients evenly. It returns when the members have confirmed all.
func watch(count int, clients []*client, name func(i int) string, options ...clientv3.OpOption) []clientv3.WatchChan {
	watches := make([]clientv3.WatchChan, count)
	options = append([]clientv3.OpOption{clientv3.WithCreatedNotify()}, options...)
	prepare(count, 20, func(i int) error {
		watches[i] = clients[i%len(clients)].Watch(forever, name(i), options...)
		return errorOf(next(forever, watches[i]))
	})
	return watches
}

// next returns the events of a watch's next response.
func next(ctx context.Context, watch clientv3.WatchChan) ([]*clientv3.Event, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case response, open := <-watch:
		if err := response.Err(); err != nil {
			return nil, fmt.Errorf("the watch ended: %w", err)
		} else if !open {
			return nil, errors.Join(errors.New("the watch ended"), ctx.Err())
		}
		return response.Events, nil
	}
}

func awaitEvents(ctx context.Context, watch clientv3.WatchChan, count int) error {
	for count > 0 {
		events, err := next(ctx, watch)
		if err != nil {
			return err
		}
		count -= len(events)
	}
	return nil
}

// deliver measures how each watch gets `events` events, which `write` causes.
func deliver(watches []clientv3.WatchChan, events int, write func(context.Context) error) {
	measure("", func(ctx context.Context, t *tally) {
		together(len(watches)+1, func(i int) {
			if i < len(watches) {
				t.add(awaitEvents(ctx, watches[i], events))
			} else if err := write(ctx); err != nil {
				t.add(fmt.Errorf("the writer: %w", err))
			}
		})
	})
}
