package main

// The events of a history, and the ways to select them.

import (
	"encoding/json"
	"errors"
	"time"
	_ "unsafe" // for go:linkname

	myco "mycorrizal"
)

// nanotime reads CLOCK_MONOTONIC, which all processes of a machine share. Package time reveals
// that clock only relative to the start of the process.
//
//go:linkname nanotime runtime.nanotime
func nanotime() int64

func now() time.Duration { return time.Duration(nanotime()) }

const never = time.Duration(1 << 62)

type result string

const (
	succeeded result = "ok"
	absent    result = "absent"
	conflict  result = "conflict"
	fenced    result = "fenced"
	failed    result = "failed"  // The library promises that the call had no effect.
	unknown   result = "unknown" // The call may take effect at any later time.
)

// An event is one call, observation or fault.
type event struct {
	ID       int64  `json:",omitempty"` // Joins the records from before and after a write.
	Process  string `json:",omitempty"` // The node and its incarnation, such as n2.3.
	Workload string
	Op       string
	Via      string `json:",omitempty"`
	Septum   string `json:",omitempty"`
	Key      string `json:",omitempty"`

	Argument int64            `json:",omitempty"` // The value to write or to add.
	Expected int64            `json:",omitempty"` // The value that the caller expects the key to have.
	Value    int64            `json:",omitempty"` // The value that was read or that resulted.
	Version  uint64           `json:",omitempty"` // A version, an epoch or an offset.
	Reads    map[string]int64 `json:",omitempty"`
	Keys     []string         `json:",omitempty"` // The keys that a transaction wrote or a scan returned.
	Detail   string           `json:",omitempty"`

	// Each of these belongs to one workload.
	Unknowns  int64         `json:",omitempty"` // counter: the increments with an unknown result.
	JobID     string        `json:",omitempty"` // outbox
	Watcher   int64         `json:",omitempty"` // watch: identifies a watch and its resumptions.
	ReadAfter int64         `json:",omitempty"` // watch: the value of a get after the change, or 0.
	Requested time.Duration `json:",omitempty"` // lock: when the holder requested the lock.
	HeldUntil time.Duration `json:",omitempty"` // lock: when the holder began to release it.
	Range     *keyRange     `json:",omitempty"` // scan
	Victims   []string      `json:",omitempty"` // fault

	Result result `json:",omitempty"`
	Error  string `json:",omitempty"`
	Start  time.Duration
	End    time.Duration `json:",omitempty"` // never, if the process was killed during the call.
}

func (e *event) String() string { return string(must(json.Marshal(e))) }

func (e *event) setResult(err error) {
	e.End, e.Result, e.Error = now(), resultOf(err), ""
	if e.Result == failed || e.Result == unknown {
		e.Error = err.Error()
	}
}

func resultOf(err error) result {
	switch {
	case err == nil:
		return succeeded
	case errors.Is(err, myco.ErrOutcomeUnknown):
		return unknown
	case errors.Is(err, myco.ErrNotFound):
		return absent
	case errors.Is(err, myco.ErrConflict):
		return conflict
	case errors.Is(err, myco.ErrFenced):
		return fenced
	}
	return failed
}

func isSuccess(e *event) bool        { return e.Result == succeeded }
func isAnswered(e *event) bool       { return e.Result == succeeded || e.Result == absent }
func mayHaveCommitted(e *event) bool { return e.Result == succeeded || e.Result == unknown }

// A history is a list of events, normally in the order of their start.
type history []*event

func (h history) where(keep func(*event) bool) (kept history) {
	for _, e := range h {
		if keep(e) {
			kept = append(kept, e)
		}
	}
	return kept
}

func (h history) ofWorkload(name string) history {
	return h.where(func(e *event) bool { return e.Workload == name })
}

func (h history) ofOp(op string) history {
	return h.where(func(e *event) bool { return e.Op == op })
}

func (h history) successes(op string) history { return h.ofOp(op).where(isSuccess) }

func groupBy[K comparable](h history, key func(*event) K) map[K]history {
	groups := map[K]history{}
	for _, e := range h {
		groups[key(e)] = append(groups[key(e)], e)
	}
	return groups
}

func byKey(e *event) string     { return e.Septum + "/" + e.Key }
func byProcess(e *event) string { return e.Process }

// finalValues returns the values that scanFinal recorded, and whether it did.
func (h history) finalValues(septum string) (map[string]int64, bool) {
	for _, e := range h.ofOp("final") {
		if e.Septum == septum {
			return e.Reads, true
		}
	}
	return nil, false
}
