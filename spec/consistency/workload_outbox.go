package main

// outbox: each transaction counts in a key, and sends its own ID as a message and as a job. Other
// callers append to the same stream directly. Followers, a consumer group and workers receive it all.

import (
	"context"
	"fmt"
	"strconv"
	"time"

	myco "mycorrizal"
)

const (
	outboxKeyCount    = 4
	partitionCount    = 2
	redeliveryTimeout = 2 * time.Second
	redeliveryBackoff = 50 * time.Millisecond
)

var outboxWorkload = workload{
	septa:     []string{"outbox"},
	start:     startOutbox,
	readFinal: readFinalOutbox,
	check:     checkOutbox,
}

func startOutbox(h *host) {
	spec := fmt.Sprintf("hyphae=%d subjects=events.> replicas=%d min_in_sync=%d",
		partitionCount, h.Replicas, h.MinInSync)
	retryOrExit("open the stream", func(ctx context.Context) (err error) {
		h.stream, err = h.node.Stream(ctx, "events", spec)
		return err
	})
	h.startCallers(2, 50*time.Millisecond, h.sendThroughOutbox)
	h.startCaller(50*time.Millisecond, h.appendDirectly)
	h.keepRunning(h.consume)
	for range 3 {
		h.keepRunning(h.workOnJobs)
	}
	for partition := range partitionCount {
		h.keepRunning(h.follower(partition))
	}
}

func (h *host) sendThroughOutbox(ctx context.Context) {
	key := anyKey("o", outboxKeyCount)
	jobOptions := &myco.JobOptions{Timeout: redeliveryTimeout, Backoff: redeliveryBackoff, MaxAttempts: 100}
	h.update(ctx, "outbox", "outbox", func(tx *myco.Tx, e *event) error {
		count, err := getNumber(tx, key)
		if err != nil {
			return err
		}
		e.Key, e.Value = key, count+1
		tx.Put(key, encode(e.Value))
		tx.Publish("events."+key, encode(e.ID), nil)
		tx.Push("jobs", encode(e.ID), jobOptions)
		return nil
	})
}

func (e *event) setPosition(p myco.Position) { e.Key, e.Version = strconv.Itoa(p.Partition), p.Offset }

// appendDirectly repeats some appends that have an ID, which the stream must store only once.
func (h *host) appendDirectly(ctx context.Context) {
	e := h.begin(event{Workload: "outbox", Op: "append"})
	options := &myco.AppendOptions{Key: anyKey("k", 8), ID: pick("", fmt.Sprint(e.ID))}
	position, err := h.stream.Append(ctx, "events.direct", encode(e.ID), options)
	if options.ID != "" && (resultOf(err) == unknown || err == nil && oneIn(4)) {
		repeated, repeatErr := h.stream.Append(context.Background(), "events.direct", encode(e.ID), options)
		if repeatErr == nil {
			position, err = repeated, nil
		}
	}
	e.setPosition(position)
	h.end(e, err)
}

// follower returns a function that follows a partition from where its last call ended.
func (h *host) follower(partition int) func() {
	next := uint64(1)
	return func() {
		for record, err := range h.stream.Follow(h.lifetime, partition, myco.FromOffset(next)) {
			e := &event{Workload: "outbox", Op: "follow", Value: decode(record.Data), Start: now()}
			e.setPosition(record.Position)
			h.end(e, err)
			if err == nil {
				next = record.Offset + 1
			}
		}
	}
}

func (h *host) consume() {
	group, err := h.stream.Consume(h.lifetime, "group", &myco.ConsumeOptions{
		AckTimeout: redeliveryTimeout,
		Backoff:    redeliveryBackoff,
		Prefetch:   16,
		Ordering:   myco.OrderedByKey,
	})
	if err != nil {
		h.noteError("outbox", "consume", err)
		return
	}
	defer group.Close()
	for delivery, err := range group.All(h.lifetime) {
		if err == nil {
			h.note(event{Workload: "outbox", Op: "consume", Value: decode(delivery.Data)})
			err = delivery.Ack()
		}
		h.noteError("outbox", "consume", err)
	}
}

func (h *host) workOnJobs() {
	err := h.node.Queue("jobs").Work(h.lifetime, func(_ context.Context, job *myco.Job) error {
		attempt := fmt.Sprint("attempt ", job.Attempt)
		h.note(event{Workload: "outbox", Op: "job", Value: decode(job.Data), JobID: job.ID, Detail: attempt})
		return nil
	})
	h.noteError("outbox", "work", err)
}

func readFinalOutbox(h *host) {
	scanFinal("outbox", "o", "outbox")(h)
	for partition := range partitionCount {
		h.readWholePartition(partition)
	}
}

// readWholePartition follows a partition until no more records arrive.
func (h *host) readWholePartition(partition int) {
	ctx, cancel := context.WithCancel(h.lifetime)
	defer cancel()
	silence := time.AfterFunc(5*time.Second, cancel)
	for record, err := range h.stream.Follow(ctx, partition, myco.FromOldest()) {
		silence.Reset(1500 * time.Millisecond)
		if err == nil {
			e := event{Workload: "outbox", Op: "stored", Value: decode(record.Data)}
			e.setPosition(record.Position)
			h.note(e)
		} else if ctx.Err() == nil {
			h.noteError("outbox", "read", err)
		}
	}
}
