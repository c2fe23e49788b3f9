package main

// Faults that drop packets or reset connections.

import (
	"fmt"
	"slices"
	"time"
)

// The nftables statements for the affected packets.
const (
	dropAll      = "drop"
	dropAFifth   = "numgen random mod 100 < 20 drop"
	replyWithRST = "meta l4proto tcp reject with tcp reset"
)

// disturb applies a statement to the packets of the affected links, for a while.
func (f *injection) disturb(duration time.Duration, statement string, isAffected func(from, to int) bool) {
	f.event.Detail = fmt.Sprint("nodes in the order ", f.order)
	for _, to := range f.membersAndSpare() {
		var rules []string
		for _, from := range f.membersAndSpare() {
			if from != to && isAffected(from, to) {
				rules = append(rules, "ip saddr "+address(from)+" "+statement)
			}
		}
		if rules != nil {
			filterInput(to, rules...)
			defer filterInput(to)
		}
	}
	time.Sleep(duration)
}

func (f *injection) isLinkOfTarget(from, to int) bool { return from == f.target || to == f.target }

func (f *injection) isLinkToPeer(from, to int) bool {
	return f.isLinkOfTarget(from, to) && (from == f.peer || to == f.peer)
}

func isolateNode(f *injection) {
	f.markVictims(f.target)
	f.disturb(between(200*time.Millisecond, 6*time.Second), dropAll, f.isLinkOfTarget)
}

func splitCluster(f *injection) {
	minority := f.order[:(f.Nodes-1)/2]
	f.markVictims(minority...)
	f.disturb(between(time.Second, 7*time.Second), dropAll, func(from, to int) bool {
		return slices.Contains(minority, from) != slices.Contains(minority, to)
	})
}

func dropInput(f *injection) {
	f.markVictims(f.target)
	f.disturb(between(time.Second, 6*time.Second), dropAll, func(_, to int) bool { return to == f.target })
}

func dropOutput(f *injection) {
	f.markVictims(f.target)
	f.disturb(between(time.Second, 6*time.Second), dropAll, func(from, _ int) bool { return from == f.target })
}

func breakLink(f *injection) {
	f.disturb(between(5*time.Second, 9*time.Second), dropAll, f.isLinkToPeer)
}

func breakLinkOneWay(f *injection) {
	f.disturb(between(5*time.Second, 9*time.Second), dropAll, func(from, to int) bool {
		return from == f.target && to == f.peer
	})
}

// leaveOnlyChain lets each node reach only its neighbours in a line.
func leaveOnlyChain(f *injection) {
	f.disturb(between(6*time.Second, 10*time.Second), dropAll, func(from, to int) bool {
		distance := slices.Index(f.order, from) - slices.Index(f.order, to)
		return distance < -1 || distance > 1
	})
}

func resetConnections(f *injection) {
	f.disturb(between(50*time.Millisecond, 2*time.Second), replyWithRST, f.isLinkToPeer)
}

func dropSomePackets(f *injection) {
	f.markVictims(f.target)
	f.disturb(between(3*time.Second, 6*time.Second), dropAFifth, f.isLinkOfTarget)
}
