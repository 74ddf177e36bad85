// Package common has the connection, the retries and the lease of all recipes.
package common

import (
	"cmp"
	"context"
	"errors"
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Connect returns a client for the cluster that kvctl's variables describe.
func Connect() *clientv3.Client {
	user, password, _ := strings.Cut(os.Getenv("KVCTL_USER"), ":")
	if path := os.Getenv("KVCTL_PASSWORD_FILE"); path != "" {
		password = strings.TrimRight(string(must(os.ReadFile(path))), "\r\n")
	}
	config := clientv3.Config{
		Endpoints:   strings.Split(cmp.Or(os.Getenv("KVCTL_ENDPOINTS"), "127.0.0.1:2379"), ","),
		Username:    user,
		Password:    cmp.Or(password, os.Getenv("KVCTL_PASSWORD")),
		DialTimeout: 30 * time.Second,
		// Without pings, a watch does not notice that its member hangs.
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 5 * time.Second,
	}
	files := transport.TLSInfo{
		TrustedCAFile: os.Getenv("KVCTL_CACERT"),
		CertFile:      os.Getenv("KVCTL_CERT"),
		KeyFile:       os.Getenv("KVCTL_KEY"),
	}
	if files.TrustedCAFile != "" || files.CertFile != "" {
		config.TLS = must(files.ClientConfig())
	}
	return must(clientv3.New(config))
}

// Retry calls attempt until it succeeds. Each attempt gets a context with a timeout.
// A failed write may have been applied, so attempt must be safe to repeat.
func Retry[T any](attempt func(context.Context) (T, error)) T {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		result, err := attempt(ctx)
		cancel()
		if err == nil {
			return result
		}
		PauseOrExit(err)
	}
}

// PauseOrExit logs err. It exits if another attempt cannot help, and pauses otherwise.
func PauseOrExit(err error) {
	code := status.Code(err)
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = known.Code()
	}
	if code == codes.InvalidArgument || code == codes.PermissionDenied {
		log.Fatal(err)
	}
	log.Print(err)
	time.Sleep(rand.N(time.Second))
}

// NewSession returns a lease that is renewed in the background. Close revokes it.
func NewSession(client *clientv3.Client) *concurrency.Session {
	const ttl = 10 // seconds
	return Retry(func(ctx context.Context) (*concurrency.Session, error) {
		lease, err := client.Grant(ctx, ttl)
		if err != nil {
			return nil, err
		}
		return concurrency.NewSession(client, concurrency.WithLease(lease.ID), concurrency.WithTTL(ttl))
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
