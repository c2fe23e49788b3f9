package main

// The tables of workloads and septa.

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

type workload struct {
	septa     []string
	start     func(*host) // Starts the callers on each host. May be nil.
	readFinal func(*host) // Records the state of the healed cluster, on one host. May be nil.
	check     func(*verdict, history)
}

var workloads = map[string]workload{
	"durable":    registerWorkload("durable"),
	"replicated": registerWorkload("replicated"),
	"cache":      registerWorkload("cache"),
	"local":      registerWorkload("local"),
	"near":       registerWorkload("near"),
	"cachenear":  registerWorkload("cachenear"),
	"own":        ownWorkload,
	"set":        setWorkload,
	"counter":    counterWorkload,
	"ttl":        ttlWorkload,
	"bank":       bankWorkload,
	"list":       listWorkload,
	"outbox":     outboxWorkload,
	"watch":      watchWorkload,
	"lock":       lockWorkload,
	"scan":       scanWorkload,
	"failover":   failoverWorkload,
	"probe":      probeWorkload,
}

// defaultWorkloads omits failover, which brings its own faults.
func defaultWorkloads() []string {
	names := slices.Sorted(maps.Keys(workloads))
	return slices.DeleteFunc(names, func(name string) bool { return name == "failover" })
}

var septumOptions = map[string]string{
	"durable":    "kind=durable",
	"replicated": "kind=durable level=replicated",
	"cache":      "kind=cache",
	"local":      "kind=durable read=local",
	"near":       "kind=durable read=near",
	"cachenear":  "kind=cache read=near",
	"txn":        "kind=durable",
	"outbox":     "kind=durable",
	"watch":      "kind=durable",
	"fence":      "kind=durable",
	"scan":       "kind=durable",
}

func isCache(septum string) bool         { return strings.Contains(septumOptions[septum], "kind=cache") }
func hasRelaxedReads(septum string) bool { return strings.Contains(septumOptions[septum], "read=") }

func (s scenario) septumSpec(name string) string {
	spec := fmt.Sprintf("%s shards=%d replicas=%d", septumOptions[name], s.Shards, s.Replicas)
	if !isCache(name) {
		spec += fmt.Sprintf(" min_in_sync=%d", s.MinInSync)
	}
	if name == "txn" && s.TxnRead != "" {
		spec += " read=" + s.TxnRead
	}
	return spec
}
