package main

// scan: callers scan and count while keys come and go. The stable keys exist throughout, and each
// scanner also creates and deletes keys of its own, so it knows which of them a scan must return.

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	myco "mycorrizal"
)

const stableKeyCount = 120

// What a scanner knows of a key. The reads of a scan's event have the first two.
const (
	keyIsAbsent int64 = iota
	keyExists
	keyIsUncertain
)

var scanWorkload = workload{septa: []string{"scan"}, start: startScans, check: checkScans}

type keyRange struct{ Prefix, Start, End string }

func (r *keyRange) contains(key string) bool {
	return strings.HasPrefix(key, r.Prefix) && key >= r.Start && (r.End == "" || key < r.End)
}

func stableKey(i int) string { return fmt.Sprintf("s%03d", i) }
func anyStableKey() string   { return stableKey(rand.IntN(stableKeyCount)) }

func startScans(h *host) {
	s := &scanner{host: h, bucket: h.buckets["scan"], known: map[string]int64{}}
	h.startCaller(150*time.Millisecond, s.step)
	h.startCaller(50*time.Millisecond, h.churnKeys)
}

// churnKeys overwrites the stable keys, and creates and deletes keys between them.
func (h *host) churnKeys(ctx context.Context) {
	b := h.buckets["scan"]
	_, err := b.Put(ctx, anyStableKey()+pick("", "~"), make([]byte, rand.IntN(200)))
	h.noteError("scan", "churn", err)
	h.noteError("scan", "churn", b.Delete(ctx, anyStableKey()+"~"))
}

type scanner struct {
	host   *host
	bucket *myco.Bucket
	known  map[string]int64
}

func (s *scanner) step(ctx context.Context) {
	if len(s.known) == 0 {
		s.createStableKeys(ctx)
		return
	}
	const spacing = 6
	ownKey := stableKey(rand.IntN(stableKeyCount/spacing)*spacing) + "." + s.host.processName()
	s.toggle(ctx, ownKey)
	s.scan(ctx, pick("", "s", "s0", ownKey[:3]))
}

func (s *scanner) createStableKeys(ctx context.Context) {
	var puts []myco.Op
	for i := range stableKeyCount {
		puts = append(puts, myco.OpPut(stableKey(i), nil))
	}
	results, err := s.bucket.Batch(ctx, puts...)
	s.host.noteError("scan", "create", err)
	for i := 0; err == nil && i < len(results); i++ {
		if results[i].Err == nil {
			s.known[stableKey(i)] = keyExists
		}
	}
}

// toggle creates or deletes a key. After an error, it leaves the key alone for good.
func (s *scanner) toggle(ctx context.Context, key string) {
	var err error
	switch s.known[key] {
	case keyIsAbsent:
		s.known[key] = keyExists
		_, err = s.bucket.Put(ctx, key, nil)
	case keyExists:
		s.known[key] = keyIsAbsent
		err = s.bucket.Delete(ctx, key)
	}
	if err != nil {
		s.known[key] = keyIsUncertain
	}
}

func (s *scanner) scan(ctx context.Context, prefix string) {
	e := &event{Workload: "scan", Op: pick("sorted", "reverse", "plain", "count"), Start: now()}
	e.Range = &keyRange{Prefix: prefix}
	if e.Op == "sorted" || e.Op == "reverse" {
		a, b := anyStableKey(), anyStableKey()+"."
		e.Range.Start, e.Range.End = pick("", min(a, b)), pick("", max(a, b))
	}
	e.Reads = map[string]int64{}
	for key, state := range s.known {
		if state != keyIsUncertain && e.Range.contains(key) {
			e.Reads[key] = state
		}
	}
	var err error
	if e.Op == "count" {
		e.Value, err = s.bucket.Count(ctx, prefix)
	} else {
		e.Keys, err = s.listKeys(e.Op, e.Range)
	}
	s.host.end(e, err)
}

// listKeys has no overall deadline, so that a scan can continue through a fault.
func (s *scanner) listKeys(order string, r *keyRange) (keys []string, _ error) {
	options := myco.ScanOptions{
		Prefix:   r.Prefix,
		Start:    r.Start,
		End:      r.End,
		Sorted:   order == "sorted",
		Reverse:  order == "reverse",
		PageSize: pick(3, 20, 50, 0),
		KeysOnly: oneIn(2),
	}
	for entry, err := range s.bucket.ScanWith(context.Background(), options) {
		if err != nil {
			return keys, err
		}
		keys = append(keys, entry.Key)
	}
	return keys, nil
}
