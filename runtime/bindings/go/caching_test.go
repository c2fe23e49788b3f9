package mycorrizal

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"
)

func TestLoader(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "hyphae=1"))
	var loads atomic.Int32
	loader := must(b.Loader(func(_ context.Context, key string) ([]byte, error) {
		switch key {
		case "absent":
			return nil, fmt.Errorf("no row: %w", ErrNotFound)
		case "broken":
			return nil, errors.New("no route")
		}
		return fmt.Append(nil, key, loads.Add(1)), nil
	}, &LoaderOptions{TTL: time.Hour}))
	concurrently(8, func() {
		if entry := must(loader.Get(ctx, "k")); entry.Key != "k" || string(entry.Value) != "k1" {
			t.Errorf("got %+v", entry)
		}
	})
	equal(t, must(b.Get(ctx, "k")).TTL.Round(time.Hour), time.Hour)
	check(b.Invalidate(ctx, "k"))
	check(b.Invalidate(ctx, "k"))
	equal(t, string(must(loader.Get(ctx, "k")).Value), "k2")

	is(t, failure(loader.Get(ctx, "absent")), ErrNotFound)
	is(t, failure(loader.Get(ctx, "broken")), ErrIO)
	equal(t, failure(loader.Get(ctx, "broken")).Error(), "mycorrizal: no route")
	is(t, failure(b.Loader(nil, &LoaderOptions{TTL: -1})), ErrInvalid)
	is(t, b.Fenced(FencingToken{"t", 1}).Invalidate(ctx, "k"), ErrInvalid)
}

func TestLoadsObeyTheirContext(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "hyphae=1"))
	receivers := node.receiverCount()
	began, ended := make(chan bool, 8), make(chan error, 8)
	hang := func(ctx context.Context, _ string) ([]byte, error) {
		began <- true
		<-ctx.Done()
		ended <- context.Cause(ctx)
		return nil, ctx.Err()
	}
	loader := must(b.Loader(hang, nil))
	waiting := async(func() error { return failure(loader.Get(ctx, "k")) })
	<-began
	is(t, failure(loader.Get(briefly(t), "k")), context.DeadlineExceeded)
	loader.Close()
	is(t, <-ended, ErrClosed)
	is(t, <-waiting, ErrClosed)
	is(t, failure(loader.Get(ctx, "k")), ErrClosed)
	eventually(t, "the receivers to be freed", func() bool { return node.receiverCount() == receivers })

	hasty := must(b.Loader(hang, &LoaderOptions{Timeout: 200 * time.Millisecond}))
	eventually(t, "a load to start before its timeout", func() bool {
		is(t, failure(hasty.Get(ctx, "other")), ErrTimeout)
		return len(began) > 0
	})
	is(t, <-ended, context.DeadlineExceeded)
}

func TestWriteBehind(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "kind=durable hyphae=1"))
	changes := make(chan string, 8)
	var calls atomic.Int32
	write := func(_ context.Context, batch ChangeBatch) error {
		if calls.Add(1) == 1 {
			return errors.New("no route")
		}
		for _, change := range batch.Changes {
			changes <- fmt.Sprintf("%v %s %s", change.Kind == KeyDeleted, change.Key, change.Value)
		}
		return nil
	}
	options := &WriteBehindOptions{Prefix: "u:", Delay: time.Millisecond}
	writer := must(b.WriteBehind("db", write, options))
	must(b.Put(ctx, "other", nil))
	must(b.Put(ctx, "u:ann", []byte("Oslo")))
	equal(t, <-changes, "false u:ann Oslo")
	is(t, writer.Close(), nil)
	is(t, writer.Close(), nil)

	check(b.Delete(ctx, "u:ann"))
	writer = must(b.WriteBehind("db", write, options))
	for <-changes != "true u:ann " { // The first change can be delivered again.
	}
	is(t, writer.Close(), nil)
	check(b.RemoveWriteBehind(ctx, "db"))
	is(t, b.RemoveWriteBehind(ctx, "db"), ErrNotFound)
	is(t, failure(b.WriteBehind("a b", write, nil)), ErrInvalid)
}

func TestClosingTheNodeFlushesACache(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "hyphae=1"))
	written := make(chan error, 1)
	must(b.WriteBehind("db", func(ctx context.Context, batch ChangeBatch) error {
		written <- failure(b.Get(ctx, batch.Changes[0].Key))
		return nil
	}, &WriteBehindOptions{Delay: time.Hour}))
	must(b.Put(ctx, "k", nil))
	is(t, node.Close(), nil)
	equal(t, len(written), 1)
	is(t, <-written, nil)
}
