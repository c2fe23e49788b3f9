package main

// Checks the history of each register by its versions, and then for linearizability.

import (
	"sort"
	"time"
)

// stalenessMax is the manual's bound of 5 s for read=local and read=near, plus a margin.
const stalenessMax = 5500 * time.Millisecond

func checkRegisters(v *verdict, events history) {
	septum := v.workload
	for _, ofKey := range groupBy(events, byKey) {
		versioned := ofKey.where(hasVersion)
		checkVersions(v, versioned)
		checkRejectedWrites(v, ofKey)
		if hasRelaxedReads(septum) {
			for _, ofProcess := range groupBy(ofKey, byProcess) {
				checkMonotonicReads(v, ofProcess.where(hasVersion))
				checkDeletions(v, ofProcess.where(isAnswered).where(isNotScan))
			}
			for _, r := range findRegressions(versioned, versioned, stalenessMax) {
				v.failUnlessLossy(septum, "more than 5 s stale", r)
			}
			ofKey = ofKey.where(isWrite)
		} else {
			for _, r := range findRegressions(versioned, versioned, 0) {
				v.failUnlessLossy(septum, "stale read", r)
			}
		}
		if !v.lossySepta[septum] {
			checkLinearizable(v, ofKey)
		}
	}
}

func hasVersion(e *event) bool { return isSuccess(e) && e.Version != 0 }
func isWrite(e *event) bool    { return e.Op != "get" }
func isScan(e *event) bool     { return e.Via == viaScan }
func isNotScan(e *event) bool  { return !isScan(e) }

// checkVersions checks what holds even if writes are lost.
func checkVersions(v *verdict, versioned history) {
	seen := map[uint64]*event{}
	for _, e := range versioned {
		if other := seen[e.Version]; other != nil && other.Value != e.Value {
			v.fail("one version has two values", other, e)
		}
		seen[e.Version] = e
	}
	for _, r := range findRegressions(versioned, versioned.where(isWrite), 0) {
		v.fail("a write got an older version", r)
	}
}

func checkRejectedWrites(v *verdict, events history) {
	rejected := map[int64]*event{}
	for _, e := range events.where(isWrite) {
		if e.Result == failed || e.Result == conflict {
			rejected[e.Argument] = e
		}
	}
	for _, e := range events.where(hasVersion) {
		if write := rejected[e.Value]; write != nil {
			v.fail("read a rejected write", write, e)
		}
	}
}

func checkMonotonicReads(v *verdict, ofProcess history) {
	for _, r := range findRegressions(ofProcess.where(isNotScan), ofProcess, 0) {
		v.failUnlessLossy(v.workload, "a node went back in time", r)
	}
	for _, r := range findRegressions(ofProcess.where(isScan), ofProcess, 0) {
		v.failUnlessLossy(v.workload, "a get was older than a scan", r)
	}
}

// checkDeletions finds a value that a process reads again after it has seen the value's deletion.
func checkDeletions(v *verdict, ofProcess history) {
	deletions := ofProcess.where(func(e *event) bool { return e.Op == "delete" || e.Result == absent })
	firstSightings := map[uint64]*event{}
	for _, e := range ofProcess.where(hasVersion) {
		first := firstSightings[e.Version]
		if first == nil {
			firstSightings[e.Version] = e
			continue
		}
		next := sort.Search(len(deletions), func(i int) bool { return deletions[i].Start > first.End })
		for _, deletion := range deletions[next:] {
			if deletion.End < e.Start {
				v.failUnlessLossy(v.workload, "a deleted value came back", first, deletion, e)
				break
			}
		}
	}
}
