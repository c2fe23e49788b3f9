package mycorrizal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestPutGetDelete(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", ""))
	mixed := &struct {
		array   [3]byte
		pointer *int
	}{pointer: new(int)}
	for _, value := range [][]byte{[]byte("a\x00b"), {}, mixed.array[:], bytes.Repeat([]byte("x"), 1<<20)} {
		version := must(b.Put(ctx, "k\x00", value))
		equal(t, must(b.Get(ctx, "k\x00")), Entry{Key: "k\x00", Value: value, Version: version})
	}
	is(t, failure(b.Get(ctx, "k")), ErrNotFound)
	check(b.Delete(ctx, "k\x00"))
	is(t, b.Delete(ctx, "k\x00"), ErrNotFound)
	equal(t, must(b.Increment(ctx, "n", -3)), -3)
	check(node.DeleteBucket(ctx, "b"))
	is(t, failure(b.Get(ctx, "n")), ErrClosed)
}

func TestRejectedWrites(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "kind=durable"))
	version := must(b.Put(ctx, "k", []byte("text"), IfVersion(0)))
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	is(t, failure(b.Put(cancelled, "k", nil)), context.Canceled)
	is(t, failure(b.Put(ctx, "k", nil, IfVersion(0))), ErrConflict)
	is(t, failure(b.Put(ctx, "k", nil, IfVersion(version+1))), ErrConflict)
	is(t, failure(b.Put(ctx, "other", nil, IfPresent())), ErrNotFound)
	is(t, failure(b.Batch(ctx, OpPut("other", nil, IfPresent()))), ErrNotFound)
	is(t, failure(b.Put(ctx, "k", nil, TTL(-time.Second))), ErrInvalid)
	is(t, failure(b.Put(ctx, strings.Repeat("k", 1<<17), nil)), ErrTooLarge)
	is(t, failure(b.Increment(ctx, "k", 1)), ErrInvalid)
	is(t, failure(node.Bucket(ctx, "b\x00c", "")), ErrInvalid)
	is(t, failure(node.Bucket(ctx, "b", "kind=cache")), ErrExists)
	check(b.Delete(ctx, "k", IfVersion(version)))
}

func TestTTL(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "kind=cache ttl=1h"))
	ttlAfter := func(options ...WriteOption) time.Duration {
		must(b.Put(ctx, "k", nil, options...))
		return must(b.Get(ctx, "k")).TTL.Round(time.Hour)
	}
	equal(t, ttlAfter(), time.Hour)
	equal(t, ttlAfter(TTL(5*time.Hour)), 5*time.Hour)
	equal(t, ttlAfter(KeepTTL()), 5*time.Hour)
	equal(t, ttlAfter(TTL(NoExpiry)), 0)
	must(b.Touch(ctx, "k", time.Nanosecond))
	eventually(t, "the key to expire", func() bool { return errors.Is(failure(b.Get(ctx, "k")), ErrNotFound) })
}

func TestBatchAndScan(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "hyphae=2"))
	ops := []Op{OpGet("missing"), OpPut("other", nil)}
	want, got := map[string]string{}, map[string]string{}
	for i := range 2500 {
		key := fmt.Sprint("user:", i)
		want[key] = fmt.Sprint(i)
		ops = append(ops, OpPut(key, []byte(want[key])))
	}
	is(t, must(b.Batch(ctx, ops...))[0].Err, ErrNotFound)
	for entry, err := range b.Scan(ctx, "user:") {
		check(err)
		got[entry.Key] += string(entry.Value)
	}
	equal(t, got, want)
	equal(t, must(b.Count(ctx, "user:")), 2500)
}

func TestCommitIsAtomic(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", ""))
	ops := []Op{OpIncrement("{u}.n", 2), OpPut("{u}.once", nil, IfAbsent())}
	equal(t, must(b.Commit(ctx, ops...))[0].Count, 2)
	is(t, failure(b.Commit(ctx, ops...)), ErrConflict)
	equal(t, string(must(b.Get(ctx, "{u}.n")).Value), "2")
}

func TestUpdate(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", ""))
	concurrently(20, func() {
		check(b.Update(ctx, func(tx *Tx) error {
			value, err := tx.Get("{u}.a")
			if err != nil && !errors.Is(err, ErrNotFound) {
				return err
			}
			tx.Put("{u}.a", append(value, 'x'))
			tx.Put("{u}.b", must(tx.Get("{u}.a")))
			return nil
		}))
	})
	is(t, b.Update(ctx, func(tx *Tx) error {
		tx.Delete("{u}.b")
		return failure(tx.Get("{u}.b"))
	}), ErrNotFound)
	runs := 0
	is(t, b.Update(ctx, func(tx *Tx) error {
		runs++
		tx.Put("{u}.b", nil, IfAbsent())
		return nil
	}), ErrConflict)
	equal(t, runs, 1)
	equal(t, len(must(b.Get(ctx, "{u}.b")).Value), 20)
}

func TestWatchAndResume(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", ""))
	watch := must(b.Watch(ctx, "{u}"))
	must(b.Put(ctx, "other", nil))
	is(t, failure(watch.Next(briefly(t))), context.DeadlineExceeded)
	must(b.Commit(ctx, OpPut("{u}1", []byte("v")), OpPut("{u}2", nil)))
	first, second := must(watch.Next(ctx)), must(watch.Next(ctx))
	equal(t, []any{first.Kind, first.Key, string(first.Value), second.Key}, []any{KeyPut, "{u}1", "v", "{u}2"})
	watch.Close()
	is(t, failure(watch.Next(ctx)), ErrClosed)

	check(b.Delete(ctx, "{u}1"))
	equal(t, must(must(b.ResumeWatch(ctx, "{u}", first.ResumeToken)).Next(ctx)).Kind, KeyPut)
	watch = must(b.ResumeWatch(ctx, "{u}", second.ResumeToken))
	equal(t, must(watch.Next(ctx)).Kind, KeyDeleted)
	is(t, failure(b.ResumeWatch(ctx, "", "nonsense")), ErrInvalid)
	check(node.DeleteBucket(ctx, "b"))
	is(t, failure(watch.Next(ctx)), ErrClosed)
}

func TestSlowWatchReportsLoss(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "kind=cache hyphae=1"))
	watch := must(b.Watch(ctx, ""))
	value := make([]byte, 1<<20)
	for range 200 { // A node retains 128 MiB for its watches.
		must(b.Put(ctx, "k", value))
	}
	var err error
	for err == nil {
		_, err = watch.Next(ctx)
	}
	is(t, err, ErrMissed)
	must(b.Put(ctx, "last", nil))
	for change, err := range watch.All(ctx) {
		if change.Key == "last" {
			break
		} else if err != nil {
			is(t, err, ErrMissed)
		}
	}
}

func TestBusyShardDoesNotStarveWatch(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "kind=cache hyphae=4"))
	watch := must(b.Watch(ctx, ""))
	const keys = 16
	seen := map[string]bool{}
	for round := 0; len(seen) < keys; round++ {
		if round == 200 {
			t.Fatalf("the watch reports only %v", seen)
		}
		for key := range keys {
			must(b.Put(ctx, fmt.Sprint(key), nil))
		}
		seen[must(watch.Next(ctx)).Key] = true
		for len(watch.pending) > 0 {
			seen[must(watch.Next(ctx)).Key] = true
		}
	}
}
