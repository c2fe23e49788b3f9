package mycorrizal

// #include "events.h"
import "C"

import (
	"context"
	"sync/atomic"
)

// A Header holds the headers of a message, such as a trace ID.
type Header map[string]string

// A Message is published on a subject, and delivered at most once to each current subscriber.
type Message struct {
	Subject string // Tokens separated by dots, such as "orders.created".
	Data    []byte
	Header  Header
	ReplyTo string       // The subject for the reply, if the message is a request.
	ID      string       // If set, subscribers do not receive a repetition of the message.
	Token   FencingToken // If set, the message is rejected once the token is stale.
}

// Publish sends data to the subscribers of a subject.
func (n *Node) Publish(ctx context.Context, subject string, data []byte) error {
	return n.PublishMessage(ctx, Message{Subject: subject, Data: data})
}

// PublishMessage is like [Node.Publish], with all fields of a message.
func (n *Node) PublishMessage(ctx context.Context, m Message) error {
	return errorOf(n.write(ctx, func(a *arguments) C.int {
		options := C.struct_myco_publish_options{
			size:         C.sizeof_struct_myco_publish_options,
			reply:        a.optional(m.ReplyTo),
			id:           a.optional(m.ID),
			fence:        a.token(m.Token),
			headers:      a.header(m.Header),
			header_count: C.size_t(len(m.Header)),
		}
		return C.myco_publish_async(n.c, a.string(m.Subject), a.bytes(m.Data), &options, onResult, a.data)
	}))
}

// Request publishes data, and returns the first reply. It fails with [ErrNoResponders] if the subject
// has no subscriber. After a timeout or cancellation, a subscriber may still process the request.
func (n *Node) Request(ctx context.Context, subject string, data []byte) ([]byte, error) {
	r, err := result(n.read(ctx, func(a *arguments) C.int {
		return C.myco_request_async(n.c, a.string(subject), a.bytes(data), a.timeout(ctx), onResult, a.data)
	}))
	return r.Value, err
}

// Reply responds to a message that was sent with [Node.Request].
func (n *Node) Reply(ctx context.Context, request Message, data []byte) error {
	if request.ReplyTo == "" {
		return errorf(ErrInvalid, "cannot reply: the message on %q is not a request", request.Subject)
	}
	return n.Publish(ctx, request.ReplyTo, data)
}

// An Overflow selects what happens when a subscriber's buffer is full.
type Overflow int

// The ways to handle a full buffer. A subscription reports dropped messages with [ErrMissed].
const (
	OverflowDefault    Overflow = C.MYCO_SLOW_POLICY // The cluster's policy, normally OverflowDropOldest.
	OverflowBlock      Overflow = C.MYCO_SLOW_BLOCK  // Publishers wait, or fail with ErrFull.
	OverflowDropOldest Overflow = C.MYCO_SLOW_DROP_OLDEST
	OverflowDropNewest Overflow = C.MYCO_SLOW_DROP_NEWEST
	OverflowClose      Overflow = C.MYCO_SLOW_DISCONNECT // The subscription fails with ErrClosed.
)

// SubscribeOptions configures [Node.Subscribe].
type SubscribeOptions struct {
	QueueGroup  string // Each message goes to only one subscriber of the group.
	BufferBytes int    // Limits the unread messages beyond the first 64. The default is 16 MiB.
	Overflow    Overflow
}

// The library passes up to messageWindow messages to Go, which confirms half of them at a time.
const messageWindow = 64

// Subscribe receives the messages on a subject. The wildcard "*" matches one token, and a final ">"
// matches one or more. Subscribe returns when all connected nodes know of the subscription.
func (n *Node) Subscribe(ctx context.Context, subject string, o *SubscribeOptions) (*Subscription[Message], error) {
	o = orZero(o)
	var sub *C.struct_myco_sub
	h, err := n.openHandle(ctx, allEvents, func(a *arguments) C.int {
		options := C.struct_myco_sub_options{
			queue:       a.optional(o.QueueGroup),
			window:      messageWindow,
			slow:        uint32(o.Overflow),
			waiting_max: C.size_t(a.count("BufferBytes", o.BufferBytes)),
			gap:         C.myco_gap_cb(C.mygo_on_gap),
		}
		return C.myco_subscribe(n.c, a.string(subject), &options, C.myco_msg_cb(C.mygo_on_message), a.data,
			&sub, a.err())
	}, func() { C.myco_unsubscribe(sub, nil, nil) })
	if err != nil {
		return nil, err
	}
	_, err = n.read(ctx, func(a *arguments) C.int { return C.myco_flush_async(n.c, a.timeout(ctx), onResult, a.data) })
	if err != nil {
		h.close(err)
		return nil, err
	}
	s := &subscriber{handle: h, c: sub}
	subscription := newSubscription(h, s.fetch)
	subscription.drain = s.drain
	return subscription, nil
}

type subscriber struct {
	handle      *handle
	c           *C.struct_myco_sub
	hasMessage  bool          // The last fetch returned a message.
	unconfirmed atomic.Uint32 // Handled messages that the library does not know of yet.
	draining    atomic.Bool
}

func (s *subscriber) confirm() error {
	return s.handle.enter(nil, func(*arguments) C.int {
		C.myco_sub_ack(s.c, C.uint(s.unconfirmed.Swap(0)))
		return 0
	})
}

func (s *subscriber) drain(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if s.draining.Swap(true) {
		return errorf(ErrBusy, "cannot drain the subscription: Drain was already called")
	}
	defer s.handle.close(errorf(ErrClosed, "the subscription was drained"))
	if err := s.confirm(); err != nil {
		return err
	}
	f := newFuture()
	err := s.handle.enter(&f.receiver, func(a *arguments) C.int {
		return C.myco_sub_drain_async(s.c, a.timeout(ctx), onResult, a.data)
	})
	if err != nil {
		return err
	}
	e, err := receive(ctx, s.handle, f.done)
	if err != nil {
		return err
	}
	return withContext(ctx, e.status())
}

func (s *subscriber) fetch(ctx context.Context) ([]Message, error) {
	if s.hasMessage {
		s.hasMessage = false
		if s.unconfirmed.Add(1) >= messageWindow/2 || s.draining.Load() {
			if err := s.confirm(); err != nil {
				return nil, err
			}
		}
	}
	e, err := s.handle.next(ctx)
	if e != nil && isFinal(err) {
		s.handle.close(err)
	}
	if err != nil {
		return nil, err
	}
	s.hasMessage = true
	return []Message{{e.string(), e.bytes(), e.header(), e.string(), e.string(), e.token()}}, nil
}
