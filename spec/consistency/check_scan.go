package main

// Checks that a scan returns each existing key of its range once and in order, and no deleted key.

import "fmt"

func checkScans(v *verdict, events history) {
	for _, e := range events {
		switch e.Op {
		case "sorted", "reverse", "plain":
			checkScan(v, e)
		case "count":
			checkCount(v, e)
		}
	}
}

// describeScan omits the lists of keys, which are long.
func describeScan(e *event) string {
	return fmt.Sprintf("%s scan of %+v by %s at %d ms", e.Op, *e.Range, e.Process, e.Start.Milliseconds())
}

func checkScan(v *verdict, e *event) {
	isReturned := map[string]bool{}
	for i, key := range e.Keys {
		if isReturned[key] || !e.Range.contains(key) {
			v.fail("repeated or foreign key", key, describeScan(e))
		} else if i > 0 && e.Op != "plain" && (key > e.Keys[i-1]) != (e.Op == "sorted") {
			v.fail("out of order", key, describeScan(e))
		}
		isReturned[key] = true
	}
	if !isSuccess(e) {
		return
	}
	for key, state := range e.Reads {
		if state == keyExists && !isReturned[key] {
			v.fail("missing key", key, describeScan(e))
		} else if state == keyIsAbsent && isReturned[key] {
			v.fail("deleted key", key, describeScan(e))
		}
	}
}

func checkCount(v *verdict, e *event) {
	var existing int64
	for _, state := range e.Reads {
		if state == keyExists {
			existing++
		}
	}
	if isSuccess(e) && e.Value < existing {
		v.fail("count is too low", e.Value, "is below", existing, describeScan(e))
	}
}
