// The program of docs/develop/tutorial.md.
package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"time"

	pb "example/kvd/v1"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const prefix, colorKey, sessionKey = "/tutorial/", "/tutorial/color", "/tutorial/session"

func main() {
	config, err := os.ReadFile("service_config.json")
	check(err)
	conn, err := grpc.NewClient(cmp.Or(os.Getenv("KVD_ENDPOINT"), "127.0.0.1:2379"),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultServiceConfig(string(config)),
		// The changes of one revision can exceed the default of 4 MiB.
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		// Without pings, a watch would wait forever on a member that hangs.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}))
	check(err)
	defer conn.Close()
	kv := pb.NewKVClient(conn)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute) // For the whole program.
	defer cancel()

	// Authenticate, if the cluster requires it.
	if user := os.Getenv("KVD_USER"); user != "" {
		login, err := kv.Authenticate(ctx, &pb.AuthenticateRequest{User: user, Password: os.Getenv("KVD_PASSWORD")})
		check(err)
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+login.Token)
	}

	// 1. Put and get.
	_, err = kv.Put(ctx, &pb.PutRequest{Key: []byte(colorKey), Value: []byte("blue")})
	check(err)
	got, err := kv.Get(ctx, &pb.GetRequest{Key: []byte(colorKey)})
	check(err)
	fmt.Println("color is", string(got.Pair.Value))

	// 2. Compare-and-swap. The second put fails, because the first one has changed the mod_revision.
	for _, color := range []string{"green", "red"} {
		_, err = kv.Put(ctx, &pb.PutRequest{
			Key: []byte(colorKey), Value: []byte(color), IfModRevision: &got.Pair.ModRevision})
		if status.Code(err) == codes.FailedPrecondition {
			fmt.Println("not swapped to", color)
			continue
		}
		check(err)
		fmt.Println("swapped to", color)
	}

	// 3. Put a key that expires.
	session, err := kv.PutWithTtl(ctx, &pb.PutWithTtlRequest{
		Key: []byte(sessionKey), Value: []byte("alice"), Expiry: &pb.PutWithTtlRequest_TtlSeconds{TtlSeconds: 1}})
	check(err)

	// 4. Watch.
	c := cache{values: map[string]string{colorKey: string(got.Pair.Value)}, revision: got.Revision}
	check(c.follow(ctx, kv, func() bool {
		_, exists := c.values[sessionKey]
		return c.revision >= session.Revision && !exists
	}))
	fmt.Println("the session has expired, and color is", c.values[colorKey])
}

// A cache is a copy of the prefix at a revision, which is 0 while the copy is incomplete.
type cache struct {
	values   map[string]string
	revision int64
}

// follow keeps the cache current until done returns true.
func (c *cache) follow(ctx context.Context, kv pb.KVClient, done func() bool) error {
	for {
		err := c.watch(ctx, kv, done)
		if code := status.Code(err); code == codes.OutOfRange {
			c.revision = 0 // The changes were compacted, so start over.
		} else if code != codes.Unavailable && code != codes.ResourceExhausted && err != io.EOF {
			return err
		}
		time.Sleep(time.Second)
	}
}

// watch applies the responses of one stream.
func (c *cache) watch(ctx context.Context, kv pb.KVClient, done func() bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	request := &pb.WatchRequest{Target: &pb.WatchRequest_Prefix{Prefix: []byte(prefix)}}
	if c.revision != 0 {
		request.Start = &pb.WatchRequest_AfterRevision{AfterRevision: c.revision}
	} else {
		clear(c.values)
		request.Start = &pb.WatchRequest_SendContents{SendContents: true}
	}
	stream, err := kv.Watch(ctx, request)
	if err != nil {
		return err
	}
	for !done() {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, pair := range response.Contents {
			c.values[string(pair.Key)] = string(pair.Value)
		}
		for _, event := range response.Events {
			key, value := string(event.Pair.Key), string(event.Pair.Value)
			if event.Type == pb.Event_TYPE_PUT {
				c.values[key] = value
				fmt.Println("put", key, value)
			} else {
				delete(c.values, key)
				fmt.Println("delete", key)
			}
		}
		c.revision = response.Revision
	}
	return nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
