package mycorrizal

import (
	"context"
	"errors"
	"testing"
)

func firstRecords(ctx context.Context, s *Stream, count int) (records []Record) {
	for record, err := range s.Follow(ctx, 0, FromOldest()) {
		if records = append(records, must(record, err)); len(records) == count {
			break
		}
	}
	return records
}

func TestUpdatePublishesAndPushesOnlyInTheRunThatCommits(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "kind=durable hyphae=1"))
	s := must(node.Stream(ctx, "s", "subjects=orders.*"))
	declined := errors.New("declined")
	is(t, b.Update(ctx, func(tx *Tx) error {
		tx.Publish("orders.declined", nil, nil)
		return declined
	}), declined)
	run := []byte{'0'}
	check(b.Update(ctx, func(tx *Tx) error {
		run[0]++
		if _, err := tx.Get("k"); errors.Is(err, ErrNotFound) {
			must(b.Put(ctx, "k", nil))
		}
		tx.Publish("orders.paid", run, &TxPublishOptions{Key: "7", ID: "paid-7", Header: Header{"a": "b"}})
		tx.Push("receipts", run, &JobOptions{ID: "receipt-7"})
		return nil
	}))
	check(b.Update(ctx, func(tx *Tx) error {
		tx.Publish("orders.keyless", nil, nil)
		return nil
	}))
	records := firstRecords(ctx, s, 2)
	paid := records[0]
	equal(t, []string{string(paid.Data), paid.Key, paid.ID, paid.Header["a"]}, []string{"2", "7", "paid-7", "b"})
	equal(t, records[1].Subject, "orders.keyless")

	jobs := make(chan string, 1)
	working, stop := context.WithCancel(ctx)
	done := async(func() error {
		return node.Queue("receipts").Work(working, func(_ context.Context, job *Job) error {
			jobs <- job.ID + " " + string(job.Data)
			return nil
		})
	})
	equal(t, <-jobs, "receipt-7 2")
	stop()
	<-done
}

func TestUpdateFailsAsAWholeForAnInvalidItem(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "kind=durable hyphae=1"))
	for want, add := range map[Code]func(*Tx){
		ErrNoResponders: func(tx *Tx) { tx.Publish("unbound", nil, nil) },
		ErrInvalid:      func(tx *Tx) { tx.Push("q", nil, &JobOptions{Token: FencingToken{"f", 1}}) },
		ErrTooLarge:     func(tx *Tx) { tx.Push("q", make([]byte, 2<<20), nil) },
	} {
		is(t, b.Update(ctx, func(tx *Tx) error {
			tx.Put("k", nil)
			add(tx)
			return nil
		}), want)
	}
	is(t, failure(b.Get(ctx, "k")), ErrNotFound)
}

func TestDiscardOutbox(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "kind=durable hyphae=2"))
	s := must(node.Stream(ctx, "s", "subjects=a entries=1 eviction=none"))
	must(s.Append(ctx, "a", nil, nil))
	check(b.Update(ctx, func(tx *Tx) error {
		tx.Publish("a", nil, nil)
		return nil
	}))
	is(t, failure(b.DiscardOutbox(ctx, OutboxTarget{})), ErrInvalid)
	equal(t, must(b.DiscardOutbox(ctx, OutboxTarget{Stream: "s"})), 1)
}
