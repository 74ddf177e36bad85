// Takes a lock, reads a line, and writes it to /app/report only if it still holds the lock.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"recipes/common"
)

func writeReport(client *clientv3.Client) (held bool, err error) {
	session := common.NewSession(client)
	defer session.Close() // This also releases the lock.
	lock := concurrency.NewMutex(session, "/app/lock")
	// Without WithRequireLeader, a client that waits at a cut-off member blocks all behind it.
	if err := lock.Lock(clientv3.WithRequireLeader(session.Ctx())); err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(session.Ctx(), 5*time.Second)
	defer cancel()
	own, err := client.Get(ctx, lock.Key())
	if err != nil || len(own.Kvs) == 0 {
		return false, err
	}
	fmt.Println("locked with token", own.Kvs[0].CreateRevision)

	line := bufio.NewScanner(os.Stdin)
	line.Scan() // This stands for work that may take longer than the lease lasts.

	put := clientv3.OpPut("/app/report", line.Text())
	return common.Retry(func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return client.Txn(ctx).If(lock.IsOwner()).Then(put).Commit()
	}).Succeeded, nil
}

func main() {
	client := common.Connect()
	held, err := writeReport(client)
	for err != nil {
		common.PauseOrExit(err)
		held, err = writeReport(client)
	}
	if !held {
		log.Fatal("the lock is lost")
	}
	fmt.Println("written")
}
