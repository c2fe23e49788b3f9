// This program is the benchmark that scripts/bench/go builds and describes.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"mycorrizal"
)

var (
	rounds   = flag.Int("rounds", 5, "number of rounds, of which the median is printed")
	duration = flag.Duration("time", 200*time.Millisecond, "duration of one measurement")
	keys     = make([]string, 1000)
	value    = make([]byte, 100)
	ctx      = context.Background()
)

// A store has the operations "get" and "put".
type store map[string]func(key string) error

// A bench owns the servers and their files.
type bench struct {
	directory string
	servers   []*exec.Cmd
	nodes     []*mycorrizal.Node
}

func main() {
	flag.Parse()
	directory, err := os.MkdirTemp("", "bench-go")
	if err != nil {
		log.Fatal(err)
	}
	b := &bench{directory: directory}
	if err := errors.Join(b.run(), b.close()); err != nil {
		log.Fatal(err)
	}
}

func (b *bench) run() error {
	valkey, err1 := b.startValkey()
	one, err2 := b.startCluster(1)
	three, err3 := b.startCluster(3)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	stores := []store{valkey, one, three}
	for i := range keys {
		keys[i] = fmt.Sprint("key:", i)
		for _, s := range stores {
			if err := s["put"](keys[i]); err != nil {
				return err
			}
		}
	}
	fmt.Println("| Operation | Goroutines | go-redis and Valkey | One node | Three nodes |\n|---|--:|--:|--:|--:|")
	for _, operation := range []string{"get", "put"} {
		for _, goroutines := range []int{1, 50} {
			if err := printRow(stores, operation, goroutines); err != nil {
				return err
			}
		}
	}
	return nil
}

func printRow(stores []store, operation string, goroutines int) error {
	rates := make([][]float64, len(stores))
	for range max(*rounds, 1) {
		for i, s := range stores {
			rate, err := measure(s[operation], goroutines)
			if err != nil {
				return err
			}
			rates[i] = append(rates[i], rate)
		}
	}
	fmt.Printf("| %s | %d |", operation, goroutines)
	for _, samples := range rates {
		slices.Sort(samples)
		fmt.Printf(" %.0f k/s |", samples[len(samples)/2]/1000)
	}
	fmt.Println()
	return nil
}

// measure returns operations per second.
func measure(operation func(string) error, goroutines int) (rate float64, err error) {
	var stop atomic.Bool
	var total atomic.Int64
	done := make(chan error)
	start := time.Now()
	time.AfterFunc(*duration, func() { stop.Store(true) })
	for range goroutines {
		go func() {
			var err error
			var count int64
			for ; err == nil && !stop.Load(); count++ {
				err = operation(keys[rand.N(len(keys))])
			}
			total.Add(count)
			done <- err
		}()
	}
	for range goroutines {
		err = errors.Join(err, <-done)
	}
	return float64(total.Load()) / time.Since(start).Seconds(), err
}

func (b *bench) startValkey() (store, error) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	free.Close()
	address := free.Addr().(*net.TCPAddr)
	if err := b.spawn("valkey-server", "--bind", "127.0.0.1", "--port", fmt.Sprint(address.Port), "--save", ""); err != nil {
		return nil, err
	}
	client := redis.NewClient(&redis.Options{Addr: address.String(), PoolSize: 50, DialerRetries: 100})
	return store{
		"get": func(key string) error { return client.Get(ctx, key).Err() },
		"put": func(key string) error { return client.Set(ctx, key, value, 0).Err() },
	}, client.Ping(ctx).Err()
}

// startCluster runs one node in this process, and each other node in its own.
func (b *bench) startCluster(size int) (store, error) {
	node, err := mycorrizal.Open(mycorrizal.Options{DataDir: filepath.Join(b.directory, fmt.Sprint(size)), Expect: size})
	if err != nil {
		return nil, err
	}
	b.nodes = append(b.nodes, node)
	for i := range size - 1 {
		err := b.spawn("mycorrizal", "run", "--name", fmt.Sprint("peer", i), "--listen", "127.0.0.1:0",
			"--join", node.Addr(), "--expect", fmt.Sprint(size))
		if err != nil {
			return nil, err
		}
	}
	startup, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := node.WaitReady(startup); err != nil {
		return nil, err
	}
	bucket, err := node.Bucket(startup, "bench", "kind=cache replicas=1")
	return store{
		"get": func(key string) error { _, err := bucket.Get(ctx, key); return err },
		"put": func(key string) error { _, err := bucket.Put(ctx, key, value); return err },
	}, err
}

func (b *bench) spawn(program string, args ...string) error {
	server := exec.Command(program, args...)
	server.Dir = b.directory
	if err := server.Start(); err != nil {
		return err
	}
	b.servers = append(b.servers, server)
	return nil
}

func (b *bench) close() (err error) {
	for _, node := range b.nodes {
		err = errors.Join(err, node.Close())
	}
	for _, server := range b.servers {
		err = errors.Join(err, server.Process.Kill())
		_ = server.Wait() // It reports the kill.
	}
	return errors.Join(err, os.RemoveAll(b.directory))
}
