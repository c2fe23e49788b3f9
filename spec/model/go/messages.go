package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"mycorrizal"
)

// The API tells that messages were lost, but not how many.
const unknownLoss = 1000000

var (
	overflows = map[string]mycorrizal.Overflow{
		"block": mycorrizal.OverflowBlock, "drop_oldest": mycorrizal.OverflowDropOldest,
		"drop_newest": mycorrizal.OverflowDropNewest, "disconnect": mycorrizal.OverflowClose,
	}
	orderings = map[string]mycorrizal.Ordering{"key": mycorrizal.OrderedByKey, "all": mycorrizal.OrderedByPartition}
	sleeps    = map[byte]time.Duration{'s': 40 * time.Millisecond, 'o': 600 * time.Millisecond, 'N': 600 * time.Millisecond}
)

func subscribe(c *call) (fields, error) {
	s, err := c.node.Subscribe(c.ctx, c.args["subject"], options(mycorrizal.SubscribeOptions{
		QueueGroup: c.args["queue"], BufferBytes: c.number("waiting"), Overflow: overflows[c.args["slow"]],
	}))
	if err != nil {
		return nil, err
	}
	pause := c.duration("pause")
	follow(c, s, func(m mycorrizal.Message, err error) {
		if errors.Is(err, mycorrizal.ErrMissed) {
			c.note("gap", fields{"missed": unknownLoss})
		} else if err != nil && c.args["slow"] == "disconnect" {
			c.note("ended", fields{})
		}
		if err != nil {
			return
		}
		event := fields{"subject": m.Subject, "value": m.Data, "header": m.Header["Trace"]}
		if m.ID != "" {
			event["id"] = m.ID
		}
		c.event("message", event)
		time.Sleep(pause)
		if pause = 0; m.ReplyTo != "" {
			_ = c.node.Reply(context.Background(), m, append([]byte("r"), m.Data...)) // The requester's timeout covers a failure.
		}
	})
	return nil, nil
}

func publish(c *call) (fields, error) {
	m := mycorrizal.Message{
		Subject: c.args["subject"], Data: c.bytes("value"), Header: c.header(), ReplyTo: c.args["reply"], ID: c.args["id"], Token: c.fence,
	}
	if m.Header == nil && m.ReplyTo == "" && m.ID == "" && m.Token.Epoch == 0 {
		return nil, c.node.Publish(c.ctx, m.Subject, m.Data)
	}
	return nil, c.node.PublishMessage(c.ctx, m)
}

func openStream(c *call) (fields, error) {
	spec := c.args["spec"]
	if c.has("subjects") {
		spec += fmt.Sprintf(" subjects=%q", c.args["subjects"])
	}
	_, err := c.node.Stream(c.ctx, c.args["name"], spec)
	return nil, err
}

func appendRecord(c *call) (fields, error) {
	position, err := c.stream.Append(c.ctx, c.args["subject"], c.bytes("value"), options(mycorrizal.AppendOptions{
		Key: c.args["key"], ID: c.args["id"], Header: c.header(), IfOffset: uint64(c.number("if_next")), Token: c.fence,
	}))
	return fields{"version": position.Offset, "count": position.Partition}, err
}

func (c *call) start() mycorrizal.Start {
	switch c.args["from"] {
	case "end":
		return mycorrizal.FromNext()
	case "time":
		return mycorrizal.FromTime(c.node.Now().Add(-24 * time.Hour))
	case "start", "":
		return mycorrizal.FromOldest()
	}
	return mycorrizal.FromOffset(uint64(c.number("from")))
}

// read follows a partition for a moment, so its result is complete only up to its last record.
func read(c *call) (fields, error) {
	ctx, cancel := context.WithTimeout(c.ctx, 50*time.Millisecond)
	defer cancel()
	var rows items
	for r, err := range c.stream.Follow(ctx, c.number("partition"), c.start()) {
		if err == nil {
			rows = append(rows, []any{r.Partition, r.Offset, r.Subject, r.Data, r.Header["Trace"]})
		} else if ctx.Err() == nil && !errors.Is(err, mycorrizal.ErrMissed) && !errors.Is(err, mycorrizal.ErrTimeout) {
			return nil, err
		}
		if len(rows) == c.number("count") {
			break
		}
	}
	return fields{"items": rows}, nil
}

// handleDelivery ignores the errors of verdicts. They occur if the consumer has closed, and the record is then delivered again.
func (c *call) handleDelivery(d *mycorrizal.Delivery, err error) {
	if err != nil {
		return
	}
	var action byte
	if group := c.args["name"]; !c.has("plain") {
		if group == "" {
			group = strconv.Itoa(c.id)
		}
		action = actionOf(c.args["stream"]+"/"+group, d.Data)
	}
	event := fields{
		"partition": d.Partition, "offset": d.Offset, "subject": d.Subject, "value": d.Data, "header": d.Header["Trace"], "attempt": d.Attempt,
	}
	c.event("begin", event)
	time.Sleep(sleeps[action])
	if action == 'g' {
		_ = d.InProgress()
	}
	if event["outcome"] = "ok"; action == 'f' || action == 'p' {
		event["outcome"] = "fail"
	}
	c.event("end", event)
	if event["outcome"] == "ok" {
		_ = d.Ack()
	} else {
		_ = d.Nack("planned failure")
	}
}

func consume(c *call) (fields, error) {
	s, err := c.stream.Consume(c.ctx, c.args["name"], options(mycorrizal.ConsumeOptions{
		Start: c.start(), Subjects: c.list("filter"), Ordering: orderings[c.args["order"]], AckTimeout: c.duration("ack"),
		Backoff: c.duration("backoff"), MaxBackoff: c.duration("backoff_max"), MaxAttempts: c.number("attempts"),
		DeadLetters: c.args["dead_letters"], Prefetch: c.number("in_flight"),
	}))
	if err == nil {
		follow(c, s, c.handleDelivery)
	}
	return nil, err
}

func init() {
	maps.Copy(verbs, map[string]verb{
		"subscribe": subscribe, "sub_drain": closeHandle, "publish": publish, "stream": openStream,
		"stream_publish": appendRecord, "read": read, "consume": consume,
		"stream_delete": func(c *call) (fields, error) { return nil, c.node.DeleteStream(c.ctx, c.args["name"]) },
		"request": func(c *call) (fields, error) {
			reply, err := c.node.Request(c.ctx, c.args["subject"], c.bytes("value"))
			return fields{"value": reply}, err
		},
	})
}
