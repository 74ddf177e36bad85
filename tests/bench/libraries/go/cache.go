package main

import (
	"context"
	"fmt"
	"log"
	"runtime"
	"slices"
	"syscall"
	"time"

	"kvd"
)

const (
	cachePrefix  = "/bench/cache/"
	cacheChanges = 2000
)

// microsecondsPerChange returns the CPU time that this process needs to put a key and to wait until a cache of that
// many keys has the change. The put is included because it can't be told apart from outside, but it is the same for
// any cache. BenchmarkCacheChange in client/go measures the cache's share alone.
func microsecondsPerChange(endpoints string, keys int, value string) float64 {
	ctx := context.Background()
	kv := must(kvd.Connect(endpoints))
	defer kv.Close()
	key := func(i int) string { return fmt.Sprint(cachePrefix, keys, "/", i) }
	var puts []kvd.Op
	for i := range keys {
		puts = append(puts, kvd.OpPut(key(i), value))
	}
	for batch := range slices.Chunk(puts, 128) {
		must(kv.Batch(ctx, batch))
	}
	cache := must(kv.Cache(ctx, fmt.Sprint(cachePrefix, keys, "/")))
	if cache.Len() != keys {
		log.Fatalf("the cache has %d keys instead of %d", cache.Len(), keys)
	}
	runtime.GC()
	start := cpuTime()
	for i := range cacheChanges {
		check(cache.WaitFor(ctx, must(kv.Put(ctx, key(i*keys/cacheChanges), value))))
	}
	return float64((cpuTime() - start).Microseconds()) / cacheChanges
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
