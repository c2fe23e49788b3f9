package mycorrizal

import (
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
