package main

// The table of faults, and what all of them share.

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"time"
)

// A loss states which acknowledged writes the manual allows a fault to lose.
type loss int

const (
	losesNothing        loss = iota
	losesCacheWrites         // The fault can cause a failover.
	losesUnsyncedWrites      // It can also end all copies of a write at level=replicated.
)

// A fault's function returns once the fault has ended.
type fault struct {
	inject func(*injection)
	loss   loss
}

var faults = map[string]fault{
	"none": {func(*injection) { time.Sleep(2 * time.Second) }, losesNothing},

	"kill":     {killNode, losesUnsyncedWrites},
	"bounce":   {bounceNode, losesUnsyncedWrites},
	"killall":  {killMajority, losesUnsyncedWrites},
	"wipe":     {wipeNode, losesUnsyncedWrites},
	"pause":    {pauseNode, losesCacheWrites},
	"pauseall": {pauseMajority, losesCacheWrites},
	"stutter":  {stutterNode, losesCacheWrites},
	"close":    {closeNode, losesNothing},

	"isolate": {isolateNode, losesCacheWrites},
	"split":   {splitCluster, losesCacheWrites},
	"deaf":    {dropInput, losesCacheWrites},
	"mute":    {dropOutput, losesCacheWrites},
	"link":    {breakLink, losesCacheWrites},
	"oneway":  {breakLinkOneWay, losesCacheWrites},
	"chain":   {leaveOnlyChain, losesCacheWrites},
	"reset":   {resetConnections, losesCacheWrites},
	"lossy":   {dropSomePackets, losesCacheWrites},

	"clock": {shiftClock, losesNothing},

	"reshard":   {reshardSeptum, losesNothing},
	"sharding":  {changeSharding, losesNothing},
	"drain":     {drainNode, losesNothing},
	"grow":      {addAndRemoveNode, losesNothing},
	"alter":     {alterSeptum, losesNothing},
	"placement": {changePlacement, losesNothing},
	"transfer":  {transferLeadership, losesNothing},
	"lease":     {changeLease, losesCacheWrites},
}

// An injection is one occurrence of a fault.
type injection struct {
	*cluster
	event  *event
	order  []int // All members, in random order.
	target int   // The first of them, which most faults affect.
	peer   int   // The second: the other end of a link, and the node that receives pulse commands.
}

func (c *cluster) inject(name string) {
	order := c.shuffleMembers()
	f := &injection{cluster: c, order: order, target: order[0], peer: order[1]}
	f.event = &event{Workload: "fault", Op: name, Start: now(), Result: succeeded}
	faults[name].inject(f)
	f.event.End = now()
	c.journal.add(f.event)
}

// markVictims records the nodes that the fault may keep from serving their own callers.
func (f *injection) markVictims(nodes ...int) {
	for _, n := range nodes {
		f.event.Victims = append(f.event.Victims, nodeName(n))
	}
}

var consensusLeader = regexp.MustCompile(`(?m)^nodosum\s+n(\d+)`)

// shuffleMembers often puts the consensus leader first, because its failures are the hardest.
func (c *cluster) shuffleMembers() []int {
	nodes := c.members()
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	if rand.IntN(5) >= 2 {
		return nodes
	}
	output, _ := c.pulse(nodes[0], "leaders") // If the node is down, the order stays random.
	if match := consensusLeader.FindStringSubmatch(output); match != nil {
		if i := slices.Index(nodes, must(strconv.Atoi(match[1]))); i > 0 {
			nodes[0], nodes[i] = nodes[i], nodes[0]
		}
	}
	return nodes
}
