package main

// Registers: all nodes read and write a few shared keys of one septum, which names the workload.
//
// The time of Porcupine's search is exponential in a key's writes with unknown results. Two rules
// keep their number small: writers move to a new key after keyLifetime, and a writer abandons a key
// after its first unknown result. Readers also return to older keys, to find lost and stale values.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	myco "mycorrizal"
)

const (
	registerSlots = 5 // The number of keys that are written at any time.
	keyLifetime   = 3 * time.Second
)

func registerWorkload(septum string) workload {
	return workload{
		septa: []string{septum},
		start: func(h *host) {
			for range 3 {
				h.startCaller(60*time.Millisecond, h.registerWriter(septum))
			}
			h.startCaller(8*time.Millisecond, h.registerReader(septum))
			if septum == "durable" {
				h.startCaller(4*time.Millisecond, h.registerReader(septum))
			}
		},
		readFinal: func(h *host) { h.readAllRegisters(septum) },
		check:     checkRegisters,
	}
}

// registerKey returns the key of a slot at some time. The slots change their keys at different times.
func registerKey(slot int, at time.Duration) string {
	stagger := keyLifetime * time.Duration(slot) / registerSlots
	return fmt.Sprintf("r%d.%d", slot, (at+stagger)/keyLifetime)
}

func (h *host) getRegister(ctx context.Context, septum, via, key string) *event {
	e := &event{Workload: septum, Op: "get", Via: via, Key: key, Start: now()}
	entry, err := get(ctx, h.buckets[septum], via, key)
	e.setResult(err)
	e.Value, e.Version = decode(entry.Value), entry.Version
	return e
}

func (h *host) readRegister(ctx context.Context, septum, key string) *event {
	e := h.getRegister(ctx, septum, anyWayToRead(), key)
	h.journal.add(e)
	return e
}

func (h *host) registerWriter(septum string) func(context.Context) {
	isAbandoned := map[string]bool{}
	return func(ctx context.Context) {
		key := registerKey(rand.IntN(registerSlots), now())
		if isAbandoned[key] {
			return
		}
		if h.writeRegister(ctx, septum, key) == unknown {
			isAbandoned[key] = true
		}
		if oneIn(2) {
			h.readRegister(ctx, septum, key)
		}
	}
}

// writeRegister writes or adds a random number, so that no value of a key repeats.
func (h *host) writeRegister(ctx context.Context, septum, key string) result {
	request := event{Workload: septum, Key: key, Argument: unique()}
	request.Op = pick("put", "put", "put", "cas", "cas", "incr", "incr", "delete")
	var options []myco.WriteOption
	if oneIn(8) && !h.changesClocks() && !h.Idle {
		options = append(options, myco.TTL(time.Hour))
	}
	if request.Op == "cas" {
		read := h.readRegister(ctx, septum, key)
		if !isAnswered(read) {
			return failed
		}
		request.Expected = read.Value
		options = append(options, myco.IfVersion(read.Version))
	}

	b, e := h.buckets[septum], h.begin(request)
	var err error
	switch e.Op {
	case "incr":
		e.Value, err = b.Increment(ctx, key, e.Argument)
	case "delete":
		err = b.Delete(ctx, key)
	default:
		e.Via, e.Value = anyWayToWrite(), e.Argument
		e.Version, err = put(ctx, b, e.Via, key, encode(e.Argument), options...)
	}
	h.end(e, err)
	return e.Result
}

// registerReader reads the keys in short bursts, at full speed.
func (h *host) registerReader(septum string) func(context.Context) {
	const burstTime = 30 * time.Microsecond
	runs := map[string]readRun{}
	return func(ctx context.Context) {
		age := keyLifetime * pick[time.Duration](0, 0, 0, 0, 0, 0, 1, 2, 3)
		slot := rand.IntN(registerSlots)
		for began := now(); now()-began < burstTime; slot = (slot + 1) % registerSlots {
			e := h.getRegister(ctx, septum, viaCall, registerKey(slot, began-age))
			if !isAnswered(e) {
				h.journal.add(e)
				return
			}
			runs[e.Key] = runs[e.Key].extend(h.journal, e)
		}
	}
}

// A readRun is a series of reads of one key with the same result. Only its first and its last read
// are recorded, which keeps the history small.
type readRun struct{ first, last *event }

func (run readRun) extend(j *journal, e *event) readRun {
	const gapMax = 100 * time.Millisecond
	last := run.last
	if last != nil && last.Version == e.Version && last.Value == e.Value && e.Start-last.Start < gapMax {
		return readRun{run.first, e}
	}
	if last != run.first {
		j.add(last)
	}
	j.add(e)
	return readRun{e, e}
}

func (h *host) readAllRegisters(septum string) {
	for at, end := h.Began, now()+keyLifetime; at < end; at += keyLifetime {
		for slot := range registerSlots {
			retryOrExit("read the septum "+septum, func(ctx context.Context) error {
				if e := h.readRegister(ctx, septum, registerKey(slot, at)); !isAnswered(e) {
					return errors.New(e.Error)
				}
				return nil
			})
		}
	}
}
