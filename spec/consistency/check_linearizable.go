package main

// Checks with Porcupine that the history of one register is linearizable.

import (
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// searchTimeout only detects a search that is out of control. A usual one takes a millisecond.
const searchTimeout = time.Minute

// The state of a register is its value, or 0 if the key is absent.
var registerModel = porcupine.Model{
	Init: func() any { return int64(0) },
	Hash: func(state any) uint64 { return uint64(state.(int64)) },
	Step: func(state, input, _ any) (bool, any) { return applyToRegister(state.(int64), input.(*event)) },
}

// applyToRegister returns whether the event's result is possible if the register has this value,
// and the value afterwards.
func applyToRegister(value int64, e *event) (bool, int64) {
	switch e.Op {
	case "get":
		return e.Value == value, value
	case "put":
		return true, e.Argument
	case "incr":
		return e.Result == unknown || e.Value == value+e.Argument, value + e.Argument
	case "delete":
		return e.Result == unknown || (e.Result == absent) == (value == 0), 0
	case "cas":
		if value == e.Expected {
			return e.Result != conflict, e.Argument
		}
		return e.Result != succeeded, value
	}
	panic("unknown operation " + e.Op)
}

func isInformative(e *event) bool { return isAnswered(e) || isWrite(e) && e.Result != failed }

// withoutEnclosingReads omits each read whose interval contains another read of the same value. It
// can take effect together with that read, so the verdict stays the same. A fault delays many reads
// until the same moment, and each of them would double the time of the search.
func withoutEnclosingReads(events history) (kept history) {
	nextReads := map[int64]*event{}
	for i := len(events) - 1; i >= 0; i-- {
		e := events[i]
		if !isWrite(e) {
			if next := nextReads[e.Value]; next != nil && e.Start <= next.Start && next.End <= e.End {
				continue
			}
			nextReads[e.Value] = e
		}
		kept = append(kept, e)
	}
	slices.Reverse(kept)
	return kept
}

func checkLinearizable(v *verdict, events history) {
	var operations []porcupine.Operation
	for _, e := range withoutEnclosingReads(events.where(isInformative)) {
		end := e.End
		if e.Result == unknown {
			end = never
		}
		operations = append(operations, porcupine.Operation{Input: e, Call: int64(e.Start), Return: int64(end)})
	}
	switch porcupine.CheckOperationsTimeout(registerModel, operations, searchTimeout) {
	case porcupine.Illegal:
		v.fail("not linearizable", "key", events[0].Key)
	case porcupine.Unknown:
		v.fail("Porcupine did not decide", "key", events[0].Key, "with", len(operations), "operations")
	}
}
