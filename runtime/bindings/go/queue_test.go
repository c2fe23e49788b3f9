package mycorrizal

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"
)

func TestJobOutcomes(t *testing.T) {
	ctx, node := start(t)
	q := node.Queue("q")
	for id, attempts := range map[string]int{"done": 0, "skip": 0, "once": 1, "twice": 2, "cancelled": 0} {
		options := &JobOptions{ID: id, MaxAttempts: attempts, Backoff: time.Millisecond, Priority: 1}
		equal(t, must(q.Push(ctx, []byte(id), options)), id)
	}
	must(q.Push(ctx, []byte("delayed"), &JobOptions{Delay: time.Hour}))
	check(q.Cancel(ctx, "cancelled"))
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	runs, total := map[string]int{}, 0
	is(t, q.Work(ctx, func(ctx context.Context, job *Job) error {
		runs[string(job.Data)]++
		if total++; total == 5 { // Any wrong retry is due before the last job.
			must(q.Push(ctx, []byte("last"), &JobOptions{ID: "last", Delay: 100 * time.Millisecond}))
		}
		switch {
		case job.ID == "done":
			return job.Progress(50, "half")
		case job.ID == "skip":
			return fmt.Errorf("bad input: %w", ErrSkipRetry)
		case job.ID == "last":
			stop()
		}
		return errors.New("failed\x00")
	}), context.Canceled)
	equal(t, runs, map[string]int{"done": 1, "skip": 1, "once": 1, "twice": 2, "last": 1})
}

func TestStoppedWorkerReturnsItsJob(t *testing.T) {
	ctx, node := start(t)
	q := node.Queue("q")
	must(q.Push(ctx, nil, &JobOptions{MaxAttempts: 1, Timeout: time.Hour}))
	for range 2 {
		var taken *Job
		ctx, stop := context.WithCancel(ctx)
		is(t, q.Work(ctx, func(ctx context.Context, job *Job) error {
			taken = job
			stop()
			return ctx.Err()
		}), context.Canceled)
		equal(t, taken.Attempt, 1)
		is(t, taken.Progress(1, ""), ErrClosed)
	}
}

func TestSchedule(t *testing.T) {
	ctx, node := start(t)
	q := node.Queue("q")
	is(t, q.Schedule(ctx, "nightly", "at three", nil, nil), ErrInvalid)
	check(q.Schedule(ctx, "nightly", "0 3 29 2 *", nil, nil))
	check(q.Unschedule(ctx, "nightly"))
	is(t, q.Unschedule(ctx, "nightly"), ErrNotFound)
}

func TestCancelEndsTheHandlersContext(t *testing.T) {
	ctx, node := start(t)
	q := node.Queue("q")
	must(q.Push(ctx, nil, &JobOptions{Timeout: time.Hour}))
	working, stop := context.WithCancel(ctx)
	defer stop()
	var cause error
	is(t, q.Work(working, func(attempt context.Context, job *Job) error {
		defer stop()
		check(q.Cancel(ctx, job.ID))
		<-attempt.Done()
		cause = context.Cause(attempt)
		return cause
	}), context.Canceled)
	is(t, cause, ErrNotFound)
}

// No node can keep renewing an attempt within one millisecond.
func TestTimeoutEndsTheHandlersContext(t *testing.T) {
	ctx, node := start(t)
	q := node.Queue("q")
	must(q.Push(ctx, nil, &JobOptions{Timeout: time.Millisecond, Backoff: time.Millisecond, MaxAttempts: 1000}))
	working, stop := context.WithCancel(ctx)
	defer stop()
	var cause error
	is(t, q.Work(working, func(attempt context.Context, _ *Job) error {
		defer stop()
		<-attempt.Done()
		cause = context.Cause(attempt)
		return cause
	}), context.Canceled)
	is(t, cause, ErrFenced)
}

func TestHandlerChoosesTheDelay(t *testing.T) {
	ctx, node := start(t)
	q := node.Queue("q")
	must(q.Push(ctx, nil, &JobOptions{MaxAttempts: 2, Backoff: time.Hour}))
	working, stop := context.WithCancel(ctx)
	defer stop()
	const delay = 30 * time.Millisecond
	results := []error{Postpone(delay), fmt.Errorf("wrapped: %w", RetryAfter(delay, errors.New("busy"))), nil}
	var attempts []int
	began := time.Now()
	is(t, q.Work(working, func(_ context.Context, job *Job) error {
		if attempts = append(attempts, job.Attempt); len(attempts) == len(results) {
			stop()
		}
		return results[len(attempts)-1]
	}), context.Canceled)
	equal(t, attempts, []int{1, 1, 2})
	equal(t, time.Since(began) > 2*delay-5*time.Millisecond, true)
}

func TestKeysRunInOrder(t *testing.T) {
	ctx, node := start(t)
	q := node.Queue("q")
	is(t, q.SetLimits(ctx, QueueLimits{Rate: -1}), ErrInvalid)
	check(q.SetLimits(ctx, QueueLimits{KeyConcurrency: 1}))
	check(q.Pause(ctx))
	working, stop := context.WithCancel(ctx)
	defer stop()
	started := make(chan string, 16)
	var workers sync.WaitGroup
	for range 4 {
		workers.Add(1)
		go func() {
			defer workers.Done()
			is(t, q.Work(working, func(_ context.Context, job *Job) error {
				started <- fmt.Sprint(job.ID, "/", job.Attempt)
				if job.ID == "2" && job.Attempt == 1 {
					return RetryAfter(20*time.Millisecond, nil)
				}
				return nil
			}), context.Canceled)
		}()
	}
	for i := range 4 {
		must(q.Push(ctx, nil, &JobOptions{ID: fmt.Sprint(i), Key: "tenant", Priority: int32(i)}))
	}
	equal(t, len(started), 0)
	check(q.Resume(ctx))
	for _, want := range []string{"0/1", "1/1", "2/1", "2/2", "3/1"} {
		equal(t, <-started, want)
	}
	stop()
	workers.Wait()
}

func TestSuccessor(t *testing.T) {
	ctx, node := start(t)
	q := node.Queue("q")
	bucket := must(node.Bucket(ctx, "b", "kind=durable"))
	next := &JobOptions{ID: "sync", Successor: true}
	is(t, q.Schedule(ctx, "both", "0 3 29 2 *", nil, &JobOptions{Key: "k", SkipOverlap: true}), ErrInvalid)
	must(q.Push(ctx, []byte("first"), next))
	working, stop := context.WithCancel(ctx)
	defer stop()
	var runs []string
	is(t, q.Work(working, func(_ context.Context, job *Job) error {
		runs = append(runs, string(job.Data))
		switch len(runs) {
		case 1:
			must(q.Push(ctx, []byte("second"), next))
		case 2:
			// The outbox delivers in order, so the job is still running when its successor arrives.
			check(bucket.Update(ctx, func(tx *Tx) error {
				tx.Push("q", []byte("third"), next)
				tx.Push("q", nil, &JobOptions{ID: "marker", Delay: time.Hour})
				return nil
			}))
			eventually(t, "the delivery", func() bool { return q.Cancel(ctx, "marker") == nil })
		default:
			stop()
		}
		return nil
	}), context.Canceled)
	equal(t, runs, []string{"first", "second", "third"})
}
