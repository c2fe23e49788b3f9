package mycorrizal

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"reflect"
	"sync"
	"testing"
	"time"
)

// limit is generous, because the tests must pass on an overloaded machine.
const limit = 2 * time.Minute

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "member" {
		if os.Args[2] == "primary" {
			runPrimary(os.Args[2], os.Args[3])
		} else {
			runMember(os.Args[2], os.Args[3], os.Args[4:])
		}
		return
	}
	m.Run()
}

// start opens a cluster of one node. Its long lease outlasts the pauses of a busy machine.
func start(t *testing.T) (context.Context, *Node) { return startWith(t, nil) }

func startWith(t *testing.T, logger *slog.Logger) (context.Context, *Node) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	t.Cleanup(cancel)
	node := must(Open(Options{Name: "n1", DataDir: tempDir(t), Timeout: limit, Lease: 30 * time.Second, Logger: logger}))
	t.Cleanup(func() { is(t, node.Close(), nil) })
	check(node.WaitReady(ctx))
	return ctx, node
}

// briefly returns a context for a call that is expected to time out.
func briefly(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func failure[T any](_ T, err error) error { return err }

func is(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got the error %v, want %v", err, want)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(limit); !holds(); time.Sleep(10 * time.Millisecond) {
		if t.Failed() || time.Now().After(deadline) {
			t.Fatalf("gave up waiting for %s", what)
		}
	}
}

func async(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return done
}

func concurrently(count int, f func()) {
	var group sync.WaitGroup
	for range count {
		group.Add(1)
		go func() {
			defer group.Done()
			f()
		}()
	}
	group.Wait()
}

func (n *Node) receiverCount() int {
	n.events.mu.Lock()
	defer n.events.mu.Unlock()
	return len(n.events.receivers)
}
