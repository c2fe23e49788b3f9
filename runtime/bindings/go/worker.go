package mycorrizal

// #include "events.h"
import "C"

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"
)

// ErrSkipRetry makes a job fail permanently, if the error of its handler wraps it.
var ErrSkipRetry = errors.New("the job must not be retried")

type delayedOutcome struct {
	error
	outcome uint32
	delay   time.Duration
}

func (d delayedOutcome) Unwrap() error { return d.error }

// RetryAfter returns an error with which a handler fails its attempt, and replaces the backoff by delay.
func RetryAfter(delay time.Duration, err error) error {
	return delayedOutcome{cmp.Or(err, errors.New("the job must be retried")), C.MYCO_JOB_RETRY, delay}
}

// Postpone returns an error with which a handler makes its job run again after delay, without using up
// an attempt.
func Postpone(delay time.Duration) error {
	return delayedOutcome{errors.New("the job is postponed"), C.MYCO_JOB_RELEASE, delay}
}

// A Job is one attempt to run a job.
type Job struct {
	ID      string
	Data    []byte
	Attempt int // Starts at 1.

	node *Node
	mu   sync.Mutex
	c    *C.struct_myco_job // nil once the attempt has finished.
}

// Work runs the jobs of the queue, one at a time, until the context ends or the node closes. It
// always returns an error. To run jobs concurrently, call Work from several goroutines.
//
// If the handler returns nil, the job is complete. If it returns an error or panics, the job is
// retried after its backoff. See also [ErrSkipRetry], [RetryAfter] and [Postpone].
//
// The handler's context ends with the [context.Cause] [ErrNotFound] if the job is cancelled, and
// [ErrFenced] if the attempt has timed out (see [JobOptions.Timeout]). It also ends when Work must
// stop. If the handler then returns an error, the job returns to the queue without using up an attempt.
func (q *Queue) Work(ctx context.Context, handler func(context.Context, *Job) error) error {
	var worker *C.struct_myco_worker
	h, err := q.node.openHandle(ctx, allEvents, func(a *arguments) C.int {
		return C.myco_worker_open(q.node.c, a.string(q.name), &worker, a.err())
	}, func() { C.myco_worker_close(worker) })
	if err != nil {
		return err
	}
	defer h.close(ErrClosed)

	running, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(h.ctx, stop)
	context.AfterFunc(running, func() { h.close(ErrClosed) }) // This interrupts takeJob.
	// The outcome of one job and the request for the next are in flight together, and share a commit.
	awaitOutcome := func() {}
	for running.Err() == nil {
		next, err := requestJob(h, worker)
		awaitOutcome()
		var job *Job
		if err == nil {
			job, err = receiveJob(h, next)
		}
		if err != nil {
			return cmp.Or(ctx.Err(), err)
		}
		awaitOutcome = job.finish(q.name, job.run(running, q.name, handler))
	}
	awaitOutcome()
	return cmp.Or(ctx.Err(), errNodeClosed)
}

func requestJob(h *handle, worker *C.struct_myco_worker) (*future, error) {
	f := newFuture()
	return f, h.enter(&f.receiver, func(a *arguments) C.int {
		return C.myco_worker_next_async(worker, 0, C.myco_job_cb(C.mygo_on_job), a.data)
	})
}

// receiveJob never abandons its call, because the library would keep renewing a job that nobody runs.
func receiveJob(h *handle, f *future) (*Job, error) {
	e := <-f.done
	if err := e.status(); err != nil {
		return nil, err
	}
	j := &Job{node: h.node, c: (*C.struct_myco_job)(e.pointer())}
	return j, h.node.enter(nil, func(*arguments) C.int { // A closing node frees the job.
		j.ID = C.GoStringN((*C.char)(j.c.id.data), C.int(j.c.id.size))
		j.Data = C.GoBytes(j.c.data.data, C.int(j.c.data.size))
		j.Attempt = int(j.c.attempts)
		return 0
	})
}

type jobResult struct {
	outcome uint32
	reason  string
	delay   time.Duration
}

func (j *Job) run(ctx context.Context, queue string, handler func(context.Context, *Job) error) jobResult {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	ended := &receiver{once: true, deliver: func(e *event) { cancel(e.status()) }}
	err := j.node.enter(ended, func(a *arguments) C.int { return C.myco_job_watch(j.c, onResult, a.data) })
	if err != nil || ctx.Err() != nil { // The watch fails only if the node is closed.
		return jobResult{outcome: C.MYCO_JOB_RELEASE}
	}
	var result jobResult
	panicked := guard(j.node.log.Logger, func() error {
		result = resultOf(ctx, handler(ctx, j))
		return nil
	}, "handler", "job", "queue", queue, "job", j.ID)
	if panicked != nil {
		return jobResult{outcome: C.MYCO_JOB_RETRY, reason: panicked.Error()}
	}
	return result
}

func resultOf(ctx context.Context, err error) jobResult {
	if err == nil {
		return jobResult{outcome: C.MYCO_JOB_DONE}
	}
	var delayed delayedOutcome
	switch {
	case errors.Is(err, ErrSkipRetry):
		return jobResult{outcome: C.MYCO_JOB_FAIL, reason: err.Error()}
	case errors.As(err, &delayed): // To the library, a delay of 0 would select the backoff.
		return jobResult{delayed.outcome, err.Error(), max(delayed.delay, time.Millisecond)}
	case ctx.Err() != nil:
		return jobResult{outcome: C.MYCO_JOB_RELEASE}
	}
	return jobResult{outcome: C.MYCO_JOB_RETRY, reason: err.Error()}
}

// finish starts to record the result, and returns a function that waits until that has ended.
func (j *Job) finish(queue string, result jobResult) (wait func()) {
	j.mu.Lock()
	job := j.c
	j.c = nil
	j.mu.Unlock()
	f := newFuture()
	err := j.node.enter(&f.receiver, func(a *arguments) C.int {
		return C.myco_job_finish_delayed_async(
			job, result.outcome, a.millis(result.delay), a.note(result.reason), onResult, a.data)
	})
	return func() {
		if err == nil {
			err = (<-f.done).status()
		}
		if err != nil && !errors.Is(err, ErrNotFound) {
			j.node.log.Warn("cannot record the outcome of a job, so it may run again",
				"queue", queue, "job", j.ID, "error", err)
		}
	}
}

// Progress reports how far the job is, for display in pulse. It fails with [ErrNotFound] once the job
// is cancelled, and with [ErrFenced] once the attempt has timed out. The handler should then return.
func (j *Job) Progress(percent int, note string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.c == nil {
		return errorf(ErrClosed, "cannot report the progress of job %s: its handler has returned", j.ID)
	}
	return j.node.onLoop(nil, func(a *arguments) C.int {
		return C.myco_job_progress(j.c, a.count("the percentage", percent), a.note(note))
	})
}
