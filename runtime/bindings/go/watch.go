package mycorrizal

// #include "events.h"
import "C"

import (
	"context"
	"time"
)

// A ChangeKind states what happened to a key.
type ChangeKind int

// The kinds of changes.
const (
	KeyPut     ChangeKind = C.MYCO_WATCH_PUT
	KeyDeleted ChangeKind = C.MYCO_WATCH_DEL
	KeyExpired ChangeKind = C.MYCO_WATCH_EXPIRE
	KeyEdited  ChangeKind = C.MYCO_WATCH_EDIT // The key holds a collection, which was edited.
)

// A Change is a committed write to a key.
type Change struct {
	Kind    ChangeKind
	Key     string
	Value   []byte // The new value, for KeyPut.
	Version uint64
	Time    time.Time

	// ResumeToken is an opaque binary string for [Bucket.ResumeWatch].
	ResumeToken string
}

// Watch reports every later change to the keys that start with prefix, even across a failover.
// The changes to one key arrive in order. If the reader falls too far behind, the subscription
// returns [ErrMissed] and continues. In that case, read the keys again.
func (b *Bucket) Watch(ctx context.Context, prefix string) (*Subscription[Change], error) {
	return b.ResumeWatch(ctx, prefix, "")
}

// ResumeWatch is like [Bucket.Watch], but continues an earlier watch from the ResumeToken of a change.
// It may repeat that change and others that arrived with it. An empty token starts a new watch.
func (b *Bucket) ResumeWatch(ctx context.Context, prefix, token string) (*Subscription[Change], error) {
	w := &watch{token: token, ready: token != ""}
	var err error
	w.handle, err = b.node.openHandle(ctx, allEvents, func(a *arguments) C.int {
		w.target = (*C.struct_mygo_target)(a.data)
		return C.myco_watch(b.c, a.text(prefix), a.text(token), C.myco_watch_cb(C.mygo_on_changes), a.data,
			&w.target.watch, a.err())
	}, func() { C.myco_unwatch(w.target.watch, nil, nil) })
	if err != nil {
		return nil, err
	}
	ctx, cancel := b.node.withTimeout(ctx)
	defer cancel()
	for !w.ready { // Changes that arrive meanwhile precede the start of the watch.
		if _, err := w.fetch(ctx); isFinal(err) {
			w.handle.close(err)
			return nil, err
		}
	}
	return newSubscription(w.handle, w.fetch), nil
}

type watch struct {
	handle *handle
	target *C.struct_mygo_target
	token  string // The position after the last page.
	ready  bool   // The watch has a position in every shard.
}

func (w *watch) nextPage(ctx context.Context) (*event, error) {
	if e := w.handle.poll(); e != nil {
		return e, e.status()
	}
	err := w.handle.onLoop(func(*arguments) C.int {
		C.myco_watch_resume(w.target.watch)
		return 0
	})
	if err != nil {
		return nil, err
	}
	return w.handle.next(ctx)
}

func (w *watch) fetch(ctx context.Context) (changes []Change, err error) {
	e, err := w.nextPage(ctx)
	if e != nil && isFinal(err) {
		w.handle.close(err)
	}
	if err != nil {
		return nil, err
	}
	before := w.token
	w.ready, w.token = e.bool(), e.string()
	for e.more() {
		changes = append(changes, e.change(before))
	}
	if len(changes) > 0 { // Only the last change may point behind the page.
		changes[len(changes)-1].ResumeToken = w.token
	}
	return changes, nil
}
