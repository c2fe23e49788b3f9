package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"time"

	"mycorrizal"
)

type reports struct {
	node    *mycorrizal.Node
	byDate  *mycorrizal.Bucket
	billing *billing
}

func today() string { return time.Now().UTC().Format(time.DateOnly) }

func startReports(ctx context.Context, a *app, billing *billing) error {
	byDate, err := declare(ctx, a.node.Bucket, "reports", "kind=durable replicas=2 shards=1")
	if err != nil {
		return err
	}
	a.supervise(ctx, "the nightly report", (&reports{a.node, byDate, billing}).lead)
	a.handle("GET /report", func(r *http.Request) (string, error) {
		report, err := byDate.Get(r.Context(), today())
		return string(report.Value), err
	})
	return nil
}

// lead writes a report at every midnight (UTC) while this instance is the leader. It also writes
// today's report if the previous leader did not.
func (r *reports) lead(ctx context.Context) error {
	lease, err := r.node.Campaign(ctx, "nightly", nil)
	if err != nil {
		return err
	}
	defer lease.Release()
	log.Print("this instance is the nightly leader")
	for {
		midnight := time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour)
		if err := r.write(lease.Context(), lease.Token()); err != nil {
			return err
		}
		select {
		case <-time.After(time.Until(midnight)):
		case <-lease.Context().Done():
			return context.Cause(lease.Context())
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (r *reports) write(ctx context.Context, token mycorrizal.FencingToken) error {
	count, err := r.billing.countReceipts(ctx)
	if err != nil {
		return err
	}
	text := fmt.Appendf(nil, "%d receipts in total, counted by %s", count, r.node.Name())
	_, err = r.byDate.Fenced(token).Put(ctx, today(), text, mycorrizal.IfAbsent())
	if errors.Is(err, mycorrizal.ErrConflict) {
		return nil // Today's report exists.
	}
	return err
}
