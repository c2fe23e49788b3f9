package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"mycorrizal"
)

const retryDelay = 5 * time.Minute

var errPlanned = errors.New("planned failure")

func (c *call) queue() *mycorrizal.Queue { return c.node.Queue(c.args["queue"]) }

func (c *call) jobOptions(token mycorrizal.FencingToken) *mycorrizal.JobOptions {
	o := mycorrizal.JobOptions{
		ID: c.args["id"], Delay: c.duration("delay") + c.duration("at"), Priority: int32(c.number("priority")),
		Backoff: c.duration("backoff"), Timeout: c.duration("job_timeout"), Token: token, Key: c.args["job_key"],
		Successor: c.has("successor"), SkipOverlap: c.has("skip_overlap"),
	}
	if c.has("retries") {
		o.MaxAttempts = c.number("retries") + 1
	}
	return options(o)
}

func (c *call) pushSuccessor(job *mycorrizal.Job) {
	name, _, _ := strings.Cut(string(job.Data), "!")
	value := fmt.Sprintf("%sn%d", name, count("successor", 1))
	c.note("successor", fields{"id": job.ID, "value": value, "parent": job.Data})
	_, err := c.queue().Push(context.Background(), []byte(value), &mycorrizal.JobOptions{ID: job.ID, Successor: true})
	c.note("pushed", fields{"value": value, "status": statusOf(err)})
}

func (c *call) handleJob(_ context.Context, job *mycorrizal.Job) (err error) {
	action := actionOf(c.args["queue"], job.Data)
	event := fields{"id": job.ID, "value": job.Data, "attempt": job.Attempt}
	c.event("begin", event)
	time.Sleep(sleeps[action])
	event["outcome"] = "ok"
	switch action {
	case 'g':
		c.note("progress", fields{"status": statusOf(job.Progress(50, "half"))})
	case 'n', 'N':
		c.pushSuccessor(job)
	case 'f':
		event["outcome"], err = "fail", errPlanned
	case 'r':
		event["outcome"], err = "retry", mycorrizal.RetryAfter(retryDelay, errPlanned)
	case 'k':
		event["outcome"], err = "dead", mycorrizal.ErrSkipRetry
	case 'p':
		event["outcome"], err = "postpone", mycorrizal.Postpone(retryDelay)
	}
	// If the worker stops, a job that fails returns to its queue instead. The model knows when a worker may stop.
	event["may_return"] = 1
	c.note("end", event)
	return err
}

func work(c *call) (fields, error) {
	ctx, cancel := context.WithCancel(context.Background())
	c.keep(nil, func(*call) error { cancel(); return nil })
	for range max(c.number("concurrency"), 1) {
		go func() {
			if err := c.queue().Work(ctx, c.handleJob); ctx.Err() == nil && !errors.Is(err, mycorrizal.ErrClosed) {
				panic(err)
			}
		}()
	}
	return nil, nil
}

func init() {
	maps.Copy(verbs, map[string]verb{
		"work": work,
		"push": func(c *call) (fields, error) {
			id, err := c.queue().Push(c.ctx, c.bytes("job"), c.jobOptions(c.fence))
			return fields{"value": id}, err
		},
		"limit": func(c *call) (fields, error) {
			return nil, c.queue().SetLimits(c.ctx, *options(mycorrizal.QueueLimits{
				Concurrency: c.number("concurrency"), Rate: c.number("rate"), KeyConcurrency: c.number("key_concurrency"),
				KeyRate: c.number("key_rate"),
			}))
		},
		"cron_job": func(c *call) (fields, error) {
			return nil, c.queue().Schedule(c.ctx, c.args["name"], "0 * * * *", c.bytes("job"), c.jobOptions(c.fence))
		},
		"cron_delete": func(c *call) (fields, error) { return nil, c.node.Queue("d1").Unschedule(c.ctx, c.args["name"]) },
		"pause":       func(c *call) (fields, error) { return nil, c.queue().Pause(c.ctx) },
		"resume":      func(c *call) (fields, error) { return nil, c.queue().Resume(c.ctx) },
		"cancel_job":  func(c *call) (fields, error) { return nil, c.queue().Cancel(c.ctx, c.args["id"]) },
	})
}
