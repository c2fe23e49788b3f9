package mycorrizal

import (
	"context"
	"errors"
	"fmt"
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
