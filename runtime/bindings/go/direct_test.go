package mycorrizal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// direct repeats an operation until it runs without the event loop. Calls through the loop open the
// direct path.
func direct(t *testing.T, ctx context.Context, b *Bucket, op Op) (r Result) {
	t.Helper()
	eventually(t, "a direct call", func() bool {
		if b.applyDirectly(ctx, &op, &r) {
			return true
		}
		must(b.Put(ctx, "warm-up", nil))
		must(b.Get(ctx, "warm-up"))
		return false
	})
	return r
}

func checkDirectCalls(t *testing.T, ctx context.Context, b *Bucket) {
	run := func(op Op) Result { t.Helper(); return direct(t, ctx, b, op) }
	mixed := &struct {
		array   [3]byte
		pointer *int
	}{pointer: new(int)}
	var version uint64
	for _, value := range [][]byte{{}, mixed.array[:], bytes.Repeat([]byte("x"), 1000)} {
		version = run(OpPut("k", value)).Version
		equal(t, run(OpGet("k")), Result{Entry: Entry{Key: "k", Value: value, Version: version}})
	}
	is(t, run(OpPut("k", nil, IfAbsent())).Err, ErrConflict)
	is(t, run(OpPut("k", nil, IfVersion(version+1))).Err, ErrConflict)
	is(t, run(OpPut("missing", nil, IfPresent())).Err, ErrNotFound)
	is(t, run(OpIncrement("k", 1)).Err, ErrInvalid)
	check(run(OpPut("k", nil, IfVersion(version), TTL(time.Hour))).Err)
	check(run(OpPut("k", []byte("v"), KeepTTL())).Err)
	equal(t, run(OpGet("k")).TTL.Round(time.Hour), time.Hour)
	equal(t, string(must(b.Touch(ctx, "k", time.Hour)).Value), "v")
	check(run(OpPut("k", nil, TTL(NoExpiry))).Err)
	equal(t, run(OpGet("k")).TTL, 0)
	check(run(OpDelete("k")).Err)
	is(t, run(OpGet("k")).Err, ErrNotFound)
	equal(t, run(OpIncrement("n", -3)).Count, -3)
	concurrently(100, func() {
		for range 20 {
			count := must(b.Increment(ctx, "n", 1))
			if read := must(strconv.ParseInt(string(must(b.Get(ctx, "n")).Value), 10, 64)); read < count {
				t.Errorf("read %d after writing %d", read, count)
			}
		}
	})
	equal(t, run(OpIncrement("n", 3)).Count, 2000)
}

func TestLocalCalls(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "hyphae=1"))
	checkDirectCalls(t, ctx, b)
	value := []byte("v")
	eventually(t, "a write without allocations", func() bool {
		return testing.AllocsPerRun(10, func() { must(b.Put(ctx, "k", value)) }) == 0
	})
}

// runPrimary is a process that starts a cluster, and holds the only copy of the bucket "remote".
func runPrimary(name, directory string) {
	node := must(Open(Options{Name: name, DataDir: directory, Timeout: limit, Lease: limit / 2}))
	check(node.WaitReady(context.Background()))
	must(node.Bucket(context.Background(), "remote", "hyphae=1 replicas=0"))
	fmt.Println("listening", node.Addr())
	_, _ = os.Stdin.Read(make([]byte, 1)) // The input ends if the test dies.
}

func startRemote(t *testing.T) (context.Context, *Bucket, *process) {
	primary := spawn(t, "primary")
	eventually(t, "an address", func() bool { return cluster{primary}.reported("listening") != nil })
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	t.Cleanup(cancel)
	node := must(Open(Options{Name: "n2", DataDir: tempDir(t), Join: cluster{primary}.reported("listening"), Timeout: limit}))
	t.Cleanup(func() { _ = node.Close() }) // The primary may be gone.
	check(node.WaitReady(ctx))
	return ctx, must(node.Bucket(ctx, "remote", "hyphae=1 replicas=0")), primary
}

// waitsInC reports whether a goroutine waits for a reply on its own thread.
func waitsInC() bool {
	var stacks strings.Builder
	check(pprof.Lookup("goroutine").WriteTo(&stacks, 2))
	return strings.Contains(stacks.String(), "_Cfunc_mygo_wait(")
}

// stall pauses the primary, and returns when an operation waits on its own thread, or has ended. On a
// slow machine, the node can drop its connections to the paused primary at any time.
func stall(t *testing.T, ctx context.Context, b *Bucket, primary *process, op Op, callCtx func() context.Context) <-chan error {
	primary.resume()
	direct(t, ctx, b, op)
	primary.pause(t)
	result := async(func() error {
		var r Result
		if !b.applyDirectly(callCtx(), &op, &r) {
			return ErrUnavailable
		}
		return r.Err
	})
	eventually(t, "the call to wait", func() bool { return waitsInC() || len(result) > 0 })
	return result
}

func TestRemoteCalls(t *testing.T) {
	ctx, b, _ := startRemote(t)
	checkDirectCalls(t, ctx, b)
}

func TestRemoteCallsObeyTheirContext(t *testing.T) {
	ctx, b, primary := startRemote(t)
	defer primary.resume()
	for _, c := range []struct {
		op                  Op
		cancelled, timedOut Code
	}{{OpPut("k", nil), ErrOutcomeUnknown, ErrOutcomeUnknown}, {OpGet("k"), ErrCanceled, ErrTimeout}} {
		eventually(t, "a cancelled call", func() bool {
			callCtx, cancel := context.WithCancel(ctx)
			result := stall(t, ctx, b, primary, c.op, func() context.Context { return callCtx })
			cancel()
			err := <-result
			return errors.Is(err, c.cancelled) && errors.Is(err, context.Canceled)
		})
		eventually(t, "a call that times out", func() bool {
			err := <-stall(t, ctx, b, primary, c.op, func() context.Context { return briefly(t) })
			return errors.Is(err, c.timedOut) && errors.Is(err, context.DeadlineExceeded)
		})
	}
}

func TestBatchResultsMatchTheirContext(t *testing.T) {
	ctx, b, primary := startRemote(t)
	must(b.Put(ctx, "k", nil))
	primary.pause(t)
	defer primary.resume()
	eventually(t, "the results of a cancelled batch", func() bool {
		callCtx, cancel := context.WithCancel(ctx)
		time.AfterFunc(20*time.Millisecond, cancel)
		results, err := b.Batch(callCtx, OpIncrement("a", 1), OpIncrement("b", 1))
		is(t, err, context.Canceled)
		for _, r := range results {
			is(t, r.Err, context.Canceled)
		}
		return results != nil // A slow node makes the whole call fail.
	})
}

func TestRemoteCallsHoldFewThreads(t *testing.T) {
	const count = 3000
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	ctx, b, primary := startRemote(t)
	threads := pprof.Lookup("threadcreate")
	before := threads.Count()
	direct(t, ctx, b, OpIncrement("n", 0))
	concurrently(count, func() { must(b.Increment(ctx, "n", 1)) })
	idle := b.node.receiverCount()
	primary.pause(t)
	var ended atomic.Int32
	done := async(func() error {
		concurrently(count, func() {
			if _, err := b.Increment(ctx, "n", 1); !isTransient(err) { // The primary may be declared dead.
				check(err)
			}
			ended.Add(1)
		})
		return nil
	})
	eventually(t, "the calls to block", func() bool {
		return b.node.receiverCount()-idle+int(ended.Load()) >= count-maxConnections
	})
	primary.resume()
	<-done
	added := threads.Count() - before
	t.Logf("%d calls added %d threads", count, added)
	if added > 3*maxConnections {
		t.Error("the calls hold too many threads")
	}
}

const maxConnections = 64 // MYCO_CALLS_MAX

func TestCloseDuringRemoteCalls(t *testing.T) {
	ctx, b, _ := startRemote(t)
	direct(t, ctx, b, OpPut("k", nil))
	var rounds atomic.Int32
	concurrently(8, func() {
		for !errors.Is(errors.Join(failure(b.Put(ctx, "k", nil)), failure(b.Get(ctx, "k"))), ErrClosed) {
			if rounds.Add(1) == 500 {
				check(b.node.Close())
			}
		}
	})
}

func TestCloseEndsStalledCall(t *testing.T) {
	ctx, b, primary := startRemote(t)
	result := stall(t, ctx, b, primary, OpPut("k", nil), func() context.Context { return ctx })
	closed := async(b.node.Close)
	if err := <-result; !isTransient(err) {
		t.Errorf("got the error %v", err)
	}
	check(ctx.Err())
	primary.resume()
	<-closed
}
