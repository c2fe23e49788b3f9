package mycorrizal

/*
#include "events.h"

// These wrappers take and return structs by value, because cgo moves to the heap whatever C gets a
// pointer to. It also copies and inspects a struct with pointers, so the arguments have none.
struct mygo_request {
	uint64_t if_version, ttl_ms;
	int64_t delta;
	unsigned kind, timeout_ms;
	bool if_absent, if_present, keep_ttl;
	bool is_local; // A get that must not be sent to another node.
};

// To Go, a union is an array of bytes.
union mygo_held {
	struct myco_value value;
};

struct mygo_outcome {
	struct myco_pending *pending;
	union mygo_held held; // Must be released if `data` is set after a success.
	const void *data;     // The value of a get or touch, or an allocated error message, or NULL.
	uint64_t size, version, expires_in_ms, count;
	int status;
};

static struct mygo_outcome mygo_outcome(int status, unsigned kind, struct myco_pending *pending,
	struct myco_changed *changed, const struct myco_err *err)
{
	struct mygo_outcome outcome = {.pending = pending, .status = status};
	if (status && status != MYCO_EUNAVAILABLE && status != MYCO_ENOTFOUND)
		outcome.data = strdup(err->message);
	if (status || pending) return outcome;
	outcome.version = changed->value.version;
	outcome.expires_in_ms = changed->value.expires_in_ms;
	outcome.count = changed->count;
	if (kind == MYCO_CHANGE_GET || kind == MYCO_CHANGE_TOUCH) {
		outcome.held.value = changed->value;
		outcome.data = changed->value.data;
		outcome.size = changed->value.size;
	} else {
		myco_value_release(&changed->value);
	}
	return outcome;
}

static struct mygo_outcome mygo_begin(
	struct myco_septum *septum, _GoString_ key, _GoString_ value, struct mygo_request request)
{
	struct myco_change change = {.kind = request.kind,
		.key = myco_bytes(_GoStringPtr(key), _GoStringLen(key)),
		.value = myco_bytes(_GoStringPtr(value), _GoStringLen(value)),
		.if_version = request.if_version,
		.if_absent = request.if_absent,
		.if_present = request.if_present,
		.ttl_ms = request.ttl_ms,
		.keep_ttl = request.keep_ttl,
		.delta = request.delta};
	struct myco_pending *pending = NULL;
	struct myco_changed changed = {0};
	struct myco_err err;
	int status = request.is_local
		? myco_try_get(septum, change.key, &changed.value)
		: myco_change_begin(septum, &change, request.timeout_ms, &pending, &changed, &err);
	if (request.is_local && status && status != MYCO_ENOTFOUND) status = MYCO_EUNAVAILABLE;
	return mygo_outcome(status, request.kind, pending, &changed, &err);
}

static struct mygo_outcome mygo_wait(struct myco_pending *pending, unsigned kind, bool cancels)
{
	struct myco_changed changed = {0};
	struct myco_err err;
	int status = myco_change_wait(&pending, cancels, &changed, &err);
	return mygo_outcome(status, kind, pending, &changed, &err);
}

static void mygo_release(union mygo_held held) { myco_value_release(&held.value); }
*/
import "C"

import (
	"context"
	"unsafe"
)

// applyDirectly runs an operation on this goroutine's thread, without the node's event loop, and
// stores the outcome in r. If it returns false, the operation had no effect, and must be sent to the
// loop. The library's pool of connections limits how many threads can block in here.
func (b *Bucket) applyDirectly(ctx context.Context, op *Op, r *Result) bool {
	if b.token != nil || op.hasTTL && op.ttl <= 0 || ctx.Err() != nil {
		return false // The caller reports an invalid TTL or an ended context.
	}
	var a arguments
	request := C.struct_mygo_request{
		kind:       C.uint(op.kind),
		delta:      C.int64_t(op.delta),
		ttl_ms:     op.ttlMillis(&a),
		keep_ttl:   C.bool(op.keepTTL),
		if_version: C.uint64_t(op.ifVersion),
		if_absent:  C.bool(op.ifAbsent),
		if_present: C.bool(op.ifPresent),
		is_local:   C.bool(op.isLocal),
	}
	if !op.isLocal {
		request.timeout_ms = a.timeout(ctx)
	}
	b.node.mu.RLock()
	if b.node.closed {
		b.node.mu.RUnlock()
		return false
	}
	outcome := C.mygo_begin(b.c, op.key, unsafe.String(unsafe.SliceData(op.value), len(op.value)), request)
	b.node.mu.RUnlock()
	for outcome.pending != nil { // The library ends the call at its deadline, or when the node closes.
		outcome = C.mygo_wait(outcome.pending, request.kind, ctx.Err() == context.Canceled)
	}
	switch outcome.status {
	case 0:
		r.Key, r.Version, r.Count = op.key, uint64(outcome.version), int64(outcome.count)
		r.TTL = toDuration(uint64(outcome.expires_in_ms))
		if outcome.data != nil {
			r.Value = C.GoBytes(outcome.data, C.int(outcome.size))
			C.mygo_release(outcome.held)
		}
	case C.MYCO_EUNAVAILABLE:
		return false
	default:
		r.Err = withContext(ctx, statusError(outcome.status, C.GoString((*C.char)(outcome.data))))
		if outcome.data != nil {
			C.free(outcome.data)
		}
	}
	return true
}
