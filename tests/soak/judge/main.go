// The judge sends the requests of the soak with etcd's client, and checks them with etcd's validators.
//
// It prints a line of JSON for each window that has passed. When its input ends, it finishes the window and exits.
// It exits with status 1 at the first window that does not pass. ../README.md explains the windows.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"io"
	"log"
	"os"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

var (
	caFile   = flag.String("cacert", "", "the CA of the members")
	password = flag.String("password", "", "the password of the users root and app")
	seed     = flag.Uint64("seed", 1, "chooses the requests")
	folder   = flag.String("folder", ".", "gets the history of a window that fails")
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// connect returns one client for each member, so that a member that is cut off still gets requests.
func connect(user string) (clients []*clientv3.Client) {
	tls, err := transport.TLSInfo{TrustedCAFile: *caFile}.ClientConfig()
	must(err)
	soon := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 5 * time.Second}
	soon.Backoff.BaseDelay, soon.Backoff.MaxDelay = 100*time.Millisecond, 500*time.Millisecond
	for _, endpoint := range flag.Args() {
		client, err := clientv3.New(clientv3.Config{
			Endpoints: []string{"https://" + endpoint}, TLS: tls, Username: user, Password: *password,
			DialTimeout: patience, DialOptions: []grpc.DialOption{grpc.WithConnectParams(soon)}, Logger: zap.NewNop(),
		})
		must(err)
		clients = append(clients, client)
	}
	return clients
}

func main() {
	flag.Parse()
	summaries := json.NewEncoder(os.Stdout)
	os.Stdout = os.Stderr // The validator of watches prints differences there.
	running, stop := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	members := &cluster{app: connect("app"), root: connect("root")}
	first, err := members.readAll()
	must(err)
	store, base := newLedger(), first.Header.Revision
	for number := 0; running.Err() == nil; number++ {
		w := newWindow(members, number, base)
		if err = w.run(); err == nil {
			err = store.check(w)
		}
		if err != nil {
			w.save()
			log.Fatalf("window %d, after revision %d: %v", number, base, err)
		}
		must(summaries.Encode(w.summary))
		base = w.last.Header.Revision
	}
}
