package mycorrizal

import (
	"cmp"
	"context"
	"errors"
	"iter"
)

// A Subscription receives a sequence of messages or changes. If several goroutines read from one
// subscription, each item goes to one of them. Close a subscription when you no longer need it.
type Subscription[T any] struct {
	handle  *handle
	turn    chan struct{}                      // Holds one token, whose owner may use the fields below.
	fetch   func(context.Context) ([]T, error) // Items may accompany ErrMissed, and follow it.
	pending []T
	drain   func(context.Context) error // Nil unless the subscription is from Node.Subscribe.
}

func newSubscription[T any](h *handle, fetch func(context.Context) ([]T, error)) *Subscription[T] {
	s := &Subscription[T]{handle: h, turn: make(chan struct{}, 1), fetch: fetch}
	s.turn <- struct{}{}
	return s
}

// Next waits for the next item. It returns [ErrMissed] at a point where items were lost. After that
// error, and after the context's error, you can call Next again.
func (s *Subscription[T]) Next(ctx context.Context) (item T, err error) {
	if err := cmp.Or(ctx.Err(), context.Cause(s.handle.ctx)); err != nil {
		return item, err
	}
	if _, err := receive(ctx, s.handle, s.turn); err != nil {
		return item, err
	}
	defer func() { s.turn <- struct{}{} }()
	for len(s.pending) == 0 {
		if s.pending, err = s.fetch(ctx); err != nil {
			return item, err
		}
	}
	item, s.pending = s.pending[0], s.pending[1:]
	return item, nil
}

// All iterates over the results of [Subscription.Next]. It continues after yielding [ErrMissed], and
// stops after yielding any other error. Leaving the loop does not close the subscription.
func (s *Subscription[T]) All(ctx context.Context) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for {
			item, err := s.Next(ctx)
			if !s.handle.node.runHandler(func() bool { return yield(item, err) }) || isFinal(err) {
				return
			}
		}
	}
}

// Drain ends a subscription from [Node.Subscribe] without losing messages. It stops new messages,
// and waits until those that are queued or in flight have been handled. A message counts as handled
// when Next is called again, so another goroutine must keep reading until it gets [ErrClosed]. If the
// context or the node's timeout ends first, Drain fails, and discards the remaining messages.
// For watches and consumers, which can resume instead, it fails with [ErrInvalid].
func (s *Subscription[T]) Drain(ctx context.Context) error {
	if s.drain == nil {
		return errorf(ErrInvalid, "cannot drain a watch or a consumer: close it instead")
	}
	return s.drain(ctx)
}

// Close ends the subscription, and discards its unread items. Waiting and later calls of Next fail
// with [ErrClosed]. Closing a subscription twice has no effect.
func (s *Subscription[T]) Close() { s.handle.close(errorf(ErrClosed, "the subscription is closed")) }

func isFinal(err error) bool { return err != nil && !errors.Is(err, ErrMissed) }

func (n *Node) runHandler(handler func() bool) bool {
	n.handlers.Add(1)
	defer n.handlers.Add(-1)
	return handler()
}
