package mycorrizal

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

type brokenError struct{ message string }

func (e *brokenError) Error() string { return e.message }

// crashes lists the ways in which a handler can fail to return properly, by what the log must contain.
var crashes = map[string]func() error{
	"out of stock":   func() error { panic("out of stock") },
	"runtime.Goexit": func() error { runtime.Goexit(); return nil },
	"nil pointer":    func() error { return (*brokenError)(nil) },
}

type logBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(line)
}

func (b *logBuffer) contains(text string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Contains(b.text.String(), text)
}

// eachCrash runs a test with each crash, and checks that the node has logged it.
func eachCrash(t *testing.T, test func(t *testing.T, ctx context.Context, node *Node, crash func() error)) {
	for name, crash := range crashes {
		t.Run(name, func(t *testing.T) {
			log := new(logBuffer)
			ctx, node := startWith(t, slog.New(slog.NewTextHandler(log, nil)))
			test(t, ctx, node, crash)
			equal(t, log.contains(name) && log.contains("stack="), true)
		})
	}
}

func TestPanicFailsTheAttemptAtAJob(t *testing.T) {
	eachCrash(t, func(t *testing.T, ctx context.Context, node *Node, crash func() error) {
		q := node.Queue("q")
		must(q.Push(ctx, nil, &JobOptions{Backoff: time.Millisecond}))
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		var attempts []int
		is(t, q.Work(ctx, func(_ context.Context, job *Job) error {
			if attempts = append(attempts, job.Attempt); len(attempts) == 1 {
				return crash()
			}
			stop()
			return nil
		}), context.Canceled)
		equal(t, attempts, []int{1, 2})
	})
}

func TestPanicFailsALoad(t *testing.T) {
	eachCrash(t, func(t *testing.T, ctx context.Context, node *Node, crash func() error) {
		load := func(context.Context, string) ([]byte, error) { return nil, crash() }
		_, err := must(must(node.Bucket(ctx, "b", "hyphae=1")).Loader(load, nil)).Get(ctx, "k")
		is(t, err, ErrIO)
		equal(t, strings.Contains(err.Error(), "panicked"), true)
	})
}

func TestPanicRepeatsABatch(t *testing.T) {
	eachCrash(t, func(t *testing.T, ctx context.Context, node *Node, crash func() error) {
		b := must(node.Bucket(ctx, "b", "hyphae=1"))
		var calls atomic.Int32
		must(b.WriteBehind("db", func(context.Context, ChangeBatch) error {
			if calls.Add(1) == 1 {
				return crash()
			}
			return nil
		}, &WriteBehindOptions{Delay: time.Millisecond}))
		must(b.Put(ctx, "k", nil))
		eventually(t, "the second call", func() bool { return calls.Load() == 2 })
	})
}

func TestPanicAbortsATransaction(t *testing.T) {
	ctx, node := startWith(t, slog.New(slog.NewTextHandler(new(logBuffer), nil)))
	b := must(node.Bucket(ctx, "b", "hyphae=1"))
	for _, name := range []string{"out of stock", "runtime.Goexit"} {
		is(t, b.Update(ctx, func(tx *Tx) error {
			tx.Put("k", nil)
			return crashes[name]()
		}), ErrPanic)
		is(t, failure(b.Get(ctx, "k")), ErrNotFound)
	}
}

type panickingWriter struct{ calls atomic.Int32 }

func (w *panickingWriter) Write(line []byte) (int, error) {
	if w.calls.Add(1) == 1 {
		panic(errors.New("this panic of a logger is expected"))
	}
	return len(line), nil
}

func TestPanicInTheLoggerLosesOneLine(t *testing.T) {
	log := new(panickingWriter)
	startWith(t, slog.New(slog.NewTextHandler(log, nil)))
	eventually(t, "the next line", func() bool { return log.calls.Load() > 1 })
}
