package mycorrizal

/*
#include <string.h>

#include "events.h"

// These wrappers pass structs by value, because cgo moves to the heap whatever C gets a pointer to.
struct mygo_outcome {
	int status;
	struct myco_pending *pending;
	struct myco_changed changed;
	const char *message; // Set only for an error. It is allocated, and NULL if memory is short.
};

static struct mygo_outcome mygo_outcome(struct mygo_outcome outcome, const struct myco_err *err)
{
	int status = outcome.status;
	if (status && status != MYCO_EUNAVAILABLE && status != MYCO_ENOTFOUND)
		outcome.message = strdup(err->message);
	// An empty value needs no second call to release it.
	if (!status && !outcome.changed.value.size) {
		struct myco_value value = outcome.changed.value;
		outcome.changed.value.data = NULL;
		myco_value_release(&value);
	}
	return outcome;
}

static struct mygo_outcome mygo_begin(struct myco_septum *septum, struct myco_change change,
	_GoString_ key, _GoString_ value, unsigned timeout_ms)
{
	struct mygo_outcome outcome = {0};
	struct myco_err err;
	change.key = myco_bytes(_GoStringPtr(key), _GoStringLen(key));
	change.value = myco_bytes(_GoStringPtr(value), _GoStringLen(value));
	outcome.status =
		myco_change_begin(septum, &change, timeout_ms, &outcome.pending, &outcome.changed, &err);
	return mygo_outcome(outcome, &err);
}

static struct mygo_outcome mygo_wait(struct myco_pending *pending, bool cancels)
{
	struct mygo_outcome outcome = {.pending = pending};
	struct myco_err err;
	outcome.status = myco_change_wait(&outcome.pending, cancels, &outcome.changed, &err);
	return mygo_outcome(outcome, &err);
}

static void mygo_release(struct myco_value value, const char *message)
{
	myco_value_release(&value);
	free((void *)message);
}
*/
import "C"

import (
	"context"
	"time"
	"unsafe"
)

// applyDirectly runs an operation on this goroutine's thread, without the node's event loop. If done
// is false, the operation had no effect, and the loop must be asked. The loop also reports invalid
// arguments. The library's pool of connections limits how many threads can block in here.
func (b *Bucket) applyDirectly(ctx context.Context, op Op) (r Result, done bool, err error) {
	if b.token != nil || op.hasTTL && op.ttl <= 0 || ctx.Err() != nil {
		return r, false, nil
	}
	b.node.mu.RLock()
	if b.node.closed {
		b.node.mu.RUnlock()
		return r, true, errNodeClosed
	}
	var a arguments
	value := unsafe.String(unsafe.SliceData(op.value), len(op.value))
	outcome := C.mygo_begin(b.c, op.options(&a), op.key, value, a.timeout(ctx))
	b.node.mu.RUnlock()
	for outcome.pending != nil { // The library ends the call at its deadline, or when the node closes.
		outcome = C.mygo_wait(outcome.pending, ctx.Err() == context.Canceled)
	}
	changed := &outcome.changed
	if outcome.status != 0 {
		message := C.GoString(outcome.message)
		if outcome.message != nil {
			C.mygo_release(C.struct_myco_value{}, outcome.message)
		}
		err = withContext(ctx, statusError(outcome.status, message))
		return r, outcome.status != C.MYCO_EUNAVAILABLE, err
	}
	r.Key, r.Version, r.Count = op.key, uint64(changed.value.version), int64(changed.count)
	r.TTL, r.Value = time.Duration(changed.value.expires_in_ms)*time.Millisecond, []byte{}
	if changed.value.data != nil {
		r.Value = C.GoBytes(changed.value.data, C.int(changed.value.size))
		C.mygo_release(changed.value, nil)
	}
	return r, true, nil
}
