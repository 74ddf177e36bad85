package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	kvdv1 "example/kvd/v1"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
)

func main() {
	// Without pings, the client stays connected to a member that hangs.
	pings := keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second, PermitWithoutStream: true}
	conn, err := grpc.NewClient(os.Getenv("KVD_ENDPOINT"),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithKeepaliveParams(pings))
	if err != nil {
		log.Fatal(err)
	}
	kv := kvdv1.NewKVClient(conn)
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if _, err = kv.Put(ctx, &kvdv1.PutRequest{Key: []byte("greeting"), Value: []byte("hello from Go")}); err != nil {
		log.Fatal(err)
	}
	got, err := kv.Get(ctx, &kvdv1.GetRequest{Key: []byte("greeting")})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(got.Pair.Value))
}
