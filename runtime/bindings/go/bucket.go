package mycorrizal

// #include "events.h"
import "C"

import (
	"context"
	"time"
)

// A Bucket is a sharded, replicated map from keys to values. The manual and pulse call it a septum.
// Keys and values may contain any bytes.
type Bucket struct {
	node  *Node
	c     *C.struct_myco_septum
	token *FencingToken // nil unless the view is fenced.
}

// An Entry is a key and its value.
type Entry struct {
	Key     string
	Value   []byte
	Version uint64        // Increases with every write to the key.
	TTL     time.Duration // The time until the key expires, or 0 if it does not.
}

// Bucket opens a bucket, and creates it if necessary. spec lists its options, such as
// "kind=durable replicas=2" or "kind=cache ttl=30m size=1GiB". The default kind is cache.
// The call fails with [ErrExists] if the bucket exists with incompatible options.
func (n *Node) Bucket(ctx context.Context, name, spec string) (*Bucket, error) {
	e, err := n.write(ctx, func(a *arguments) C.int {
		return C.myco_septum_async(n.c, a.string(name), a.string(spec), a.timeout(ctx),
			C.myco_septum_cb(C.mygo_on_bucket), a.data)
	})
	if err != nil {
		return nil, err
	}
	return &Bucket{node: n, c: (*C.struct_myco_septum)(e.pointer())}, nil
}

// DeleteBucket deletes a bucket and its data on all nodes.
func (n *Node) DeleteBucket(ctx context.Context, name string) error {
	return errorOf(n.write(ctx, func(a *arguments) C.int {
		return C.myco_septum_delete_async(n.c, a.string(name), a.timeout(ctx), onResult, a.data)
	}))
}

// Fenced returns a view of a durable bucket whose gets, writes and transactions fail with
// [ErrFenced] once the token is stale, and with [ErrInvalid] if it is the zero value.
// Counts, scans and watches do not check the token.
func (b *Bucket) Fenced(token FencingToken) *Bucket { return &Bucket{b.node, b.c, &token} }

// Get reads a key. It fails with [ErrNotFound] if the key does not exist.
func (b *Bucket) Get(ctx context.Context, key string) (Entry, error) {
	var r Result
	if b.applyDirectly(ctx, &Op{kind: C.MYCO_CHANGE_GET, key: key, isLocal: true}, &r) {
		return r.Entry, r.Err
	}
	// A goroutine that waits in C holds one of the scheduler's processors for a while. If the gets
	// outnumber those, the event loop is faster, because it sends them in batches.
	isCrowded := b.node.remoteGets.Add(1) > b.node.processors
	defer b.node.remoteGets.Add(-1)
	if !isCrowded && b.applyDirectly(ctx, &Op{kind: C.MYCO_CHANGE_GET, key: key}, &r) {
		return r.Entry, r.Err
	}
	r, err := result(b.node.read(ctx, func(a *arguments) C.int {
		options := C.struct_myco_get_options{timeout_ms: a.timeout(ctx), fence: a.fence(b.token)}
		return C.myco_get_with_async(b.c, a.text(key), &options, onResult, a.data)
	}))
	if err != nil {
		return Entry{}, err
	}
	r.Key = key
	return r.Entry, nil
}

// Put stores a value, and returns the key's new version.
func (b *Bucket) Put(ctx context.Context, key string, value []byte, options ...WriteOption) (uint64, error) {
	r, err := b.apply(ctx, OpPut(key, value, options...))
	return r.Version, err
}

// Delete deletes a key. It fails with [ErrNotFound] if the key does not exist.
func (b *Bucket) Delete(ctx context.Context, key string, options ...WriteOption) error {
	_, err := b.apply(ctx, OpDelete(key, options...))
	return err
}

// Increment atomically adds delta to a counter, and returns the sum. A counter starts at 0, and is
// stored as decimal text.
func (b *Bucket) Increment(ctx context.Context, key string, delta int64, options ...WriteOption) (int64, error) {
	r, err := b.apply(ctx, OpIncrement(key, delta, options...))
	return r.Count, err
}

// Touch reads a key, and makes it expire after ttl, which must be positive or [NoExpiry].
func (b *Bucket) Touch(ctx context.Context, key string, ttl time.Duration) (Entry, error) {
	r, err := b.apply(ctx, Op{kind: C.MYCO_CHANGE_TOUCH, key: key}.with(TTL(ttl)))
	return r.Entry, err
}
