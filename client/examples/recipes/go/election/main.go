// Campaigns for leadership, and publishes the name in the first argument as /app/leader while it leads.
package main

import (
	"context"
	"fmt"
	"kvd"
	"os"
)

func main() {
	kv, err := kvd.Connect("")
	for ctx, name := context.Background(), os.Args[1]; err == nil || kvd.IsTransient(err); {
		var lock *kvd.Lock
		if lock, err = kv.Lock(ctx, "/app/election"); err == nil {
			if _, err = kv.Put(ctx, "/app/leader", name, kvd.WithLease(lock), kvd.WithFence(lock)); err == nil {
				fmt.Println("leading")
				<-lock.Done()
				fmt.Println("deposed")
			}
			lock.Release(ctx)
		}
	}
	panic(err)
}
