package mycorrizal

import (
	"context"
	"iter"
	"testing"
	"time"
)

// overtake appends records up to offset 5 to a stream that has one record and retains only one.
func overtake(t *testing.T, ctx context.Context, s *Stream) {
	for range 4 {
		must(s.Append(ctx, "x", nil, nil))
	}
	eventually(t, "retention", func() bool {
		for record, err := range s.Follow(ctx, 0, FromOldest()) {
			return must(record, err).Offset == 5
		}
		return false
	})
}

func follow(t *testing.T, ctx context.Context, s *Stream, start Start) func() (Record, error) {
	next, stop := iter.Pull2(s.Follow(ctx, 0, start))
	t.Cleanup(stop)
	return func() (Record, error) {
		record, err, _ := next()
		return record, err
	}
}

func TestFollowReportsRetention(t *testing.T) {
	ctx, node := start(t)
	s := must(node.Stream(ctx, "s", "entries=1"))
	must(s.Append(ctx, "x", nil, nil))
	next := follow(t, ctx, s, FromOldest())
	equal(t, must(next()).Offset, 1)
	overtake(t, ctx, s)
	is(t, failure(next()), ErrMissed)
	equal(t, must(next()).Offset, 5)
	is(t, failure(follow(t, ctx, s, FromOffset(4))()), ErrMissed)
	equal(t, must(follow(t, ctx, s, FromOffset(0))()).Offset, 5)
}

func TestFollowIgnoresCompaction(t *testing.T) {
	ctx, node := start(t)
	s := must(node.Stream(ctx, "s", "per_subject=1"))
	defer must(s.Consume(ctx, "g", nil)).Close() // The state of the partition then includes a group.
	for _, subject := range []string{"a", "b", "b"} {
		must(s.Append(ctx, subject, nil, nil))
	}
	eventually(t, "compaction", func() bool { return must(follow(t, ctx, s, FromOffset(2))()).Offset == 3 })
}

// A read that outlived its deadline would hold memory, and one of the partition's places for waiting readers.
func TestFollowLeavesNoReadAfterItsDeadline(t *testing.T) {
	ctx, node := start(t)
	s := must(node.Stream(ctx, "s", ""))
	must(s.Append(ctx, "x", nil, nil))
	calls := func() int {
		node.events.mu.Lock()
		defer node.events.mu.Unlock()
		return len(node.events.receivers)
	}
	before, began := calls(), time.Now()
	is(t, failure(first(briefly(t), s, 0, FromNext())), context.DeadlineExceeded)
	eventually(t, "the end of the read", func() bool { return calls() == before })
	equal(t, time.Since(began) < pollMillis*time.Millisecond*9/10, true)
}

func TestEmptyPageKeepsAFutureStart(t *testing.T) {
	for _, future := range []Start{FromOffset(100), FromTime(time.Now().Add(time.Hour))} {
		equal(t, future.afterPage(0, 7), future)
		equal(t, future.afterPage(1, 101), FromOffset(101))
	}
	equal(t, FromNext().afterPage(0, 7), FromOffset(7))
}

func TestConsumeReportsRetention(t *testing.T) {
	ctx, node := start(t)
	for name, group := range map[string]string{"named": "g", "private": ""} {
		s := must(node.Stream(ctx, name, "entries=1"))
		records := must(s.Consume(ctx, group, &ConsumeOptions{AckTimeout: limit}))
		must(s.Append(ctx, "x", nil, nil))
		overtake(t, ctx, s)
		is(t, failure(records.Next(ctx)), ErrMissed)
		equal(t, must(records.Next(ctx)).Offset, 5)
		is(t, failure(records.Next(briefly(t))), context.DeadlineExceeded)
		records.Close()
	}
}
