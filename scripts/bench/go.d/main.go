// This program is the client and the embedded node of scripts/bench/go, which describes the method.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"mycorrizal"
)

var (
	directory = flag.String("directory", "", "data directory of the node")
	port      = flag.Int("port", 0, "first of the ports that embedded_servers.sh describes")
	size      = flag.Int("size", 1, "number of nodes")
	rounds    = flag.Int("rounds", 5, "number of rounds, of which the median is printed")
	duration  = flag.Duration("time", 200*time.Millisecond, "duration of one round")
	value     = make([]byte, valueSize)
	ctx       = context.Background()
)

type operation struct {
	name   string
	kind   int
	keys   string // keyCount keys of keySize bytes each.
	bucket *mycorrizal.Bucket
	valkey *redis.Client
	waits  bool // Valkey waits for its replica.
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func address(offset int) string { return fmt.Sprint("127.0.0.1:", *port+offset) }

func main() {
	flag.Parse()
	options := mycorrizal.Options{Name: "n0", DataDir: *directory, Listen: address(0), Expect: *size}
	if *size > 1 {
		options.Join = []string{address(1)}
	}
	node, err := mycorrizal.Open(options)
	check(err)
	check(node.WaitReady(ctx))
	keys := makeKeys("key")
	cache, cacheValkey := load(node, "cache", 3, keys)
	durable, durableValkey := load(node, "durable", 4, keys)
	for _, o := range []operation{
		{"cache-get", get, keys, cache, cacheValkey, false},
		{"cache-put", put, keys, cache, cacheValkey, false},
		{"incr", increment, makeKeys("sum"), cache, cacheValkey, false},
		{"durable-put", put, keys, durable, durableValkey, *size > 1},
	} {
		if flag.NArg() == 0 || slices.Contains(flag.Args(), o.name) {
			o.measure(1)
			o.measure(callersMax)
		}
	}
	check(node.Close())
}

func makeKeys(prefix string) string {
	var keys strings.Builder
	for i := range keyCount {
		fmt.Fprintf(&keys, "%s:%06d", prefix, i)
	}
	return keys.String()
}

// load stores the keys in a new bucket, and in the Valkey at a port offset.
func load(node *mycorrizal.Node, kind string, offset int, keys string) (*mycorrizal.Bucket, *redis.Client) {
	bucket, err := node.Bucket(ctx, kind, "kind="+kind)
	check(err)
	valkey := redis.NewClient(&redis.Options{Addr: address(offset), PoolSize: callersMax})
	for keys != "" {
		ops, pipeline := make([]mycorrizal.Op, 1000), valkey.Pipeline()
		for i := range ops {
			ops[i] = mycorrizal.OpPut(keys[:keySize], value)
			pipeline.Set(ctx, keys[:keySize], value, 0)
			keys = keys[keySize:]
		}
		check(errorOf(bucket.Batch(ctx, ops...)))
		check(errorOf(pipeline.Exec(ctx)))
	}
	return bucket, valkey
}

func (o *operation) callPackage(key string) error {
	switch o.kind {
	case get:
		return errorOf(o.bucket.Get(ctx, key))
	case put:
		return errorOf(o.bucket.Put(ctx, key, value))
	}
	return errorOf(o.bucket.Increment(ctx, key, 1))
}

func (o *operation) callValkey(key string) error {
	switch {
	case o.kind == get:
		return o.valkey.Get(ctx, key).Err()
	case o.kind == increment:
		return o.valkey.Incr(ctx, key).Err()
	case !o.waits:
		return o.valkey.Set(ctx, key, value, 0).Err()
	}
	pipeline := o.valkey.Pipeline()
	pipeline.Set(ctx, key, value, 0)
	pipeline.Do(ctx, "wait", 1, 0)
	return errorOf(pipeline.Exec(ctx))
}

// runGoroutines returns the number of calls in one round.
func runGoroutines(call func(key string) error, keys string, count int) int64 {
	var isOver atomic.Bool
	var total atomic.Int64
	var group sync.WaitGroup
	time.AfterFunc(*duration, func() { isOver.Store(true) })
	for range count {
		group.Go(func() {
			var calls int64
			for seed := rand.Uint32(); !isOver.Load(); calls++ {
				seed = seed*1664525 + 1013904223
				check(call(keys[(seed>>8)%keyCount*keySize:][:keySize]))
			}
			total.Add(calls)
		})
	}
	group.Wait()
	return total.Load()
}

// measure prints one row.
func (o operation) measure(callers int) {
	sides := [...]func() int64{
		func() int64 { return runGoroutines(o.callPackage, o.keys, callers) },
		func() int64 { return runThreads(o, callers) },
		func() int64 { return runGoroutines(o.callValkey, o.keys, callers) },
	}
	var rates [len(sides)][]float64
	for range max(*rounds, 1) {
		for i, side := range sides {
			start := time.Now()
			calls := side()
			rates[i] = append(rates[i], float64(calls)/time.Since(start).Seconds())
		}
	}
	goRate, cRate, valkeyRate := median(rates[0]), median(rates[1]), median(rates[2])
	verdict := "met"
	if isLocalGet := o.kind == get && *size == 1; goRate < valkeyRate || goRate < 0.8*cRate && !isLocalGet {
		verdict = "NOT MET"
	}
	fmt.Printf("%-5d %-12s %10d %9.0f %9.0f %6.2f %9.0f %7.2f  %s\n",
		*size, o.name, callers, goRate, cRate, goRate/cRate, valkeyRate, goRate/valkeyRate, verdict)
}

func median(samples []float64) float64 {
	slices.Sort(samples)
	return samples[len(samples)/2]
}
