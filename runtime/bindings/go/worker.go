package mycorrizal

// #include "events.h"
import "C"

import (
	"cmp"
	"context"
	"errors"
	"sync"
)

// ErrSkipRetry makes a job fail permanently, if the error of its handler wraps it.
var ErrSkipRetry = errors.New("the job must not be retried")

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
// retried after its backoff.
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
	for running.Err() == nil {
		job, err := takeJob(h, worker)
		if err != nil {
			return cmp.Or(ctx.Err(), err)
		}
		if err := job.run(running, q.name, handler); err != nil && !errors.Is(err, ErrNotFound) {
			q.node.log.Warn("cannot record the outcome of a job, so it may run again",
				"queue", q.name, "job", job.ID, "error", err)
		}
	}
	return cmp.Or(ctx.Err(), errNodeClosed)
}

// takeJob never abandons its call, because the library would keep renewing a job that nobody runs.
func takeJob(h *handle, worker *C.struct_myco_worker) (*Job, error) {
	f := newFuture()
	err := h.enter(&f.receiver, func(a *arguments) C.int {
		return C.myco_worker_next_async(worker, 0, C.myco_job_cb(C.mygo_on_job), a.data)
	})
	if err != nil {
		return nil, err
	}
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

// run calls the handler, and returns the error of recording its outcome.
func (j *Job) run(ctx context.Context, queue string, handler func(context.Context, *Job) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	ended := &receiver{once: true, deliver: func(e *event) { cancel(e.status()) }}
	err := j.node.enter(ended, func(a *arguments) C.int { return C.myco_job_watch(j.c, onResult, a.data) })
	if err != nil || ctx.Err() != nil { // The watch fails only if the node is closed.
		return j.finish(C.MYCO_JOB_RELEASE, "")
	}
	outcome, reason := uint32(C.MYCO_JOB_DONE), ""
	panicked := guard(j.node.log.Logger, func() error {
		switch err := handler(ctx, j); {
		case err == nil:
		case errors.Is(err, ErrSkipRetry):
			outcome, reason = C.MYCO_JOB_FAIL, err.Error()
		case ctx.Err() != nil:
			outcome = C.MYCO_JOB_RELEASE
		default:
			outcome, reason = C.MYCO_JOB_RETRY, err.Error()
		}
		return nil
	}, "handler", "job", "queue", queue, "job", j.ID)
	if panicked != nil {
		outcome, reason = C.MYCO_JOB_RETRY, panicked.Error()
	}
	return j.finish(outcome, reason)
}

func (j *Job) finish(outcome uint32, reason string) error {
	j.mu.Lock()
	job := j.c
	j.c = nil
	j.mu.Unlock()
	return errorOf(j.node.write(context.Background(), func(a *arguments) C.int {
		return C.myco_job_finish_async(job, outcome, a.note(reason), onResult, a.data)
	}))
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
