package main

// probe: measures how long faults stop writes. It has no checker, because the times depend on the
// machine's load.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	probeKeyCount = 4
	probeInterval = 50 * time.Millisecond
	probeTimeout  = time.Second
	writeGapMin   = 150 * time.Millisecond // Shorter gaps are not recorded.
)

var probeWorkload = workload{septa: []string{"durable"}, start: startProbes}

func startProbes(h *host) {
	if h.Idle {
		return
	}
	for i := range probeKeyCount {
		h.startCaller(0, h.probe(fmt.Sprint("probe", i)))
	}
}

// probe records each period in which the key accepted no write from this node.
func (h *host) probe(key string) func(context.Context) {
	var lastSuccess time.Duration
	return func(context.Context) {
		ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
		defer cancel()
		if _, err := h.buckets["durable"].Put(ctx, key, nil); err == nil {
			if lastSuccess != 0 && now()-lastSuccess > writeGapMin {
				h.note(event{Workload: "probe", Op: "gap", Key: key, Start: lastSuccess})
			}
			lastSuccess = now()
		}
		time.Sleep(probeInterval)
	}
}

// longestWriteGaps attributes each gap to the last fault that began before it. It omits the gaps
// of a fault's own victims.
func longestWriteGaps(gaps, injected history) map[string]time.Duration {
	const recoveryTime = 2 * time.Second
	longest := map[string]time.Duration{}
	for _, gap := range gaps {
		node, _, _ := strings.Cut(gap.Process, ".")
		wasVictim := slices.ContainsFunc(injected, func(f *event) bool {
			return f.Start < gap.End && gap.Start < f.End+recoveryTime && slices.Contains(f.Victims, node)
		})
		earlier := injected.where(func(f *event) bool { return f.Start < gap.Start+writeGapMin })
		if !wasVictim && len(earlier) > 0 {
			cause := earlier[len(earlier)-1].Op
			longest[cause] = max(longest[cause], gap.End-gap.Start)
		}
	}
	return longest
}
