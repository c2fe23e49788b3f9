package main

// What the workloads share: the goroutines that call the library, and the recording of their calls.

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	myco "mycorrizal"
)

// startCaller repeats step on its own goroutine, with a random timeout and random pauses. The
// pauses grow with the cluster, so that its total load stays the same.
func (h *host) startCaller(meanPause time.Duration, step func(context.Context)) {
	meanPause = time.Duration(float64(meanPause) * h.Pace * float64(h.Nodes) / 3)
	h.callers.Add(1)
	go func() {
		defer h.callers.Done()
		for !h.isStopping.Load() {
			if h.isResting() {
				time.Sleep(100 * time.Millisecond)
				continue
			}
			timeout := pick(500*time.Millisecond, 2*time.Second, 5*time.Second)
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			step(ctx)
			cancel()
			h.sleepUnlessStopping(exponential(meanPause))
		}
	}()
}

func (h *host) startCallers(count int, meanPause time.Duration, step func(context.Context)) {
	for range count {
		h.startCaller(meanPause, step)
	}
}

func (h *host) sleepUnlessStopping(duration time.Duration) {
	const slice = 300 * time.Millisecond
	for ; duration > 0 && !h.isStopping.Load(); duration -= slice {
		time.Sleep(min(duration, slice))
	}
}

// isResting lets the cluster enter its idle mode. In each period, the nodes begin to call one
// second apart, in a changing order, and all stop together.
func (h *host) isResting() bool {
	const period, activeTime = 12 * time.Second, 5 * time.Second
	rank := (int64(now()/period) + int64(h.Node)) % 3
	phase := now() % period
	return h.Idle && (phase > activeTime || phase < time.Duration(rank)*time.Second)
}

// keepRunning restarts a subscription whenever it ends, until the node is closed.
func (h *host) keepRunning(subscribe func()) {
	go func() {
		for h.lifetime.Err() == nil {
			subscribe()
			sleepBetween(0, 300*time.Millisecond)
		}
	}()
}

// begin records a write before the call, so that the history has it even if the process is killed.
func (h *host) begin(e event) *event {
	e.ID, e.Start = unique(), now()
	h.journal.add(&e)
	return &e
}

// end records the result of a call.
func (h *host) end(e *event, err error) {
	e.setResult(err)
	h.journal.add(e)
}

// note records an observation.
func (h *host) note(e event) {
	if e.Start == 0 {
		e.Start = now()
	}
	h.end(&e, nil)
}

// noteError records the failure of a call whose result no checker needs, for the option -v.
func (h *host) noteError(workload, op string, err error) {
	if r := resultOf(err); r == failed || r == unknown {
		h.end(&event{Workload: workload, Op: op, Start: now()}, err)
	}
}

// The ways to read or write a single key.
const (
	viaCall   = "call"
	viaBatch  = "batch"
	viaCommit = "commit"
	viaUpdate = "update"
	viaScan   = "scan"
)

func anyWayToRead() string {
	if rand.IntN(4) > 0 {
		return viaCall
	}
	return pick(viaBatch, viaCommit, viaScan)
}

func anyWayToWrite() string {
	if rand.IntN(5) > 0 {
		return viaCall
	}
	return pick(viaBatch, viaCommit)
}

func get(ctx context.Context, b *myco.Bucket, via, key string) (myco.Entry, error) {
	switch via {
	case viaCall:
		return b.Get(ctx, key)
	case viaScan:
		for entry, err := range b.ScanWith(ctx, myco.ScanOptions{Start: key, End: key + "\x00"}) {
			return entry, err
		}
		return myco.Entry{}, myco.ErrNotFound
	}
	result, err := applyOne(ctx, b, via, myco.OpGet(key))
	return result.Entry, err
}

// put returns the new version, except with viaUpdate.
func put(
	ctx context.Context, b *myco.Bucket, via, key string, value []byte, options ...myco.WriteOption,
) (uint64, error) {
	switch via {
	case viaCall:
		return b.Put(ctx, key, value, options...)
	case viaUpdate:
		return 0, b.Update(ctx, func(tx *myco.Tx) error {
			tx.Put(key, value, options...)
			return nil
		})
	}
	result, err := applyOne(ctx, b, via, myco.OpPut(key, value, options...))
	return result.Version, err
}

func applyOne(ctx context.Context, b *myco.Bucket, via string, op myco.Op) (myco.Result, error) {
	apply := b.Batch
	if via == viaCommit {
		apply = b.Commit
	}
	results, err := apply(ctx, op)
	if err != nil {
		return myco.Result{}, err
	}
	return results[0], results[0].Err
}

// getNumber reads a key in a transaction. An absent key counts as 0.
func getNumber(tx *myco.Tx, key string) (int64, error) {
	value, err := tx.Get(key)
	if errors.Is(err, myco.ErrNotFound) {
		return 0, nil
	}
	return decode(value), err
}

// update records each run of a transaction's function as its own event. Only the last run may commit.
func (h *host) update(ctx context.Context, septum, workload string, body func(*myco.Tx, *event) error) {
	var run *event
	err := h.buckets[septum].Update(ctx, func(tx *myco.Tx) error {
		if run != nil {
			h.end(run, myco.ErrConflict)
			run = nil
		}
		e := &event{ID: unique(), Workload: workload, Op: "txn", Start: now()}
		if err := body(tx, e); err != nil {
			return err
		}
		h.journal.add(e)
		run = e
		return nil
	})
	if run != nil {
		h.end(run, err)
	}
}

// scanFinal returns a function that records the final values of a workload's keys in each septum.
func scanFinal(workload, prefix string, septa ...string) func(*host) {
	return func(h *host) {
		for _, septum := range septa {
			retryOrExit("scan the septum "+septum, func(ctx context.Context) error {
				e := event{Workload: workload, Op: "final", Septum: septum, Reads: map[string]int64{}, Start: now()}
				for entry, err := range h.buckets[septum].Scan(ctx, prefix) {
					if err != nil {
						return err
					}
					e.Reads[entry.Key] = decode(entry.Value)
				}
				h.note(e)
				return nil
			})
		}
	}
}
