package main

// Checks that each watcher sees every change once and in order, unless it is told of a gap.

// A watchState is what one watcher has seen of one key.
type watchState struct {
	last      int64
	mayRepeat bool // The next change may be an old one, because the watch was just opened or resumed.
	maySkip   bool // The next change may follow a gap.
}

func checkWatches(v *verdict, events history) {
	observations := events.where(func(e *event) bool { return e.Watcher != 0 })
	for _, ofWatcher := range groupBy(observations, func(e *event) int64 { return e.Watcher }) {
		septum := ofWatcher[0].Septum
		final, isKnown := events.finalValues(septum)
		if !isKnown {
			v.fail("the final values are missing", septum)
		}
		// Planned changes cause no gap, unless the watch was closed while they happened.
		mayMiss := v.lossySepta["cache"] || v.clocksChanged || len(ofWatcher.ofOp("resume")) > 0
		for _, gap := range ofWatcher.ofOp("missed") {
			v.failUnless(mayMiss, septum+" reported a gap", gap)
		}
		for i := range watchedKeyCount {
			key := watchedKey(i)
			increments := events.successes("incr").where(func(e *event) bool {
				return e.Septum == septum && e.Key == key
			})
			state := checkWatchedKey(v, key, ofWatcher, increments)
			hasCaughtUp := state.last == final[key] || state.maySkip
			if isKnown && v.survivors[ofWatcher[0].Process] && !hasCaughtUp {
				v.failUnless(v.lossySepta[septum] && state.last > final[key], "stalled in "+septum,
					key, "is", final[key], "but the last change was", state.last, ofWatcher[len(ofWatcher)-1])
			}
		}
	}
}

func checkWatchedKey(v *verdict, key string, ofWatcher, increments history) (state watchState) {
	for _, e := range ofWatcher {
		switch {
		case e.Op == "open":
			state = stateAfterOpen(v, e, increments)
		case e.Op == "resume":
			state.mayRepeat = true
		case e.Op == "missed":
			state.mayRepeat, state.maySkip = true, true
		case e.Key == key:
			checkChange(v, state, e)
			state = watchState{last: e.Value}
		}
	}
	return state
}

// stateAfterOpen expects the watch to begin no later than with the first write after it opened.
func stateAfterOpen(v *verdict, open *event, increments history) watchState {
	state := watchState{mayRepeat: true, maySkip: true}
	if v.lossySepta[open.Septum] {
		return state
	}
	for _, write := range increments {
		if write.Start > open.End && (state.maySkip || write.Value <= state.last) {
			state.last, state.maySkip = write.Value-1, false
		}
	}
	return state
}

func checkChange(v *verdict, state watchState, e *event) {
	if e.Value > state.last+1 && !state.maySkip {
		v.fail("silent gap in "+e.Septum, "after", state.last, e)
	}
	if e.Value <= state.last && !state.mayRepeat {
		v.failUnlessLossy(e.Septum, "repeated or reordered event in "+e.Septum, "after", state.last, e)
	}
	if e.ReadAfter != 0 && e.ReadAfter < e.Value {
		v.failUnlessLossy(e.Septum, "a read was older than an event in "+e.Septum, e)
	}
}
