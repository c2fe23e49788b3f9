package main

// Changes that an operator makes.

import (
	"fmt"
	"os"
	"strings"
	"time"
)

// administer runs a pulse command. A concurrent fault or change can make it fail, which is only recorded.
func (f *injection) administer(arguments ...string) bool {
	f.event.Detail += "pulse " + strings.Join(arguments, " ") + "; "
	_, err := f.pulse(f.peer, arguments...)
	if err != nil {
		f.event.Result, f.event.Error = failed, err.Error()
	}
	return err == nil
}

func reshardSeptum(f *injection) {
	f.administer("septum", "reshard", pick(f.septa()...), "--shards", pick("1", "2", "3", "5", "8", "13"))
}

const shardingPolicy = `return {
  kind = "sharding", doc = "Varies the sharding of the septum scan.",
  shard = function(world) return world.septum == "scan" and { %s } or { strategy = "hash" } end,
  examples = { { given = { septum = "other", kind = "cache", hyphae = 4 }, expect = { strategy = "hash" } } },
}`

func changeSharding(f *injection) {
	strategy := pick(
		`strategy = "hash"`,
		`strategy = "hash", pins = { s02 = 0, s1 = 1, s11 = 2 }`,
		`strategy = "range", splits = { "s01", "s030", "s030.", "s07", "s1" }`)
	path := f.path("sharding.lua")
	mustSucceed(os.WriteFile(path, fmt.Appendf(nil, shardingPolicy, strategy), 0o644))
	if f.administer("policy", "apply", path) {
		f.administer("septum", "reshard", "scan", "--shards", pick("4", "5", "9"))
	}
}

func drainNode(f *injection) {
	f.administer("drain", nodeName(f.target))
	sleepBetween(0, time.Second)
	f.waitUntil("a drain is undone", func() bool { return f.administer("drain", nodeName(f.target), "--undo") })
}

func addAndRemoveNode(f *injection) {
	spare := f.spare()
	f.markVictims(spare)
	f.startAndWait(spare)
	sleepBetween(time.Second, 3*time.Second)
	f.administer("drain", nodeName(spare))
	f.ask(spare, commandClose)
	time.Sleep(time.Second)
	if f.administer("remove", nodeName(spare)) {
		mustSucceed(os.RemoveAll(f.dataDir(spare)))
	}
}

// alterSeptum changes only options that do not weaken what the checkers expect of the septum.
func alterSeptum(f *injection) {
	septum := pick(f.septa()...)
	changes := []string{"replicas=1", "replicas=2"}
	if hasRelaxedReads(septum) {
		changes = append(changes, "read=local", "read=near", "read=primary")
	} else if !isCache(septum) {
		changes = append(changes, "replica_reads=no", "replica_reads=yes", "min_in_sync=1", "min_in_sync=2")
	}
	f.administer("septum", "alter", septum, pick(changes...))
}

func changePlacement(f *injection) {
	f.administer("policy", "apply", "placement/"+pick("range", "rendezvous", "balanced", "weighted"))
}

func transferLeadership(f *injection) { f.administer("transfer", "nodosum", nodeName(f.target)) }

func changeLease(f *injection) { f.administer("lease", "set", pick("100ms", "300ms", "1s", "3s")) }
