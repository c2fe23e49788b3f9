package mycorrizal

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"
)

func TestInvalidArgumentsAreNotIgnored(t *testing.T) {
	ctx, node := start(t)
	b, s, q := must(node.Bucket(ctx, "b", "kind=durable")), must(node.Stream(ctx, "s", "")), node.Queue("q")
	must(b.Put(ctx, "k", nil))
	fenced := b.Fenced(FencingToken{})
	for name, err := range map[string]error{
		"zero token, Get":    failure(fenced.Get(ctx, "k")),
		"zero token, Put":    failure(fenced.Put(ctx, "k", nil)),
		"zero token, Commit": failure(fenced.Commit(ctx, OpPut("k", nil))),
		"nameless token":     node.PublishMessage(ctx, Message{Subject: "x", Token: FencingToken{Epoch: 1}}),
		"zero TTL":           failure(b.Put(ctx, "k", nil, TTL(0))),
		"zero Touch":         failure(b.Touch(ctx, "k", 0)),
		"no condition":       failure(b.Commit(ctx, OpCheck("k", KeepTTL()))),
		"empty subject":      failure(s.Consume(ctx, "", &ConsumeOptions{Subjects: []string{""}})),
		"NUL in a group":     failure(s.Consume(ctx, "a\x00b", nil)),
		"unknown ordering":   failure(s.Consume(ctx, "", &ConsumeOptions{Ordering: -1})),
		"unknown overflow":   failure(node.Subscribe(ctx, "x", &SubscribeOptions{Overflow: -1})),
		"comma in a label":   failure(node.Campaign(ctx, "e", &CampaignOptions{Labels: []string{"a=b,c=d"}})),
		"empty peer":         failure(Open(Options{DataDir: tempDir(t), Join: []string{""}})),
		"long backoff":       failure(q.Push(ctx, nil, &JobOptions{Backoff: 1000 * time.Hour})),
	} {
		t.Run(name, func(t *testing.T) { is(t, err, ErrInvalid) })
	}
}

func TestNumbersThatDoNotFitAreRefusedByName(t *testing.T) {
	ctx, node := start(t)
	b, s, q := must(node.Bucket(ctx, "b", "kind=durable")), must(node.Stream(ctx, "s", "")), node.Queue("q")
	refused := func(name string, err error) {
		t.Helper()
		_, field, _ := strings.Cut(name, ".")
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), field+" is ") {
			t.Errorf("%s: got %v, want ErrInvalid with the field's name", name, err)
		}
	}
	open := func(o Options) error {
		o.DataDir = tempDir(t)
		return failure(Open(o))
	}
	consume := func(o ConsumeOptions) error { return failure(s.Consume(ctx, "", &o)) }
	push := func(o JobOptions) error { return failure(q.Push(ctx, nil, &o)) }
	for _, d := range []time.Duration{-time.Second, 60 * 24 * time.Hour} {
		for name, err := range map[string]error{
			"Options.Timeout":           open(Options{Timeout: d}),
			"Options.Lease":             open(Options{Lease: d}),
			"Options.StoreLease":        open(Options{StoreLease: d}),
			"Options.ShutdownUpload":    open(Options{ShutdownUpload: d}),
			"Options.LuaTime":           open(Options{LuaTime: d}),
			"ConsumeOptions.AckTimeout": consume(ConsumeOptions{AckTimeout: d}),
			"ConsumeOptions.Backoff":    consume(ConsumeOptions{Backoff: d}),
			"ConsumeOptions.MaxBackoff": consume(ConsumeOptions{MaxBackoff: d}),
			"JobOptions.Backoff":        push(JobOptions{Backoff: d}),
			"JobOptions.Timeout":        push(JobOptions{Timeout: d}),
			"LoaderOptions.Timeout":     failure(b.Loader(nil, &LoaderOptions{Timeout: d})),
			"WriteBehindOptions.Delay":  failure(b.WriteBehind("w", nil, &WriteBehindOptions{Delay: d})),
		} {
			refused(name, err)
		}
	}
	if math.MaxInt == math.MaxInt32 {
		return // Every int fits in a C int.
	}
	for _, n := range []int{math.MinInt, math.MaxInt} {
		for name, err := range map[string]error{
			"Options.Expect":               open(Options{Expect: n}),
			"ConsumeOptions.MaxAttempts":   consume(ConsumeOptions{MaxAttempts: n}),
			"ConsumeOptions.Prefetch":      consume(ConsumeOptions{Prefetch: n}),
			"JobOptions.MaxAttempts":       push(JobOptions{MaxAttempts: n}),
			"LockOptions.Permits":          failure(node.Lock(ctx, "l", &LockOptions{Permits: n})),
			"SubscribeOptions.BufferBytes": failure(node.Subscribe(ctx, "x", &SubscribeOptions{BufferBytes: n})),
			"LoaderOptions.MaxConcurrency": failure(b.Loader(nil, &LoaderOptions{MaxConcurrency: n})),
			"WriteBehindOptions.BatchSize": failure(b.WriteBehind("w", nil, &WriteBehindOptions{BatchSize: n})),
			"QueueLimits.Concurrency":      q.SetLimits(ctx, QueueLimits{Concurrency: n}),
			"QueueLimits.Rate":             q.SetLimits(ctx, QueueLimits{Rate: n}),
			"QueueLimits.KeyConcurrency":   q.SetLimits(ctx, QueueLimits{KeyConcurrency: n}),
			"QueueLimits.KeyRate":          q.SetLimits(ctx, QueueLimits{KeyRate: n}),
		} {
			refused(name, err)
		}
	}
}

func TestTTLLongerThanDurationSaturates(t *testing.T) {
	ctx, node := start(t)
	b := must(node.Bucket(ctx, "b", "kind=durable ttl=146000d"))
	must(b.Put(ctx, "k", nil))
	if ttl := must(b.Get(ctx, "k")).TTL; ttl < 290*365*24*time.Hour {
		t.Errorf("a TTL of 400 years is reported as %v", ttl)
	}
}
