package main

// The scenarios: which cluster runs which workloads under which faults.

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

type scenario struct {
	tuning
	Name      string
	Nodes     int
	Replicas  int
	MinInSync int
	TLS       bool
	Lease     time.Duration
	TxnRead   string   // The option `read` of the septum txn.
	Idle      bool     // The callers rest regularly, so that the cluster enters its idle mode.
	Loads     []string // The names of the workloads.
	Faults    string   // Lists of faults, separated by "+", which run concurrently.
	Plant     bool     // Errors are planted in the history, to test the checkers.
}

// tuning has the settings that the command line gives to every scenario.
type tuning struct {
	Duration time.Duration // How long faults are injected.
	Rest     time.Duration // The longest time between two faults.
	Kills    int
	Shards   int
	Pace     float64 // A factor for the pauses between calls.
}

const plannedChanges = "reshard,reshard,sharding,drain,alter,placement,transfer"

var suite = []scenario{
	{Name: "planned", Nodes: 3, Replicas: 1, MinInSync: 1, Plant: true,
		Faults: plannedChanges + ",close,grow"},
	{Name: "crashes", Nodes: 3, Replicas: 2, MinInSync: 1, TLS: true, TxnRead: "near",
		Faults: "kill,bounce,pause,stutter,killall"},
	{Name: "network", Nodes: 5, Replicas: 2, MinInSync: 2,
		Faults: "isolate,split,deaf,mute,link,oneway,chain,reset"},
	{Name: "mixed", Nodes: 3, Replicas: 1, MinInSync: 1,
		Faults: "kill,pause,isolate,oneway,clock+" + plannedChanges + ",lease"},
	{Name: "failover", Nodes: 3, Replicas: 1, MinInSync: 1, Plant: true,
		Loads: []string{"failover", "probe"}},
}

func (s scenario) describe() string {
	injected := fmt.Sprintf("%v of the faults %s", s.Duration, s.Faults)
	if s.runs("failover") {
		injected = fmt.Sprintf("%d kills of a primary", s.Kills)
	}
	return fmt.Sprintf("%d nodes, replicas=%d, min_in_sync=%d, tls=%v, %s",
		s.Nodes, s.Replicas, s.MinInSync, s.TLS, injected)
}

func (s scenario) runs(workload string) bool { return slices.Contains(s.Loads, workload) }

func (s scenario) faultNames() []string {
	return strings.FieldsFunc(s.Faults, func(r rune) bool { return r == ',' || r == '+' })
}

func (s scenario) changesClocks() bool { return slices.Contains(s.faultNames(), "clock") }

// lossySepta returns the septa that may lose acknowledged writes under the scenario's faults.
func (s scenario) lossySepta() map[string]bool {
	worst := losesNothing
	for _, name := range s.faultNames() {
		worst = max(worst, faults[name].loss)
	}
	return map[string]bool{
		"cache":      worst >= losesCacheWrites,
		"cachenear":  worst >= losesCacheWrites,
		"replicated": worst >= losesUnsyncedWrites,
	}
}

// septa returns the names of the septa that the scenario's workloads use.
func (s scenario) septa() (names []string) {
	for _, name := range s.Loads {
		names = append(names, workloads[name].septa...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
