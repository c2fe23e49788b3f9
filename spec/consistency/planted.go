package main

// Tests the checkers: each planted error corrupts a real history in one place, and must be found.

import (
	"fmt"
	"slices"
	"strings"
)

type plantedError struct {
	workload string
	anomaly  string                // A part of the kind of anomaly that the checker must report.
	corrupt  func(history) history // It may change the events, but not their maps and slices.
}

var plantedErrors = []plantedError{
	{"durable", "not linearizable", addStaleRead},
	{"cache", "stale read", addStaleRead},
	{"near", "went back in time", addStaleRead},
	{"replicated", "not linearizable", addToValue("incr", 1)},
	{"own", "last write", addToValue("get", 1)},
	{"set", "took effect", markWriteAsFailed},
	{"bank", "wrong total", createMoney},
	{"list", "cycle", addWriteSkew},
	{"outbox", "duplicate", storeMessageTwice},
	{"outbox", "never ran", loseJob},
	{"watch", "silent gap", loseChange},
	{"watch", "reported a gap", reportGap},
	{"lock", "stale token", acceptStaleToken},
	{"counter", "wrong sum", addToValue("burst", 1e6)},
	{"ttl", "came back", reviveExpiredKey},
	{"scan", "missing", omitScannedKey},
	{"failover", "wrong sum", applyIncrementTwice},
	{"failover", "wrong result", repeatResult},
	{"failover", "an error", makeResultUnknown},
}

// try returns a problem unless the error adds to the anomalies that the history already has.
func (p plantedError) try(events history, survivors map[string]bool) (problems []string) {
	defer func() {
		if cause := recover(); cause != nil {
			problems = []string{fmt.Sprint("cannot plant the error: ", cause)}
		}
	}()
	corrupted := make(history, len(events))
	for i, e := range events {
		corrupted[i] = clone(e)
	}
	corrupted = p.corrupt(corrupted)
	corrupted.sortByStart()
	strict := circumstances{survivors: survivors}
	if p.count(judge(p.workload, corrupted, strict)) <= p.count(judge(p.workload, events, strict)) {
		return []string{"the checker did not report it"}
	}
	return nil
}

func (p plantedError) count(v *verdict) (count int) {
	for kind, evidence := range v.anomalies {
		if strings.Contains(kind, p.anomaly) {
			count += len(evidence)
		}
	}
	return count
}

func clone(e *event) *event {
	copied := *e
	return &copied
}

// cloneAfter returns a copy of an event that runs just after `previous`.
func cloneAfter(e, previous *event) *event {
	copied := clone(e)
	copied.Start, copied.End = previous.End+1, previous.End+2
	return copied
}

func middle(candidates history) *event {
	if len(candidates) == 0 {
		panic("the history has no suitable event")
	}
	return candidates[len(candidates)/2]
}

func addToValue(op string, amount int64) func(history) history {
	return func(h history) history {
		middle(h.successes(op)).Value += amount
		return h
	}
}

// addStaleRead lets a process read an old value again after its own put has replaced it.
func addStaleRead(h history) history {
	var candidates history
	firstReads := map[string]*event{}
	for _, e := range h.where(hasVersion) {
		read := firstReads[e.Key]
		if read == nil && e.Op == "get" {
			firstReads[e.Key] = e
		} else if read != nil && e.Op == "put" && read.End < e.Start {
			stale := cloneAfter(read, e)
			stale.Process = e.Process
			candidates = append(candidates, stale)
		}
	}
	return append(h, middle(candidates))
}

func markWriteAsFailed(h history) history {
	middle(h.successes("add").where(func(e *event) bool { return e.Septum == "durable" })).Result = failed
	return h
}

func createMoney(h history) history {
	middle(h.successes("audit")).Reads = map[string]int64{account(0): 1}
	return h
}

// addWriteSkew adds two concurrent transactions that read the same two keys, and write one each.
func addWriteSkew(h history) history {
	during := middle(h)
	for _, key := range []string{"x", "y"} {
		e := clone(during)
		e.ID, e.Result, e.End = unique(), succeeded, never
		e.Reads, e.Keys = map[string]int64{"x": 0, "y": 0}, []string{key}
		h = append(h, e)
	}
	return h
}

func storeMessageTwice(h history) history { return append(h, clone(middle(h.ofOp("stored")))) }

func loseJob(h history) history {
	lost := middle(h.ofOp("job"))
	return slices.DeleteFunc(h, func(e *event) bool { return e.Op == "job" && e.Value == lost.Value })
}

// reportGap replaces a change with a gap. The cache's watchers are never resumed.
func reportGap(h history) history {
	middle(h.where(func(e *event) bool { return e.Septum == "cache" && e.Op == "change" })).Op = "missed"
	return h
}

// loseChange hides a change from all watchers. One of them saw it between its two neighbours.
func loseChange(h history) history {
	var candidates history
	observations := h.where(func(e *event) bool { return e.Septum == "watch" && e.Watcher != 0 })
	for _, ofWatcher := range groupBy(observations, func(e *event) int64 { return e.Watcher }) {
		series := ofWatcher.where(func(e *event) bool { return e.Op != "change" || e.Key == watchedKey(0) })
		for i := 1; i+1 < len(series); i++ {
			if len(series[i-1:i+2].ofOp("change")) == 3 {
				candidates = append(candidates, series[i])
			}
		}
	}
	lost := middle(candidates)
	return slices.DeleteFunc(h, func(e *event) bool {
		return e.Op == "change" && byKey(e) == byKey(lost) && e.Value == lost.Value
	})
}

func acceptStaleToken(h history) history {
	put := middle(h.successes("put"))
	late := cloneAfter(put, put)
	late.Op, late.Version = "late-put", put.Version-1
	return append(h, late)
}

func reviveExpiredKey(h history) history {
	put := middle(h.successes("put"))
	miss := clone(put)
	miss.Op, miss.Result, miss.Version = "get", absent, 0
	miss.Start, miss.End = put.End+ttl, put.End+ttl+1
	hit := cloneAfter(put, miss)
	hit.Op = "get"
	return append(h, miss, hit)
}

func omitScannedKey(h history) history {
	key := stableKey(stableKeyCount / 2)
	scan := middle(h.successes("sorted").where(func(e *event) bool { return e.Reads[key] == keyExists }))
	scan.Keys = slices.DeleteFunc(slices.Clone(scan.Keys), func(other string) bool { return other == key })
	return h
}

// cleanIncrements returns the increments of a key on which every call succeeded.
func cleanIncrements(h history) history {
	for _, increments := range groupBy(h.ofOp("incr"), byKey) {
		if len(increments) > 1 && len(increments.where(isSuccess)) == len(increments) {
			return increments
		}
	}
	panic("the history has no suitable key")
}

// applyIncrementTwice removes a call, so that the sum has one increment that nobody requested.
func applyIncrementTwice(h history) history {
	removed := middle(cleanIncrements(h))
	return slices.DeleteFunc(h, func(e *event) bool { return e == removed })
}

func repeatResult(h history) history {
	increments := cleanIncrements(h)
	increments[1].Value = increments[0].Value
	return h
}

func makeResultUnknown(h history) history {
	middle(h.successes("incr")).Result = unknown
	return h
}
