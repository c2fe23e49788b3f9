package mycorrizal

import (
	"testing"
	"time"
)

func TestPolicies(t *testing.T) {
	ctx, node := start(t)
	const kind = "persistence"
	const source = `return { kind = "persistence", doc = "Uploads every second.",
		plan = function() return { every_ms = 1000, snapshot_segments = 64, retain_ms = 600000 } end,
		examples = { { given = { septum = "carts", hyphae = 64 }, expect = function() end } } }`
	is(t, failure(node.ApplyPolicy(ctx, kind, "broken", "return 1", nil)), ErrPolicy)
	is(t, failure(node.RollbackPolicy(ctx, kind, nil)), ErrNotFound)
	options := &PolicyOptions{Author: "ann", Reason: "why", IfVersion: BuiltInPolicy}
	first := must(node.ApplyPolicy(ctx, kind, "first", source, options))
	is(t, failure(node.ApplyPolicy(ctx, kind, "late", source, options)), ErrConflict)
	second := must(node.ApplyPolicy(ctx, kind, "second", source, &PolicyOptions{IfVersion: first}))
	is(t, failure(node.RollbackPolicy(ctx, kind, &RollbackOptions{IfVersion: first})), ErrConflict)
	third := must(node.RollbackPolicy(ctx, kind, &RollbackOptions{Failed: second}))
	must(node.RollbackPolicy(ctx, kind, &RollbackOptions{To: BuiltInPolicy}))

	history := must(node.Policies(ctx))
	for i := range history {
		equal(t, time.Since(history[i].Time).Round(time.Hour), 0)
		history[i].Time = time.Time{}
	}
	equal(t, history[:3], []Policy{
		{Kind: kind, Name: "first", Source: source, Version: first, Author: "ann", Reason: "why"},
		{Kind: kind, Name: "second", Source: source, Version: second, Author: "n1"},
		{Kind: kind, Name: "first", Source: source, Version: third, Author: "n1", Restores: first, Failed: second},
	})
	equal(t, history[3].Active && history[3].Source == "", true)
}
