package mycorrizal

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestClusterRetriesForADay(t *testing.T) {
	cluster, ctx := NewTestCluster(t, nil), context.Background()
	node := cluster.Nodes[0]
	times := make(chan time.Time, 100)
	go node.Queue("mail").Work(ctx, func(context.Context, *Job) error {
		times <- node.Now()
		return errors.New("the server is down")
	})
	must(node.Queue("mail").Push(ctx, nil, &JobOptions{MaxAttempts: 100, Backoff: time.Hour}))
	cluster.Advance(24*time.Hour + 30*time.Minute)
	equal(t, len(times), 25)
	for previous := <-times; len(times) > 0; {
		next := <-times
		equal(t, next.Sub(previous).Round(time.Minute), time.Hour)
		previous = next
	}
}

func TestClusterWaitsForLoops(t *testing.T) {
	cluster, ctx := NewTestCluster(t, nil), context.Background()
	stream := must(cluster.Nodes[0].Stream(ctx, "events", ""))
	var attempts atomic.Int32
	go func() {
		for delivery, err := range must(stream.Consume(ctx, "g", &ConsumeOptions{Backoff: time.Hour, MaxBackoff: time.Hour})).All(ctx) {
			if err == nil {
				time.Sleep(10 * time.Millisecond)
				attempts.Add(1)
				check(delivery.Nack("later"))
			}
		}
	}()
	unread := must(cluster.Nodes[0].Subscribe(ctx, "news", nil))
	check(cluster.Nodes[0].Publish(ctx, "news", []byte("unread")))
	must(stream.Append(ctx, "events.a", nil, nil))
	cluster.Advance(3*time.Hour + 30*time.Minute)
	equal(t, attempts.Load(), 4)
	equal(t, string(must(unread.Next(ctx)).Data), "unread")
}

// A failingTB reports a fatal error instead of failing the test.
type failingTB struct {
	TB
	message chan string
}

func (f failingTB) Fatal(args ...any) {
	f.message <- fmt.Sprint(args...)
	runtime.Goexit()
}

func TestClusterReportsAStuckHandler(t *testing.T) {
	cluster, ctx := NewTestCluster(t, nil), context.Background()
	news, entered, release := must(cluster.Nodes[0].Subscribe(ctx, "news", nil)), make(chan bool), make(chan bool)
	defer close(release)
	go func() {
		for range news.All(ctx) {
			close(entered)
			<-release
			return
		}
	}()
	check(cluster.Nodes[0].Publish(ctx, "news", nil))
	<-entered
	failing := failingTB{t, make(chan string)}
	cluster.t, cluster.options.Timeout = failing, 20*time.Millisecond
	go cluster.Advance(time.Hour)
	if message := <-failing.message; !strings.Contains(message, "node n1: the body of a loop") {
		t.Fatal(message)
	}
}

func TestClusterFailures(t *testing.T) {
	cluster, ctx := NewTestCluster(t, &TestOptions{Nodes: 3, Store: true}), context.Background()
	carts := must(cluster.Nodes[0].Bucket(ctx, "carts", "kind=durable replicas=2 shards=1"))
	cluster.Settle()
	cluster.SetStoreAvailable(false)
	must(carts.Put(ctx, "k", []byte("tea")))
	cluster.SetStoreAvailable(true)
	cluster.Crash(0)
	is(t, failure(carts.Get(ctx, "k")), ErrClosed)
	cluster.Cut(0)
	restarted := cluster.Restart(0)
	if restarted.WaitReady(briefly(t)) == nil {
		t.Fatal("an isolated node became ready")
	}
	cluster.Heal(0)
	cluster.Settle()
	equal(t, string(must(must(restarted.Bucket(ctx, "carts", "")).Get(ctx, "k")).Value), "tea")
}
