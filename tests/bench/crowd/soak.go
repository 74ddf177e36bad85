package main

import (
	"context"
	"flag"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

var password = flag.String("password", "", "the password of root, for the crowd of the soak")

// runSoakCrowd is the crowd of tests/soak. Its clients connect and log in together, and then send all calls at once.
// It changes no key, because the soak's judge must know the request of each revision.
func runSoakCrowd() {
	const connections, lists, deletions = 100, 30, 1500
	clients, failed := make([]*client, connections), false
	measure("logins", func(_ context.Context, t *tally) {
		together(connections, func(i int) {
			var err error
			clients[i], err = clientv3.New(clientv3.Config{
				Endpoints: members(), TLS: trust(), Username: "root", Password: *password, DialTimeout: *patience,
				DialOptions: []grpc.DialOption{new(link).dialer()}, Logger: zap.NewNop(),
			})
			t.add(err)
		})
		failed = len(t.Errors) > 0
	})
	if failed {
		return
	}
	atOnce(lists+deletions, clients, func(ctx context.Context, c *client, i int) error {
		if i < lists {
			return errorOf(c.Get(ctx, "list/", prefix))
		}
		return errorOf(c.Delete(ctx, key("absent/", i), prefix))
	})
}
