// "election NAME" campaigns for leadership. The leader writes its name to /app/work every second.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"recipes/common"
)

func lead(client *clientv3.Client, name string) error {
	session := common.NewSession(client)
	defer session.Close() // This also resigns.
	election := concurrency.NewElection(session, "/app/election")
	if err := election.Campaign(clientv3.WithRequireLeader(session.Ctx()), name); err != nil {
		return err
	}
	// Campaign can succeed although the lease has just ended, so the first write needs this too.
	isLeader := clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev())
	work := func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return client.Txn(ctx).If(isLeader).Then(clientv3.OpPut("/app/work", name)).Commit()
	}
	for session.Ctx().Err() == nil && common.Retry(work).Succeeded {
		fmt.Println("working as the leader")
		time.Sleep(time.Second)
	}
	return errors.New("the leadership is lost")
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: election NAME")
	}
	client := common.Connect()
	for {
		common.PauseOrExit(lead(client, os.Args[1]))
	}
}
