package mycorrizal

// #include "events.h"
import "C"

import (
	"context"
	"iter"
)

// Count returns the number of keys that start with prefix.
func (b *Bucket) Count(ctx context.Context, prefix string) (int64, error) {
	r, err := result(b.node.read(ctx, func(a *arguments) C.int {
		return C.myco_count_prefix_async(b.c, a.text(prefix), a.timeout(ctx), onResult, a.data)
	}))
	return r.Count, err
}

// Scan iterates over the keys that start with prefix, ordered by shard and then by key. The scan is
// not a snapshot. It stops after yielding an error.
func (b *Bucket) Scan(ctx context.Context, prefix string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		var cursor []byte
		for {
			e, err := b.node.read(ctx, func(a *arguments) C.int {
				return C.myco_scan_async(b.c, a.text(prefix), a.bytes(cursor), 0, false, a.timeout(ctx),
					C.myco_page_cb(C.mygo_on_entries), a.data)
			})
			if err != nil {
				yield(Entry{}, err)
				return
			}
			for cursor = e.bytes(); e.more(); {
				if !yield(Entry{e.string(), e.bytes(), e.number(), e.duration()}, nil) {
					return
				}
			}
			if len(cursor) == 0 {
				return
			}
		}
	}
}
