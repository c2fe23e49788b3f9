package main

// list: transactions append to linked lists. A key holds the ID of its last writer, whose event has
// the ID that it replaced. A transaction reads more keys than it writes, which provokes write skew.

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	myco "mycorrizal"
)

const (
	listGroups       = 2 // The keys of a group share a shard.
	listKeysPerGroup = 4
)

var listWorkload = workload{
	septa:     []string{"txn"},
	start:     func(h *host) { h.startCallers(2, 50*time.Millisecond, h.appendToLists) },
	readFinal: scanFinal("list", "{list", "txn"),
	check:     checkLists,
}

func (h *host) appendToLists(ctx context.Context) {
	group := rand.IntN(listGroups)
	lists := rand.Perm(listKeysPerGroup)[:1+rand.IntN(3)]
	writeCount := rand.IntN(len(lists) + 1)
	h.update(ctx, "txn", "list", func(tx *myco.Tx, e *event) (err error) {
		e.Reads = map[string]int64{}
		for i, list := range lists {
			key := fmt.Sprintf("{list%d}%d", group, list)
			if e.Reads[key], err = getNumber(tx, key); err != nil {
				return err
			}
			if i < writeCount {
				tx.Put(key, encode(e.ID))
				e.Keys = append(e.Keys, key)
			}
		}
		return nil
	})
}
