// This program is the client and the embedded node of scripts/bench/jobs, which describes the method.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
	"mycorrizal"
)

const goroutines = 16

var (
	directory = flag.String("directory", "", "data directory of the node")
	port      = flag.Int("port", 0, "first of the ports that embedded_servers.sh describes")
	size      = flag.Int("size", 1, "number of nodes")
	postgres  = flag.String("postgres", "", "URL of River's database; without it, only Mycorrizal runs")
	rounds    = flag.Int("rounds", 5, "number of rounds, of which the median is printed")
	jobs      = flag.Int("jobs", 16000, "jobs per round")
	payload   = make([]byte, 100)
)

func address(offset int) string { return fmt.Sprint("127.0.0.1:", *port+offset) }

// A queue pushes one job, or works until the context ends and calls handle for each job.
type queue struct {
	push func(context.Context) error
	work func(ctx context.Context, handle func())
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func parallel(f func()) {
	var group sync.WaitGroup
	for range goroutines {
		group.Add(1)
		go func() { defer group.Done(); f() }()
	}
	group.Wait()
}

func openNode(ctx context.Context) *mycorrizal.Node {
	options := mycorrizal.Options{Name: "n0", DataDir: *directory, Listen: address(0), Expect: *size}
	if *size > 1 {
		options.Join = []string{address(1)}
	}
	node := must(mycorrizal.Open(options))
	check(node.WaitReady(ctx))
	return node
}

func embedded(ctx context.Context, q *mycorrizal.Queue) queue {
	check(q.Cancel(ctx, must(q.Push(ctx, nil, nil)))) // The first push creates the queues' storage.
	return queue{
		func(ctx context.Context) error { _, err := q.Push(ctx, payload, nil); return err },
		func(ctx context.Context, handle func()) {
			parallel(func() { _ = q.Work(ctx, func(context.Context, *mycorrizal.Job) error { handle(); return nil }) })
		}}
}

func valkey() queue {
	client := redis.NewClient(&redis.Options{Addr: address(4), PoolSize: 2 * goroutines})
	run := func(ctx context.Context, command ...any) *redis.Cmd {
		if *size == 1 {
			return client.Do(ctx, command...)
		}
		pipeline := client.Pipeline()
		result := pipeline.Do(ctx, command...)
		pipeline.Do(ctx, "WAIT", 1, 0)
		if _, err := pipeline.Exec(ctx); err != nil {
			result.SetErr(err)
		}
		return result
	}
	return queue{
		func(ctx context.Context) error { return run(ctx, "LPUSH", "waiting", payload).Err() },
		func(ctx context.Context, handle func()) {
			parallel(func() {
				for ctx.Err() == nil {
					if job, err := run(ctx, "BLMOVE", "waiting", "running", "RIGHT", "LEFT", 1).Text(); err == nil {
						handle()
						check(run(context.Background(), "LREM", "running", 1, job).Err())
					}
				}
			})
		}}
}

type arguments struct{ Data []byte }

func (arguments) Kind() string { return "bench" }

func riverQueue(ctx context.Context, url string) queue {
	config := must(pgxpool.ParseConfig(url))
	config.MaxConns = 20
	driver := riverpgxv5.New(must(pgxpool.NewWithConfig(ctx, config)))
	logger := slog.New(slog.DiscardHandler)
	must(must(rivermigrate.New(driver, &rivermigrate.Config{Logger: logger})).Migrate(ctx, rivermigrate.DirectionUp, nil))
	var handler func()
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(context.Context, *river.Job[arguments]) error { handler(); return nil }))
	// River fetches in batches, so it gets more workers and a shorter pause than its defaults.
	client := must(river.NewClient(driver, &river.Config{Workers: workers, FetchCooldown: 2 * time.Millisecond,
		Logger: logger, Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 1000}}}))
	return queue{
		func(ctx context.Context) error { _, err := client.Insert(ctx, arguments{payload}, nil); return err },
		func(ctx context.Context, handle func()) {
			handler = handle
			check(client.Start(context.Background()))
			<-ctx.Done()
			check(client.Stop(context.Background()))
		}}
}

// Returns pushes per second, jobs per second, and the median milliseconds from a push to its handler on an idle queue.
func measure(ctx context.Context, q queue) [3]float64 {
	count := *jobs / goroutines * goroutines
	start := time.Now()
	parallel(func() {
		for range count / goroutines {
			check(q.push(ctx))
		}
	})
	pushes := float64(count) / time.Since(start).Seconds()

	var handled atomic.Int64
	reached, stopped := make(chan struct{}, count), make(chan struct{})
	working, stop := context.WithCancel(ctx)
	start = time.Now()
	go func() {
		defer close(stopped)
		q.work(working, func() {
			if handled.Add(1) >= int64(count) {
				reached <- struct{}{}
			}
		})
	}()
	<-reached
	worked := float64(count) / time.Since(start).Seconds()

	time.Sleep(time.Second)
	var delays []float64
	for range 100 {
		time.Sleep(5 * time.Millisecond)
		start = time.Now()
		check(q.push(ctx))
		<-reached
		delays = append(delays, time.Since(start).Seconds()*1000)
	}
	stop()
	<-stopped
	return [3]float64{pushes, worked, median(delays)}
}

func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}

func main() {
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	node := openNode(ctx)
	// A queue is in one shard. Different names vary whether this node is its primary.
	ourQueue := func(round int) queue { return embedded(ctx, node.Queue(fmt.Sprint("bench", round))) }
	if *postgres == "" {
		for round := range *rounds {
			measure(ctx, ourQueue(round))
		}
		return
	}
	valkeyQueue, postgresQueue := valkey(), riverQueue(ctx, *postgres)
	var results [3][3][]float64 // By figure and by system.
	for round := range *rounds {
		for system, q := range []queue{ourQueue(round), valkeyQueue, postgresQueue} {
			for figure, value := range measure(ctx, q) {
				results[figure][system] = append(results[figure][system], value)
			}
		}
	}
	for figure, name := range []string{"pushes/s", "jobs/s", "delay ms"} {
		ours, valkey, river := median(results[figure][0]), median(results[figure][1]), median(results[figure][2])
		fmt.Printf("%-5d %-9s %10.2f %10.2f %6.2f %10.2f %6.2f\n", *size, name, ours, valkey, ours/valkey, river, ours/river)
	}
}
