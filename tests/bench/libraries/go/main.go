// Bench measures the Go library, bare stubs that send the same requests, or etcd's client, and prints one number.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// timeout is each call's deadline. It is the library's default.
const timeout = 10 * time.Second

func main() {
	endpoints := flag.String("endpoints", "", "the members, as host:port separated by commas")
	client := flag.String("client", "library", "library, stubs or etcd")
	op := flag.String("op", "put", "put or get for operations per second, or cache for microseconds per change")
	size := flag.Int("bytes", 100, "the size of a value")
	workers := flag.Int("workers", 1, "the number of concurrent calls")
	seconds := flag.Float64("seconds", 5, "how long to measure put or get")
	keys := flag.Int("keys", 100_000, "the number of keys in the cache")
	flag.Parse()
	if *endpoints == "" || *size < 0 || *workers < 1 || *seconds <= 0 || *keys < 1 || flag.NArg() > 0 {
		log.Fatal("-endpoints is required, and the numbers must be positive; see -help")
	}
	value := strings.Repeat("x", *size)
	switch connect := clients[*client]; {
	case *op == "cache" && *client == "library":
		fmt.Printf("%.2f\n", microsecondsPerChange(*endpoints, *keys, value))
	case (*op == "put" || *op == "get") && connect != nil:
		duration := time.Duration(*seconds * float64(time.Second))
		fmt.Printf("%.0f\n", throughput(connect(*endpoints), *op, value, *workers, duration))
	default:
		log.Fatalf("cannot measure -op %s with -client %s; see -help", *op, *client)
	}
}

func throughput(newWorker newWorker, op, value string, workers int, duration time.Duration) float64 {
	var completed atomic.Int64
	var stop atomic.Bool
	var running sync.WaitGroup
	for i := range workers {
		w := newWorker(fmt.Sprint("/bench/libraries/", i), value)
		run := w.put
		if op == "get" {
			check(w.put(context.Background()))
			run = w.get
		}
		running.Go(func() {
			for !stop.Load() {
				check(run(context.Background()))
				completed.Add(1)
			}
		})
	}
	time.Sleep(min(duration/4, 500*time.Millisecond)) // Warm up.
	before, start := completed.Load(), time.Now()
	time.Sleep(duration)
	rate := float64(completed.Load()-before) / time.Since(start).Seconds()
	stop.Store(true)
	running.Wait()
	return rate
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
