package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"mycorrizal"
)

type billing struct {
	events   *mycorrizal.Stream
	invoices *mycorrizal.Bucket
	receipts *mycorrizal.Bucket
}

func startBilling(ctx context.Context, a *app, sessions *sessions) (*billing, error) {
	receipts, err := declare(ctx, a.node.Bucket, "receipts", "kind=durable replicas=2")
	if err != nil {
		return nil, err
	}
	invoices, err := declare(ctx, a.node.Bucket, "invoices", "kind=durable replicas=2")
	if err != nil {
		return nil, err
	}
	b, jobs := &billing{a.events, invoices, receipts}, a.node.Queue("receipts")
	a.supervise(ctx, "the billing consumer", b.consumeOrders)
	a.supervise(ctx, "the receipt worker", func(ctx context.Context) error { return jobs.Work(ctx, b.makeReceipt) })
	a.handle("GET /receipts/{id}", func(r *http.Request) (string, error) {
		user, err := sessions.user(r)
		if err != nil {
			return "", err
		}
		receipt, err := receipts.Get(r.Context(), order{ID: r.PathValue("id"), User: user}.key())
		return string(receipt.Value), err
	})
	return b, nil
}

// consumeOrders turns each order into one invoice and one job, even if its event is delivered again.
// The instances share the events as one consumer group.
func (b *billing) consumeOrders(ctx context.Context) error {
	orders, err := b.events.Consume(ctx, "billing", &mycorrizal.ConsumeOptions{
		Subjects:   []string{"orders.placed"},
		AckTimeout: 5 * time.Second,
	})
	if err != nil {
		return err
	}
	defer orders.Close()
	for event, err := range orders.All(ctx) {
		if err != nil {
			return err
		}
		err = createOnce(ctx, b.invoices, event.Key, event.Data, func(tx *mycorrizal.Tx) {
			tx.Push("receipts", event.Data, &mycorrizal.JobOptions{Timeout: 5 * time.Second})
		})
		if err != nil {
			err = event.Nack(err.Error())
		} else {
			err = event.Ack()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// makeReceipt is idempotent, because a job can run again after a failover.
func (b *billing) makeReceipt(ctx context.Context, job *mycorrizal.Job) error {
	var o order
	if err := json.Unmarshal(job.Data, &o); err != nil {
		return errors.Join(err, mycorrizal.ErrSkipRetry)
	}
	_, err := b.receipts.Put(ctx, o.key(), fmt.Appendf(nil, "%s bought %s", o.User, o.Item))
	return err
}

func (b *billing) countReceipts(ctx context.Context) (int64, error) { return b.receipts.Count(ctx, "") }
