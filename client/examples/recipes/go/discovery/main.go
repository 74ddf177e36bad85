// Keeps the address in the first argument registered under /app/instances/ while the program runs.
package main

import (
	"context"
	"fmt"
	"kvd"
	"os"
	"time"
)

func main() {
	kv, err := kvd.Connect("")
	for ctx, address := context.Background(), os.Args[1]; err == nil || kvd.IsTransient(err); {
		var lease *kvd.Lease
		if lease, err = kv.Lease(ctx, 10*time.Second); err == nil {
			if _, err = kv.Put(ctx, fmt.Sprint("/app/instances/", lease.ID()), address, kvd.WithLease(lease)); err == nil {
				fmt.Println("registered")
				<-lease.Done()
			}
			lease.Release(ctx)
		}
	}
	panic(err)
}
