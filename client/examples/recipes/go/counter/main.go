// Reads the name of an order from each line, and gives each order the next number exactly once.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"

	"recipes/common"
)

const counter = "/app/counter"

func numberOf(ctx context.Context, client *clientv3.Client, order string) (string, error) {
	for {
		read, err := client.Txn(ctx).Then(clientv3.OpGet(order), clientv3.OpGet(counter)).Commit()
		if err != nil {
			return "", err
		}
		if found := read.Responses[0].GetResponseRange().Kvs; len(found) > 0 {
			return string(found[0].Value), nil // An earlier attempt was applied.
		}
		var count, revision int64 // A missing key has the revision 0.
		if found := read.Responses[1].GetResponseRange().Kvs; len(found) > 0 {
			revision = found[0].ModRevision
			if count, err = strconv.ParseInt(string(found[0].Value), 10, 64); err != nil {
				log.Fatalf("%s is not a number: %v", counter, err)
			}
		}
		next := fmt.Sprint(count + 1)
		written, err := client.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(counter), "=", revision)).
			Then(clientv3.OpPut(counter, next), clientv3.OpPut(order, next)).
			Commit()
		if err != nil {
			return "", err
		}
		if written.Succeeded {
			return next, nil
		}
	}
}

func main() {
	client := common.Connect()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(common.Retry(func(ctx context.Context) (string, error) {
			return numberOf(ctx, client, "/app/orders/"+lines.Text())
		}))
	}
}
