package mycorrizal

// #include "events.h"
import "C"

import (
	"context"
	"sync"
)

// A handle guards a C object that must be freed once, and buffers the events of its callbacks.
type handle struct {
	receiver
	node   *Node
	free   func()
	ctx    context.Context // Ends when the handle or the node closes.
	cancel context.CancelCauseFunc

	mu    sync.Mutex // Held during each C call on the object.
	freed bool

	inboxMu sync.Mutex
	inbox   []*event
	arrived chan struct{}
}

// A buffering selects which unread events a handle retains.
type buffering int

const (
	allEvents   buffering = iota // The owner of the handle limits their number.
	latestEvent                  // Each event describes a whole state, and replaces the previous one.
)

func (n *Node) openHandle(ctx context.Context, retain buffering, open cCall, free func()) (*handle, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	h := &handle{node: n, free: free, arrived: make(chan struct{}, 1)}
	h.deliver = func(e *event) { h.push(e, retain) }
	if err := n.onLoop(&h.receiver, open); err != nil {
		return nil, err
	}
	h.ctx, h.cancel = context.WithCancelCause(n.ctx)
	return h, nil
}

func (h *handle) push(e *event, retain buffering) {
	h.inboxMu.Lock()
	defer h.inboxMu.Unlock()
	if retain == latestEvent {
		h.inbox = nil
	}
	h.inbox = append(h.inbox, e)
	select {
	case h.arrived <- struct{}{}:
	default:
	}
}

// poll returns the next event, or nil if there is none.
func (h *handle) poll() (e *event) {
	h.inboxMu.Lock()
	defer h.inboxMu.Unlock()
	if len(h.inbox) > 0 {
		e, h.inbox[0] = h.inbox[0], nil
		h.inbox = h.inbox[1:]
	}
	return e
}

// next waits for an event, and returns it with its status. Only one goroutine may wait at a time.
func (h *handle) next(ctx context.Context) (*event, error) {
	for {
		if e := h.poll(); e != nil {
			return e, e.status()
		}
		if _, err := receive(ctx, h, h.arrived); err != nil {
			return nil, err
		}
	}
}

// receive waits for a value until the context ends or the handle closes.
func receive[T any](ctx context.Context, h *handle, values <-chan T) (value T, err error) {
	select {
	case value = <-values:
	case <-ctx.Done():
		err = ctx.Err()
	case <-h.ctx.Done():
		err = context.Cause(h.ctx)
	}
	return value, err
}

// use runs f, unless the object has been freed.
func (h *handle) use(f func() error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.freed {
		return context.Cause(h.ctx)
	}
	return f()
}

// enter and onLoop are like the node's methods, for calls on the object.
func (h *handle) enter(r *receiver, call cCall) error {
	return h.use(func() error { return h.node.enter(r, call) })
}

func (h *handle) onLoop(call cCall) error {
	return h.use(func() error { return h.node.onLoop(nil, call) })
}

// close frees the object. Later calls fail with cause.
func (h *handle) close(cause error) {
	h.cancel(cause)
	// This fails only if the object is already freed, or if the closing node frees it.
	_ = h.onLoop(func(*arguments) C.int {
		h.free()
		h.freed = true
		h.node.events.remove(&h.receiver)
		return 0
	})
}
