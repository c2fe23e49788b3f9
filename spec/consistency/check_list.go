package main

// Checks that the transactions of the workload list are strictly serializable: the graph of their
// write-read, read-write and real-time dependencies has no cycle.

import (
	"slices"
	"sort"
)

// A graph maps each event to those that must follow it.
type graph map[*event]history

// An element is one state of a key, named by the transaction that wrote it.
type element struct {
	key    string
	writer int64
}

func checkLists(v *verdict, events history) {
	committed := findCommitted(v, events)
	dependencies := graph{}
	dependencies.addDataEdges(v, committed)
	dependencies.addRealTimeEdges(committed)
	for _, cycle := range dependencies.findCycles(committed) {
		transactions := cycle.where(func(e *event) bool { return e.Workload != "" })
		v.fail("dependency cycle", transactions[:min(len(transactions), 6)])
	}
}

func indexByID(events history) map[int64]*event {
	index := map[int64]*event{}
	for _, e := range events {
		if e.ID != 0 {
			index[e.ID] = e
		}
	}
	return index
}

// findCommitted returns the acknowledged transactions, and those whose writes a committed one read.
func findCommitted(v *verdict, events history) history {
	writers, isCommitted := indexByID(events), map[*event]bool{}
	for pending := events.where(isSuccess); len(pending) > 0; pending = pending[1:] {
		e := pending[0]
		if isCommitted[e] {
			continue
		}
		isCommitted[e] = true
		for key, id := range e.Reads {
			if id == 0 {
				continue
			}
			if writer := writers[id]; writer != nil && mayHaveCommitted(writer) && slices.Contains(writer.Keys, key) {
				pending = append(pending, writer)
			} else {
				v.fail("read an aborted write", e, writer)
			}
		}
	}
	return events.where(func(e *event) bool { return isCommitted[e] })
}

// addDataEdges orders each reader of an element after its writer, and before the one that replaced it.
func (g graph) addDataEdges(v *verdict, committed history) {
	writers, replacers := indexByID(committed), map[element]*event{}
	for _, e := range committed {
		for _, key := range e.Keys {
			replaced := element{key, e.Reads[key]}
			if other := replacers[replaced]; other != nil {
				v.fail("lost update", other, e)
			}
			replacers[replaced] = e
		}
	}
	for _, e := range committed {
		for key, id := range e.Reads {
			if writer := writers[id]; writer != nil {
				g[writer] = append(g[writer], e)
			}
			if replacer := replacers[element{key, id}]; replacer != nil && replacer != e {
				g[e] = append(g[e], replacer)
			}
		}
	}
}

// addRealTimeEdges orders each acknowledged transaction before all that began later. To avoid a
// quadratic number of edges, it adds a chain of empty events, one for the start of each transaction.
func (g graph) addRealTimeEdges(committed history) {
	starts := make(history, len(committed))
	for i, e := range committed {
		starts[i] = &event{}
		g[starts[i]] = history{e}
		if i > 0 {
			g[starts[i-1]] = append(g[starts[i-1]], starts[i])
		}
	}
	for _, e := range committed.where(isSuccess) {
		next := sort.Search(len(committed), func(i int) bool { return committed[i].Start > e.End })
		if next < len(committed) {
			g[e] = append(g[e], starts[next])
		}
	}
}

// findCycles makes a depth-first search from each root.
func (g graph) findCycles(roots history) (cycles []history) {
	isVisited, isOnPath := map[*event]bool{}, map[*event]bool{}
	var path history
	var visit func(*event)
	visit = func(e *event) {
		if isOnPath[e] {
			cycles = append(cycles, slices.Clone(path[slices.Index(path, e):]))
		}
		if isVisited[e] {
			return
		}
		isVisited[e], isOnPath[e] = true, true
		path = append(path, e)
		for _, later := range g[e] {
			visit(later)
		}
		isOnPath[e] = false
		path = path[:len(path)-1]
	}
	for _, e := range roots {
		visit(e)
	}
	return cycles
}
