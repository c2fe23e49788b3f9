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

// today uses the node's clock, which a test can advance.
func today(node *mycorrizal.Node) string { return node.Now().UTC().Format(time.DateOnly) }

func startReports(ctx context.Context, a *app, billing *billing) error {
	byDate, err := declare(ctx, a.node.Bucket, "reports", "kind=durable replicas=2 shards=1")
	if err != nil {
		return err
	}
	a.supervise(ctx, "the nightly report", (&reports{a.node, byDate, billing}).lead)
	a.handle("GET /report", func(r *http.Request) (string, error) {
		report, err := byDate.Get(r.Context(), today(a.node))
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
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	context.AfterFunc(lease.Context(), stop)
	if err := r.write(ctx, lease.Token()); err != nil {
		return err
	}
	midnights := r.node.Queue("reports")
	if err := midnights.Schedule(ctx, "nightly", "0 0 * * * UTC", nil, nil); err != nil {
		return err
	}
	return midnights.Work(ctx, func(ctx context.Context, _ *mycorrizal.Job) error {
		return r.write(ctx, lease.Token())
	})
}

func (r *reports) write(ctx context.Context, token mycorrizal.FencingToken) error {
	count, err := r.billing.countReceipts(ctx)
	if err != nil {
		return err
	}
	text := fmt.Appendf(nil, "%d receipts in total, counted by %s", count, r.node.Name())
	_, err = r.byDate.Fenced(token).Put(ctx, today(r.node), text, mycorrizal.IfAbsent())
	if errors.Is(err, mycorrizal.ErrConflict) {
		return nil // Today's report exists.
	}
	return err
}
