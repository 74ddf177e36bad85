// A tour of the Go library. It connects to KVCTL_ENDPOINTS, or else to 127.0.0.1:2379.
package main

import (
	"context"
	"errors"
	"fmt"
	"kvd"
	"log"
	"time"
)

func main() {
	ctx := context.Background()
	kv := must(kvd.Connect(""))
	defer kv.Close()
	must(kv.DeletePrefix(ctx, "/tutorial/"))

	// Write and read a key.
	must(kv.Put(ctx, "/tutorial/color", "blue"))
	color := must(kv.Get(ctx, "/tutorial/color"))
	fmt.Println("color is", color.Value)

	// The watch collects every change from here on.
	watch := must(kv.WatchPrefix(ctx, "/tutorial/"))

	// Both puts require the revision that was read above, so only the first succeeds.
	for _, value := range []string{"green", "red"} {
		switch _, err := kv.Put(ctx, "/tutorial/color", value, kvd.IfRevision(color.Revision)); {
		case err == nil:
			fmt.Println("swapped to", value)
		case errors.Is(err, kvd.ErrConditionFailed):
			fmt.Println("not swapped to", value)
		default:
			log.Fatal(err)
		}
	}

	// An increment counts exactly once, even if it has to be retried.
	fmt.Println("visits:", must(kv.Increment(ctx, "/tutorial/visits", 1)))

	// This key expires, which the watch sees as a deletion.
	must(kv.Put(ctx, "/tutorial/session", "alice", kvd.WithTTL(2*time.Second)))
	for event, err := range watch.Events() {
		check(err)
		if event.Deleted {
			fmt.Println("delete", event.Key)
			break
		}
		fmt.Println("put", event.Key, event.Value)
	}
	watch.Close()

	// A cache is a local copy that stays current. WaitFor lets you read your own write from it.
	flags := must(kv.Cache(ctx, "/tutorial/flags/"))
	revision := must(kv.Put(ctx, "/tutorial/flags/dark", "on"))
	check(flags.WaitFor(ctx, revision))
	dark, _ := flags.Get("/tutorial/flags/dark")
	fmt.Println("dark mode is", dark.Value)

	// The fence makes the cluster reject the write if the lock has been lost.
	lock := must(kv.Lock(ctx, "/tutorial/lock"))
	defer lock.Release(ctx)
	must(kv.Put(ctx, "/tutorial/report", "done", kvd.WithFence(lock)))
	fmt.Println("wrote the report under the lock")
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}
