package mycorrizal

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"runtime/pprof"
	"strings"
	"sync/atomic"
	"testing"
)

func TestOpenFailures(t *testing.T) {
	_, node := start(t)
	is(t, failure(Open(Options{DataDir: tempDir(t), Expect: -1})), ErrInvalid)
	err := failure(Open(Options{DataDir: tempDir(t), Listen: node.Addr()}))
	var code Code
	if !errors.As(err, &code) || code != ErrAddressInUse || !strings.Contains(err.Error(), node.Addr()) {
		t.Fatalf("got %v", err)
	}
}

func TestLogger(t *testing.T) {
	var log bytes.Buffer
	node := must(Open(Options{DataDir: tempDir(t), Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	check(node.WaitReady(context.Background()))
	check(node.Close())
	if !strings.Contains(log.String(), "level=INFO") {
		t.Fatalf("the log is %q", log.String())
	}
}

func TestCallsWithoutQuorumObeyTheirContext(t *testing.T) {
	node := must(Open(Options{DataDir: tempDir(t), Expect: 3, Timeout: limit}))
	defer node.Close()
	is(t, failure(node.Lock(briefly(t), "l", nil)), context.DeadlineExceeded)
	is(t, failure(node.Campaign(briefly(t), "e", nil)), context.DeadlineExceeded)

	idle := node.receiverCount()
	ctx, cancel := context.WithCancel(context.Background())
	created := async(func() error { return failure(node.Bucket(ctx, "b", "")) })
	eventually(t, "the call to start", func() bool { return node.receiverCount() > idle })
	cancel()
	err := <-created
	is(t, err, context.Canceled)
	is(t, err, ErrOutcomeUnknown)
	is(t, node.WaitReady(briefly(t)), context.DeadlineExceeded)
}

// block starts count calls of each kind that waits, and returns when the library has them all.
func block(t *testing.T, ctx context.Context, node *Node, count int) (results []<-chan error, idle int) {
	must(node.Lock(ctx, "taken", nil))
	must(node.Subscribe(ctx, "unanswered", nil))
	stream := must(node.Stream(ctx, "empty", ""))
	calls := []func() error{
		func() error { return failure(node.Request(ctx, "unanswered", nil)) },
		func() error { return failure(node.Lock(ctx, "taken", nil)) },
		func() error { return waitOn[Message](ctx)(node.Subscribe(ctx, "silent", nil)) },
		func() error { return waitOn[*Delivery](ctx)(stream.Consume(ctx, "group", nil)) },
		func() error { return node.Queue("empty").Work(ctx, nil) },
	}
	idle = node.receiverCount()
	for range count {
		for _, call := range calls {
			results = append(results, async(call))
		}
	}
	receivers := count * (len(calls) + 2) // A consumer or worker has a handle and a pending call.
	eventually(t, "the calls to block", func() bool { return node.receiverCount() >= idle+receivers })
	return results, idle
}

func waitOn[T any](ctx context.Context) func(*Subscription[T], error) error {
	return func(s *Subscription[T], err error) error {
		if err != nil {
			return err
		}
		defer s.Close()
		return failure(s.Next(ctx))
	}
}

func TestBlockedCallsHoldNoThreads(t *testing.T) {
	const perKind = 200
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	ctx, node := start(t)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	threads := pprof.Lookup("threadcreate")
	before := threads.Count()
	results, idle := block(t, ctx, node, perKind)
	added := threads.Count() - before
	t.Logf("%d blocked calls added %d threads", len(results), added)
	if added >= perKind/2 {
		t.Error("some kind of call holds a thread")
	}
	cancel()
	for _, result := range results {
		is(t, <-result, context.Canceled)
	}
	eventually(t, "the calls to be freed", func() bool { return node.receiverCount() == idle })
}

func TestCloseEndsBlockedCalls(t *testing.T) {
	ctx, node := start(t)
	lease := must(node.Campaign(ctx, "e", nil))
	results, _ := block(t, ctx, node, 3)
	check(node.Close())
	for _, result := range results {
		is(t, <-result, ErrClosed)
	}
	is(t, context.Cause(lease.Context()), ErrClosed)
	lease.Release()
}

func TestCloseDuringCalls(t *testing.T) {
	ctx, node := start(t)
	bucket := must(node.Bucket(ctx, "b", "hyphae=1"))
	var rounds atomic.Int32
	concurrently(8, func() {
		for err := error(nil); !errors.Is(err, ErrClosed); {
			if watch, err := bucket.Watch(ctx, ""); err == nil {
				concurrently(2, watch.Close)
			}
			err = errors.Join(failure(bucket.Put(ctx, "k", nil)), failure(bucket.Get(ctx, "k")))
			if rounds.Add(1) == 50 {
				check(node.Close())
			}
		}
	})
	is(t, failure(bucket.Get(ctx, "k")), ErrClosed)
}
