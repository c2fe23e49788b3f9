package mycorrizal

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"
)

func TestPublishSubscribe(t *testing.T) {
	ctx, node := start(t)
	sub := must(node.Subscribe(ctx, "a.*", nil))
	message := Message{Subject: "a.b", Data: []byte("x"), Header: Header{"A": "1", "B": ""}, ReplyTo: "r", ID: "7"}
	check(node.PublishMessage(ctx, message))
	check(node.PublishMessage(ctx, message))
	for i := range 5 * messageWindow {
		check(node.Publish(ctx, fmt.Sprint("a.", i), nil))
	}
	equal(t, must(sub.Next(ctx)), message)
	for i := range 5 * messageWindow {
		equal(t, must(sub.Next(ctx)).Subject, fmt.Sprint("a.", i))
	}
	is(t, failure(node.Subscribe(ctx, "a..b", nil)), ErrInvalid)
}

func TestDrain(t *testing.T) {
	ctx, node := start(t)
	sub := must(node.Subscribe(ctx, "a", nil))
	const count = 3*messageWindow + 5
	for range count {
		check(node.Publish(ctx, "a", nil))
	}
	must(sub.Next(ctx))
	drained := async(func() error { return sub.Drain(ctx) })
	for range count - 1 {
		must(sub.Next(ctx))
	}
	is(t, failure(sub.Next(ctx)), ErrClosed)
	check(<-drained)
	is(t, sub.Drain(ctx), ErrBusy)
	is(t, failure(node.Request(ctx, "a", nil)), ErrNoResponders)

	unread := must(node.Subscribe(ctx, "b", nil))
	check(node.Publish(ctx, "b", nil))
	is(t, unread.Drain(briefly(t)), context.DeadlineExceeded)
	is(t, failure(unread.Next(ctx)), ErrClosed)
	is(t, new(Subscription[Message]).Drain(ctx), ErrInvalid)
}

func TestSlowSubscriber(t *testing.T) {
	ctx, node := start(t)
	dropping := must(node.Subscribe(ctx, ">", &SubscribeOptions{BufferBytes: 10_000, Overflow: OverflowDropOldest}))
	closing := must(node.Subscribe(ctx, "a", &SubscribeOptions{BufferBytes: 10_000, Overflow: OverflowClose}))
	for range 3 * messageWindow {
		check(node.Publish(ctx, "a", make([]byte, 1000)))
	}
	check(node.Publish(ctx, "last", nil))
	var missed, reachedLast bool
	for message, err := range dropping.All(ctx) {
		missed = missed || errors.Is(err, ErrMissed)
		if reachedLast = message.Subject == "last"; reachedLast {
			break
		}
	}
	equal(t, []bool{missed, reachedLast}, []bool{true, true})
	var err error
	for _, err = range closing.All(ctx) {
	}
	is(t, err, ErrClosed)
}

func TestRequest(t *testing.T) {
	ctx, node := start(t)
	is(t, failure(node.Request(ctx, "echo", nil)), ErrNoResponders)
	sub := must(node.Subscribe(ctx, "echo", &SubscribeOptions{QueueGroup: "g"}))
	replied := async(func() error {
		request := must(sub.Next(ctx))
		return node.Reply(ctx, request, request.Data)
	})
	equal(t, string(must(node.Request(ctx, "echo", []byte("hello")))), "hello")
	check(<-replied)
	is(t, failure(node.Request(briefly(t), "echo", nil)), context.DeadlineExceeded)
	is(t, node.Reply(ctx, Message{}, nil), ErrInvalid)
}

func first(ctx context.Context, s *Stream, partition int, start Start) (record Record, err error) {
	for record, err = range s.Follow(ctx, partition, start) {
		break
	}
	return record, err
}

func TestAppendAndFollow(t *testing.T) {
	ctx, node := start(t)
	s := must(node.Stream(ctx, "s", ""))
	options := &AppendOptions{Key: "k", ID: "id", Header: Header{"A": "1"}}
	for range 2 {
		equal(t, must(s.Append(ctx, "a", []byte("x"), options)), Position{0, 1})
	}
	is(t, failure(s.Append(ctx, "b", nil, &AppendOptions{IfOffset: 9})), ErrConflict)
	record := must(first(ctx, s, 0, FromTime(time.Time{})))
	equal(t, record, Record{Position{0, 1}, "a", []byte("x"), options.Header, "k", "id", record.Time})
	offset := uint64(0)
	for record, err := range s.Follow(ctx, 0, FromOldest()) {
		offset++
		equal(t, must(record, err).Offset, offset)
		if must(s.Append(ctx, "b", nil, nil)).Offset == 4 {
			break
		}
	}
	equal(t, must(first(ctx, s, 0, FromOffset(3))).Offset, 3)
	is(t, failure(first(briefly(t), s, 0, FromNext())), context.DeadlineExceeded)
	is(t, failure(first(ctx, s, 5, FromOldest())), ErrInvalid)
	check(node.DeleteStream(ctx, "s"))
	is(t, failure(s.Append(ctx, "a", nil, nil)), ErrClosed)
}

func TestConsumerGroup(t *testing.T) {
	ctx, node := start(t)
	s, dead := must(node.Stream(ctx, "s", "")), must(node.Stream(ctx, "dead", ""))
	options := &ConsumeOptions{Subjects: []string{"a.*"}, Ordering: OrderedByPartition, AckTimeout: time.Hour,
		Backoff: time.Millisecond, MaxAttempts: 2, DeadLetters: "dead"}
	member := must(s.Consume(ctx, "g", options))
	is(t, failure(member.Next(briefly(t))), context.DeadlineExceeded)
	for _, subject := range []string{"other", "a.bad", "a.good", "a.left"} {
		must(s.Append(ctx, subject, []byte(subject), nil))
	}
	for attempt := 1; attempt <= 2; attempt++ {
		d := must(member.Next(ctx))
		equal(t, []any{d.Subject, d.Attempt}, []any{"a.bad", attempt})
		check(d.InProgress())
		check(d.Nack("failed"))
	}
	check(must(member.Next(ctx)).Ack())
	left := must(member.Next(ctx))
	member.Close()
	is(t, left.Ack(), ErrClosed)
	equal(t, must(must(s.Consume(ctx, "g", options)).Next(ctx)).Subject, "a.left")
	equal(t, string(must(first(ctx, dead, 0, FromOldest())).Data), "a.bad")
}
