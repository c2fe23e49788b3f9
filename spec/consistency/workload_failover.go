package main

// failover: all nodes increment counters at full speed while a primary is killed. The surviving
// nodes must get no error, and their sums must be exact.
//
// Nobody learns the results of the calls that a killed node had in flight, and their number could
// hide an increment that was lost or applied twice. So each kill has a round with new keys, in which
// the survivors share one set of keys, and the node that will be killed has another.

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

const (
	failoverSeptum  = "durable"
	failoverThreads = 16 // On each node.
	failoverKeys    = 16 // In each set.
)

var failoverWorkload = workload{
	septa:     []string{failoverSeptum},
	readFinal: scanFinal("failover", "sum.", failoverSeptum),
	check:     checkFailover,
}

// beginRound starts the threads of a host. It returns a function that waits for their last calls.
func (h *host) beginRound(prefix string) (end func()) {
	var isOver atomic.Bool
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		concurrently(make([]struct{}, failoverThreads), func(struct{}) {
			for !isOver.Load() {
				h.incrementOnce(anyKey(prefix, failoverKeys))
			}
		})
	}()
	return func() {
		isOver.Store(true)
		<-finished
	}
}

// incrementOnce has the library's default timeout, and does not retry.
func (h *host) incrementOnce(key string) {
	e := h.begin(event{Workload: "failover", Op: "incr", Key: key})
	var err error
	e.Value, err = h.buckets[failoverSeptum].Increment(context.Background(), key, 1)
	h.end(e, err)
}

func (c *cluster) killPrimaries() {
	for round := range c.Kills {
		primaries := c.awaitPrimaries()
		if len(c.problems()) > 0 {
			return
		}
		c.killDuringRound(round, pick(primaries...))
	}
}

func (c *cluster) killDuringRound(round, victim int) {
	concurrently(c.members(), func(n int) {
		owners := "survivors"
		if n == victim {
			owners = "victim"
		}
		c.ask(n, fmt.Sprintf("%s sum.%d.%s.", commandBeginRound, round, owners))
	})
	sleepBetween(50*time.Millisecond, 150*time.Millisecond)

	kill := &event{Workload: "fault", Op: "kill", Victims: []string{nodeName(victim)}, Start: now()}
	c.kill(victim)
	sleepBetween(0, 600*time.Millisecond) // The node may return before or after the failover.
	c.start(victim)
	kill.setResult(nil)
	c.journal.add(kill)

	survivors := slices.DeleteFunc(c.members(), func(n int) bool { return n == victim })
	concurrently(survivors, func(n int) { c.ask(n, commandEndRound) })
	c.ask(victim, commandAwaitWorkloads)
	c.ask(victim, commandAwaitReady)
}

// awaitPrimaries returns the primary of each shard, once all shards can survive the next kill.
func (c *cluster) awaitPrimaries() (primaries []int) {
	c.waitUntil("all replicas are in sync", func() bool {
		var shards []struct {
			Primary string
			InSync  []string `json:"in_sync"`
		}
		output, err := c.pulse(1, "hyphae", "--septum", failoverSeptum, "--json")
		if err != nil || json.Unmarshal([]byte(output), &shards) != nil {
			return false
		}
		primaries = nil
		for _, shard := range shards {
			for _, n := range c.members() {
				if shard.Primary == nodeName(n) && len(shard.InSync) > c.Replicas {
					primaries = append(primaries, n)
				}
			}
		}
		return len(primaries) == c.Shards
	})
	return primaries
}

func checkFailover(v *verdict, events history) {
	final, isKnown := events.finalValues(failoverSeptum)
	if !isKnown {
		v.fail("the final values are missing")
		return
	}
	for _, increments := range groupBy(events.ofOp("incr"), byKey) {
		checkSum(v, increments, final[increments[0].Key])
	}
}

// checkSum requires distinct results from 1 to the sum. Only a call of a killed process may lack
// one, so on the survivors' keys, the results are exactly these numbers.
func checkSum(v *verdict, increments history, sum int64) {
	var acknowledged, interrupted int64
	receivers := map[int64]*event{}
	for _, e := range increments {
		switch {
		case e.End == never:
			interrupted++
		case !isSuccess(e):
			v.fail("an increment returned an error", e)
		default:
			acknowledged++
			if e.Value < 1 || e.Value > sum || receivers[e.Value] != nil {
				v.fail("an increment returned a wrong result", e, "with the final sum", sum)
			}
			receivers[e.Value] = e
		}
	}
	if sum < acknowledged || sum > acknowledged+interrupted {
		v.fail("wrong sum", fmt.Sprintf("%s is %d after %d acknowledged and %d interrupted increments",
			increments[0].Key, sum, acknowledged, interrupted))
	}
}
