package mycorrizal

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
)

// A Tx collects the reads, writes, messages and jobs of [Bucket.Update]. It is not safe for concurrent use.
type Tx struct {
	ctx    context.Context
	bucket *Bucket
	reads  map[string]Entry // A missing key has version 0.
	writes map[string]txWrite
	checks []Op         // The conditions of writes that later writes replaced.
	outbox []outboxItem // The messages and jobs.
	err    error        // A failed read or condition, which prevents the commit.
}

type txWrite struct {
	op      Op
	deleted bool
}

// Update runs f as an optimistic transaction. It commits the writes of f atomically, unless f returns
// an error. If a key that f has read changes before the commit, Update runs f again, until the
// timeout. Therefore f must have no side effects. As for [Bucket.Commit], all keys must be in one
// shard. Reads are validated only after f returns, so a run that will be repeated can see the keys at
// different points in time. Update returns an error of f only if the reads of that run were valid.
// A panic in f counts as the error [ErrPanic].
func (b *Bucket) Update(ctx context.Context, f func(*Tx) error) error {
	ctx, cancel := b.node.withTimeout(ctx)
	defer cancel()
	for backoff := time.Millisecond; ; backoff = min(2*backoff, 100*time.Millisecond) {
		tx := &Tx{ctx: ctx, bucket: b, reads: map[string]Entry{}, writes: map[string]txWrite{}}
		stale, err := tx.run(f)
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

// run makes one attempt, and reports whether it failed because a read is out of date.
func (tx *Tx) run(f func(*Tx) error) (stale bool, err error) {
	failure := guard(tx.bucket.node.log.Logger, func() error { return f(tx) }, "handler", "transaction")
	if failure = cmp.Or(failure, tx.err); failure == nil {
		return tx.commit()
	}
	tx.writes, tx.checks, tx.outbox = nil, nil, nil
	if stale, err = tx.commit(); err != nil {
		return stale, fmt.Errorf("%w (while validating the reads that led to: %v)", err, failure)
	}
	return false, failure
}

func (tx *Tx) commit() (stale bool, err error) {
	var ops []Op
	for key, entry := range tx.reads {
		ops = append(ops, OpCheck(key, IfVersion(entry.Version)))
	}
	ops = append(ops, tx.checks...)
	for _, write := range tx.writes {
		ops = append(ops, write.op)
	}
	if len(ops) == 0 && len(tx.outbox) > 0 {
		ops = append(ops, OpGet(tx.outbox[0].shardKey))
	}
	results, err := tx.bucket.applyAll(tx.ctx, ops, true, tx.outbox...)
	for i, r := range results {
		if i < len(tx.reads) && errors.Is(r.Err, ErrConflict) {
			return true, err
		}
	}
	return false, err
}

// Get returns the value of a key, or [ErrNotFound]. It sees the transaction's own writes.
// After any other error, the transaction cannot commit.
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
			tx.err = err
			return nil, err
		}
		tx.reads[key] = entry
	}
	if entry.Version == 0 {
		return nil, ErrNotFound
	}
	return bytes.Clone(entry.Value), nil
}

// Put stores a value when the transaction commits. Writes to one key act in order: the conditions of
// all must hold, and [KeepTTL], [IfAbsent] and [IfPresent] see the previous write. [IfVersion] with a
// version above 0 refers to the key as it was before the transaction.
func (tx *Tx) Put(key string, value []byte, options ...WriteOption) {
	tx.write(OpPut(key, bytes.Clone(value), options...), false)
}

// Delete deletes a key when the transaction commits.
func (tx *Tx) Delete(key string) { tx.write(OpDelete(key), true) }

// write combines the writes to a key, because a commit can write each key only once.
func (tx *Tx) write(op Op, deleted bool) {
	if previous, ok := tx.writes[op.key]; ok {
		if previous.op.hasCondition() {
			tx.checks = append(tx.checks, previous.op.condition())
		}
		if op.ifAbsent && !previous.deleted || op.ifPresent && previous.deleted {
			tx.err = errorf(ErrConflict, "the condition on %.80q contradicts the transaction's previous write", op.key)
		}
		op.ifAbsent, op.ifPresent = false, false
		if previous.deleted {
			op.keepTTL = false
		} else if op.keepTTL {
			op.ttl, op.hasTTL, op.keepTTL = previous.op.ttl, previous.op.hasTTL, previous.op.keepTTL
		}
	}
	tx.writes[op.key] = txWrite{op, deleted}
}
