package main

// set: callers create new keys under very short deadlines and cancellations, to test what each
// result promises. A failed write must be absent, and an acknowledged one present exactly once.

import (
	"context"
	"fmt"
	"time"

	myco "mycorrizal"
)

var setSepta = []string{"durable", "cache"}

var setWorkload = workload{
	septa:     setSepta,
	start:     startSet,
	readFinal: scanFinal("set", "set.", setSepta...),
	check:     checkSet,
}

func startSet(h *host) {
	const burstSize = 100 // More callers than the library has connections.
	h.startCallers(2, 50*time.Millisecond, h.addToSet)
	h.startCaller(4*time.Second, func(ctx context.Context) {
		concurrently(make([]struct{}, burstSize), func(struct{}) { h.addToSet(ctx) })
	})
}

func (h *host) addToSet(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	limit := exponential(2 * time.Millisecond)
	switch pick("deadline", "cancellation", "neither") {
	case "deadline":
		var release func()
		ctx, release = context.WithTimeout(ctx, limit)
		defer release()
	case "cancellation":
		time.AfterFunc(limit, cancel)
	}

	septum := pick("durable", "durable", "cache")
	e := h.begin(event{Workload: "set", Op: "add", Septum: septum, Key: fmt.Sprint("set.", unique())})
	var err error
	if oneIn(2) {
		e.Value, err = h.buckets[septum].Increment(ctx, e.Key, 1)
	} else {
		e.Value = 1
		_, err = h.buckets[septum].Put(ctx, e.Key, encode(1), myco.IfAbsent())
	}
	h.end(e, err)
}

func checkSet(v *verdict, events history) {
	for septum, adds := range groupBy(events.ofOp("add"), func(e *event) string { return e.Septum }) {
		final, isKnown := events.finalValues(septum)
		if !isKnown {
			v.fail("the final values are missing", septum)
			continue
		}
		for _, e := range adds {
			switch count := final[e.Key]; {
			case count > 1 || e.Result == conflict || isSuccess(e) && e.Value != 1:
				v.fail(septum+" applied a write twice", e)
			case count == 1 && e.Result == failed:
				v.fail("a failed write to "+septum+" took effect", e)
			case count == 0 && isSuccess(e):
				v.failUnlessLossy(septum, septum+" lost a write", e)
			}
		}
	}
}
