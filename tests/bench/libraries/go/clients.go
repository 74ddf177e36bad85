package main

import (
	"context"
	"strings"

	etcd "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"kvd"
	pb "kvd/v1"
)

// A worker writes and reads its own key.
type worker struct{ put, get func(context.Context) error }

// A newWorker makes workers that share one connection.
type newWorker func(key, value string) worker

var clients = map[string]func(endpoints string) newWorker{"library": library, "stubs": stubs, "etcd": etcdClient}

func library(endpoints string) newWorker {
	kv := must(kvd.Connect(endpoints, kvd.WithTimeout(timeout)))
	return func(key, value string) worker {
		return worker{
			put: func(ctx context.Context) error { return errorOf(kv.Put(ctx, key, value)) },
			get: func(ctx context.Context) error { return errorOf(kv.Get(ctx, key)) },
		}
	}
}

func stubs(endpoints string) newWorker {
	first, _, _ := strings.Cut(endpoints, ",")
	kv := pb.NewKVClient(must(grpc.NewClient(first, grpc.WithTransportCredentials(insecure.NewCredentials()))))
	return func(key, value string) worker {
		id := &pb.WriteId{}
		put, get := &pb.PutRequest{Key: []byte(key), Value: []byte(value), WriteId: id}, &pb.GetRequest{Key: []byte(key)}
		return worker{
			put: withDeadline(func(ctx context.Context) error {
				if id.Session == nil {
					id.Session = must(kv.OpenSession(ctx, &pb.OpenSessionRequest{})).Session
				}
				id.Sequence++
				return errorOf(kv.Put(ctx, put))
			}),
			get: withDeadline(func(ctx context.Context) error { return errorOf(kv.Get(ctx, get)) }),
		}
	}
}

func etcdClient(endpoints string) newWorker {
	kv := must(etcd.New(etcd.Config{Endpoints: strings.Split(endpoints, ",")}))
	return func(key, value string) worker {
		return worker{
			put: withDeadline(func(ctx context.Context) error { return errorOf(kv.Put(ctx, key, value)) }),
			get: withDeadline(func(ctx context.Context) error { return errorOf(kv.Get(ctx, key)) }),
		}
	}
}

func withDeadline(call func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return call(ctx)
	}
}

func errorOf[T any](_ T, err error) error { return err }
