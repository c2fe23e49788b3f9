package main

// counter: callers increment and read as fast as they can, to hit the short races of calls that
// run on the caller's thread. Each burst of calls is one event.

import (
	"context"
	"fmt"
	"time"
)

var counterSepta = []string{"cache", "cachenear", "replicated"}

var counterWorkload = workload{
	septa:     counterSepta,
	start:     startCounter,
	readFinal: scanFinal("counter", "count", counterSepta...),
	check:     checkCounter,
}

func startCounter(h *host) {
	for _, septum := range []string{"cache", "cache", "cachenear", "replicated"} {
		h.startCaller(20*time.Millisecond, func(ctx context.Context) { h.countInBurst(ctx, septum) })
	}
}

// countInBurst records the number of acknowledged increments as the event's value.
func (h *host) countInBurst(ctx context.Context, septum string) {
	b := h.buckets[septum]
	e := h.begin(event{Workload: "counter", Op: "burst", Septum: septum, Key: anyKey("count", 4)})
	var highest int64
	for now()-e.Start < time.Millisecond {
		sum, err := b.Increment(ctx, e.Key, 1)
		if resultOf(err) == unknown {
			e.Unknowns++
		}
		if err != nil {
			break
		}
		e.Value++
		entry, err := b.Get(ctx, e.Key)
		read := decode(entry.Value)
		if sum <= highest || err == nil && read < sum || resultOf(err) == absent {
			e.Detail = fmt.Sprintf("after %d, an increment returned %d and a get %d", highest, sum, read)
		}
		highest = max(sum, read)
	}
	h.end(e, nil)
}

func checkCounter(v *verdict, events history) {
	const burstSizeMax = 100_000 // Bounds the increments of a burst whose process was killed.
	for _, bursts := range groupBy(events.ofOp("burst"), byKey) {
		septum, key := bursts[0].Septum, bursts[0].Key
		var acknowledged, uncertain int64
		for _, e := range bursts {
			acknowledged += e.Value
			uncertain += e.Unknowns
			if !isSuccess(e) {
				uncertain += burstSizeMax
			}
			if e.Detail != "" {
				v.failUnlessLossy(septum, "went back in "+septum, e)
			}
		}
		final, isKnown := events.finalValues(septum)
		evidence := fmt.Sprintf("%s is %d after %d acknowledged and %d uncertain increments",
			key, final[key], acknowledged, uncertain)
		switch {
		case !isKnown:
			v.fail("the final values are missing", septum)
		case final[key] < acknowledged:
			v.failUnlessLossy(septum, "wrong sum in "+septum, evidence)
		case final[key] > acknowledged+uncertain:
			v.fail("wrong sum in "+septum, evidence)
		}
	}
}
