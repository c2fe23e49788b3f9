package main

// Checks with Porcupine that the history of one register is linearizable.

import (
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

func checkLinearizable(v *verdict, events history) {
	var operations []porcupine.Operation
	for _, e := range events {
		if e.Result == failed || e.Op == "get" && !isAnswered(e) {
			continue
		}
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
