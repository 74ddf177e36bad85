// "discovery ADDRESS" registers an instance while it runs. "discovery" lists the instances.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"recipes/common"
)

const prefix = "/app/instances/"

func register(client *clientv3.Client, address string) error {
	session := common.NewSession(client)
	defer session.Close()
	ctx, cancel := context.WithTimeout(session.Ctx(), 5*time.Second)
	defer cancel()
	// Each lease has its own key, so a delayed put cannot replace a newer registration.
	key := fmt.Sprint(prefix, session.Lease())
	if _, err := client.Put(ctx, key, address, clientv3.WithLease(session.Lease())); err != nil {
		return err
	}
	fmt.Println("registered")
	<-session.Done()
	return errors.New("the lease is lost")
}

func main() {
	client := common.Connect()
	for len(os.Args) > 1 {
		common.PauseOrExit(register(client, os.Args[1]))
	}
	list := common.Retry(func(ctx context.Context) (*clientv3.GetResponse, error) {
		return client.Get(ctx, prefix, clientv3.WithPrefix())
	})
	for _, pair := range list.Kvs {
		fmt.Println(string(pair.Value))
	}
}
