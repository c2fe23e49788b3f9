package mycorrizal

// #include "events.h"
import "C"

import (
	"cmp"
	"context"
	"time"
)

// An Ordering selects which earlier records must be acknowledged before a record is delivered.
type Ordering int

// The orderings of a consumer group.
const (
	Unordered          Ordering = C.MYCO_ORDERED_NOT
	OrderedByKey       Ordering = C.MYCO_ORDERED_BY_KEY
	OrderedByPartition Ordering = C.MYCO_ORDERED_ALL
)

// ConsumeOptions configures [Stream.Consume]. A group uses the options of its newest member.
type ConsumeOptions struct {
	Start       Start    // Where a new group begins.
	Subjects    []string // Patterns such as "orders.*". The default is all subjects.
	Ordering    Ordering
	AckTimeout  time.Duration // A delivery fails if it takes longer. The default is 30 s.
	Backoff     time.Duration // The first retry delay, which then doubles. The default is 1 s.
	MaxBackoff  time.Duration // The default is 1 min.
	MaxAttempts int           // The default is no limit.
	DeadLetters string        // The stream that receives a record after its last attempt.

	// Prefetch is how many records this member takes at a time. The default is 1. A higher number
	// increases throughput, but AckTimeout then covers the processing of all those records.
	Prefetch int
}

// Consume joins a consumer group, and creates the group if necessary. Each record is delivered to
// one member at a time, until a member acknowledges it. Closing the subscription passes its
// unacknowledged records to other members. If group is "", the group is private and temporary.
//
// If retention deletes records that the group has not acknowledged, one member gets [ErrMissed].
func (s *Stream) Consume(ctx context.Context, group string, o *ConsumeOptions) (*Subscription[*Delivery], error) {
	o = orZero(o)
	if o.Ordering < Unordered || o.Ordering > OrderedByPartition {
		return nil, errorf(ErrInvalid, "Ordering is %d, but must be Unordered, OrderedByKey or OrderedByPartition", o.Ordering)
	}
	c := new(consumer)
	var err error
	c.handle, err = s.node.openHandle(ctx, allEvents, func(a *arguments) C.int {
		c.prefetch = a.count("Prefetch", cmp.Or(o.Prefetch, 1))
		options := C.struct_myco_consume_options{
			size:           C.sizeof_struct_myco_consume_options,
			from:           o.Start.from,
			at:             o.Start.at,
			filter:         a.list("Subjects", o.Subjects, " "),
			order:          uint32(o.Ordering),
			ack_ms:         a.wait("AckTimeout", o.AckTimeout),
			backoff_ms:     a.wait("Backoff", o.Backoff),
			backoff_ms_max: a.wait("MaxBackoff", o.MaxBackoff),
			attempts:       a.count("MaxAttempts", o.MaxAttempts),
			dead_letters:   a.optional(o.DeadLetters),
		}
		return C.myco_consume_async(s.c, a.optional(group), &options, nil, nil, onResult, a.data, &c.c, a.err())
	}, func() { C.myco_consumer_close(c.c, nil, nil) })
	if err != nil {
		return nil, err
	}
	if _, err := c.handle.next(ctx); err != nil {
		c.handle.close(err)
		return nil, err
	}
	return newSubscription(c.handle, c.fetch), nil
}

type consumer struct {
	handle   *handle
	c        *C.struct_myco_consumer
	prefetch C.uint
	fetching *future // Outlives a call whose context ends, so that the next call gets the records.
}

func (c *consumer) fetch(ctx context.Context) (deliveries []*Delivery, err error) {
	if c.fetching == nil {
		f := newFuture()
		err := c.handle.enter(&f.receiver, func(a *arguments) C.int {
			return C.myco_fetch_async(c.c, c.prefetch, pollMillis, onRecords, a.data)
		})
		if err != nil {
			return nil, err
		}
		c.fetching = f
	}
	e, err := receive(ctx, c.handle, c.fetching.done)
	if err != nil {
		return nil, err
	}
	c.fetching = nil
	if err := e.status(); err != nil {
		return nil, err
	}
	missed := e.number()
	for e.more() {
		record, attempt := e.record()
		deliveries = append(deliveries, &Delivery{record, attempt, c})
	}
	if missed > 0 {
		err = errorf(ErrMissed, "the stream deleted %d records before the group acknowledged them", missed)
	}
	return deliveries, err
}

// A Delivery is a record that a member of a consumer group must acknowledge.
type Delivery struct {
	Record
	Attempt  int // Starts at 1.
	consumer *consumer
}

func (d *Delivery) position() *C.struct_myco_position {
	return &C.struct_myco_position{partition: C.uint32_t(d.Partition), offset: C.uint64_t(d.Offset)}
}

// Ack acknowledges the record. It does not wait for the commit, so the record may be delivered again
// if this node stops.
func (d *Delivery) Ack() error {
	return d.consumer.handle.enter(nil, func(*arguments) C.int { return C.myco_ack(d.consumer.c, d.position()) })
}

// Nack reports that processing failed. The record is delivered again after the group's backoff.
func (d *Delivery) Nack(reason string) error {
	return d.consumer.handle.enter(nil, func(a *arguments) C.int {
		return C.myco_nack(d.consumer.c, d.position(), C.MYCO_NACK_BACKOFF, a.note(reason))
	})
}

// InProgress restarts the record's acknowledgement timeout.
func (d *Delivery) InProgress() error {
	return d.consumer.handle.enter(nil, func(*arguments) C.int { return C.myco_extend_ack(d.consumer.c, d.position()) })
}
