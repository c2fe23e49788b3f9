package main

// ttl: each key is named after the time slot in which it expires. One node writes it, and all nodes
// read it around that time. It must expire on time, and never come back.

import (
	"context"
	"fmt"
	"time"

	myco "mycorrizal"
)

const (
	ttl           = time.Second
	ttlSlotLength = 200 * time.Millisecond
	earlinessMax  = 150 * time.Millisecond
	latenessMax   = 300 * time.Millisecond
)

var ttlWorkload = workload{
	septa: []string{"durable", "cache"},
	start: func(h *host) { h.startCaller(15*time.Millisecond, h.useExpiringKeys) },
	check: checkTTL,
}

func (h *host) useExpiringKeys(ctx context.Context) {
	septum, slot := pick("durable", "durable", "cache"), int64(now()/ttlSlotLength)
	b := h.buckets[septum]
	isOwnSlot := slot%int64(h.Nodes) == int64(h.Node-1)
	if isOwnSlot && oneIn(3) {
		key := fmt.Sprint("ttl.", slot+int64(ttl/ttlSlotLength))
		e := h.begin(event{Workload: "ttl", Op: "put", Septum: septum, Key: key})
		var err error
		e.Version, err = b.Put(ctx, key, nil, myco.TTL(ttl), myco.IfAbsent())
		h.end(e, err)
	}

	key := fmt.Sprint("ttl.", slot+pick[int64](4, 3, 2, 1, 0, 0, 0, -1, -1, -3, -8))
	e := &event{Workload: "ttl", Op: "get", Via: anyWayToRead(), Septum: septum, Key: key, Start: now()}
	entry, err := get(ctx, b, e.Via, key)
	e.Version = entry.Version
	h.end(e, err)
}

func checkTTL(v *verdict, events history) {
	for _, ofKey := range groupBy(events, byKey) {
		for _, put := range ofKey.successes("put") {
			checkExpiry(v, put, ofKey.ofOp("get").where(func(e *event) bool { return e.Start > put.End }))
		}
	}
}

func checkExpiry(v *verdict, put *event, gets history) {
	septum := put.Septum
	var firstMiss *event
	for _, e := range gets {
		if e.Result == absent {
			if e.End < put.Start+ttl-earlinessMax {
				v.failUnless(v.lossySepta[septum] || v.clocksChanged, "expired early in "+septum, put, e)
			}
			if firstMiss == nil || e.End < firstMiss.End {
				firstMiss = e
			}
		} else if e.Version == put.Version {
			if e.Start > put.End+ttl+latenessMax {
				v.failUnless(v.clocksChanged, "expired late in "+septum, put, e)
			}
			if firstMiss != nil && firstMiss.End < e.Start {
				v.failUnlessLossy(septum, "an expired value came back in "+septum, put, firstMiss, e)
			}
		}
	}
}
