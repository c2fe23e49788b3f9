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
// not a snapshot. It stops after yielding an error, which is [ErrMissed] if the bucket was resharded.
func (b *Bucket) Scan(ctx context.Context, prefix string) iter.Seq2[Entry, error] {
	return b.ScanWith(ctx, ScanOptions{Prefix: prefix})
}

// ScanOptions select the keys of [Bucket.ScanWith] and their order. Start, End and Reverse imply Sorted.
type ScanOptions struct {
	Prefix   string // Selects the keys that start with this string.
	Start    string // If it is not empty, selects this key and greater keys.
	End      string // If it is not empty, selects the keys that are less than this key.
	Sorted   bool   // Sorts the keys across all shards, in ascending byte order.
	Reverse  bool   // Sorts the keys in descending order.
	KeysOnly bool   // Omits the values.
	PageSize int    // The number of keys to fetch at a time, up to 10,000. Zero means 1,000.
}

// ScanWith is like [Bucket.Scan], with options for key ranges and sorted results.
func (b *Bucket) ScanWith(ctx context.Context, options ScanOptions) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		var cursor []byte
		for {
			e, err := b.node.read(ctx, func(a *arguments) C.int {
				return C.myco_scan_with_async(b.c, &C.struct_myco_scan_options{
					size:       C.sizeof_struct_myco_scan_options,
					prefix:     a.text(options.Prefix),
					start:      a.text(options.Start),
					end:        a.text(options.End),
					limit:      a.count("PageSize", options.PageSize),
					timeout_ms: a.timeout(ctx),
					keys_only:  C.bool(options.KeysOnly),
					sorted:     C.bool(options.Sorted),
					reverse:    C.bool(options.Reverse),
					cursor:     a.bytes(cursor),
				}, C.myco_page_cb(C.mygo_on_entries), a.data)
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
