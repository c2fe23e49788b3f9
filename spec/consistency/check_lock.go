package main

// Checks that a lock has one holder at a time, that epochs rise, and that stale tokens are rejected.

import (
	"cmp"
	"slices"
	"strings"
)

func checkLocks(v *verdict, events history) {
	for _, ofLock := range groupBy(events, byKey) {
		checkHolders(v, ofLock.ofOp("hold"))
		checkTokens(v, ofLock.where(func(e *event) bool { return e.Op != "hold" && isAnswered(e) }))
		checkGuardedCounter(v, ofLock.successes("put"))
	}
}

func checkHolders(v *verdict, holds history) {
	slices.SortStableFunc(holds, func(a, b *event) int { return cmp.Compare(a.Version, b.Version) })
	for i := 1; i < len(holds); i++ {
		previous, next := holds[i-1], holds[i]
		isElection := next.Key == electionName
		switch {
		case previous.Version == next.Version:
			// Resigning does not wait, so a node's next campaign can continue its leadership.
			if !isElection || previous.Process != next.Process {
				v.fail("an epoch was repeated", previous, next)
			}
		case next.Start < previous.Requested:
			v.fail("a later holder got an older epoch", previous, next)
		case isSuccess(previous) && next.Start < previous.HeldUntil:
			// A successful release proves that a lock was still held, but a resignation does not.
			v.failUnless(isElection, "two holders of "+strings.TrimRight(next.Key, "-0123456789"), previous, next)
		}
	}
}

func checkTokens(v *verdict, accepted history) {
	for _, r := range findRegressions(accepted, accepted, 0) {
		kind := "a stale token was accepted"
		if r.second.Via == viaCommit && strings.HasSuffix(r.second.Op, "get") {
			kind += " by a read-only transaction"
		}
		v.fail(kind, r)
	}
}

func checkGuardedCounter(v *verdict, puts history) {
	writers := map[int64]*event{}
	for _, e := range puts {
		if other := writers[e.Value]; other != nil {
			v.fail("lost update", other, e)
		}
		writers[e.Value] = e
	}
}
