package mycorrizal

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// A Tx collects the reads and writes of [Bucket.Update]. It is not safe for concurrent use.
type Tx struct {
	ctx    context.Context
	bucket *Bucket
	reads  map[string]Entry // A missing key has version 0.
	writes map[string]txWrite
}

type txWrite struct {
	op      Op
	deleted bool
}

// Update runs f as an optimistic transaction. It commits the writes of f atomically, unless f returns
// an error. If a key that f has read changes before the commit, Update runs f again, until the
// timeout. Therefore f must have no side effects. As for [Bucket.Commit], all keys must be in one
// shard. Reads are validated only at the commit, so a run that will be repeated can see the keys at
// different points in time.
func (b *Bucket) Update(ctx context.Context, f func(*Tx) error) error {
	ctx, cancel := b.node.withTimeout(ctx)
	defer cancel()
	for backoff := time.Millisecond; ; backoff = min(2*backoff, 100*time.Millisecond) {
		tx := &Tx{ctx, b, map[string]Entry{}, map[string]txWrite{}}
		if err := f(tx); err != nil {
			return err
		}
		stale, err := tx.commit()
		if !stale {
			return err
		}
		select {
		case <-time.After(rand.N(backoff)):
		case <-ctx.Done():
			return withContext(ctx, err)
		}
	}
}

// commit reports whether it failed because a read is out of date.
func (tx *Tx) commit() (stale bool, err error) {
	var ops []Op
	for key, entry := range tx.reads {
		ops = append(ops, OpCheck(key, IfVersion(entry.Version)))
	}
	for _, write := range tx.writes {
		ops = append(ops, write.op)
	}
	results, err := tx.bucket.Commit(tx.ctx, ops...)
	for i, r := range results {
		if i < len(tx.reads) && errors.Is(r.Err, ErrConflict) {
			return true, err
		}
	}
	return false, err
}

// Get returns the value of a key, or [ErrNotFound]. It sees the transaction's own writes.
func (tx *Tx) Get(key string) ([]byte, error) {
	if write, ok := tx.writes[key]; write.deleted {
		return nil, ErrNotFound
	} else if ok {
		return bytes.Clone(write.op.value), nil
	}
	entry, ok := tx.reads[key]
	if !ok {
		var err error
		if entry, err = tx.bucket.Get(tx.ctx, key); err != nil && !errors.Is(err, ErrNotFound) {
			return nil, err
		}
		tx.reads[key] = entry
	}
	if entry.Version == 0 {
		return nil, ErrNotFound
	}
	return bytes.Clone(entry.Value), nil
}

// Put stores a value when the transaction commits.
func (tx *Tx) Put(key string, value []byte, options ...WriteOption) {
	tx.writes[key] = txWrite{op: OpPut(key, bytes.Clone(value), options...)}
}

// Delete deletes a key when the transaction commits.
func (tx *Tx) Delete(key string) { tx.writes[key] = txWrite{op: OpDelete(key), deleted: true} }
