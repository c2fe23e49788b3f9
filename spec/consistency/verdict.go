package main

// The findings of a checker, and the check of real-time order that several checkers use.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// circumstances has what the checkers know about a run, besides the history of their workload.
type circumstances struct {
	lossySepta    map[string]bool // These may lose acknowledged writes.
	clocksChanged bool
	survivors     map[string]bool // The processes that ran until the end.
}

// findings maps each kind of anomaly to the evidence for its occurrences.
type findings map[string][]string

type verdict struct {
	circumstances
	workload  string
	anomalies findings
	permitted findings // What the manual allows under the run's faults.
}

func judge(workload string, events history, c circumstances) *verdict {
	v := &verdict{circumstances: c, workload: workload, anomalies: findings{}, permitted: findings{}}
	workloads[workload].check(v, events)
	return v
}

func (v *verdict) fail(kind string, evidence ...any) { v.failUnless(false, kind, evidence...) }

func (v *verdict) permit(kind string, evidence ...any) { v.failUnless(true, kind, evidence...) }

// failUnlessLossy reports an anomaly that the loss of acknowledged writes would explain.
func (v *verdict) failUnlessLossy(septum, kind string, evidence ...any) {
	v.failUnless(v.lossySepta[septum], kind, evidence...)
}

func (v *verdict) failUnless(isPermitted bool, kind string, evidence ...any) {
	list := v.anomalies
	if isPermitted {
		list = v.permitted
	}
	kind = v.workload + ": " + kind
	list[kind] = append(list[kind], strings.TrimSpace(fmt.Sprintln(evidence...)))
}

// A regression is an event that began after an event with a higher version had ended.
type regression struct{ first, second *event }

// findRegressions compares each event of `later` with the events of `earlier` that ended more than
// `slack` before it began.
func findRegressions(earlier, later history, slack time.Duration) (found []regression) {
	earlier = slices.Clone(earlier)
	slices.SortFunc(earlier, func(a, b *event) int { return cmp.Compare(a.End, b.End) })
	var highest *event
	for _, e := range later {
		for ; len(earlier) > 0 && earlier[0].End+slack < e.Start; earlier = earlier[1:] {
			if highest == nil || earlier[0].Version > highest.Version {
				highest = earlier[0]
			}
		}
		if highest != nil && e.Version < highest.Version {
			found = append(found, regression{highest, e})
		}
	}
	return found
}

func (r regression) String() string { return fmt.Sprint(r.first, " and then ", r.second) }
