package main

// Faults that kill, pause or close processes.

import (
	"os"
	"syscall"
	"time"
)

func (f *injection) allOrMajority() []int { return f.order[:pick(f.Nodes, f.Nodes/2+1)] }

func randomDowntime() time.Duration { return between(200*time.Millisecond, 4*time.Second) }

func killNode(f *injection)     { f.killAndRestart(randomDowntime(), f.target) }
func bounceNode(f *injection)   { f.killAndRestart(0, f.target) }
func killMajority(f *injection) { f.killAndRestart(randomDowntime(), f.allOrMajority()...) }

func (f *injection) killAndRestart(downtime time.Duration, nodes ...int) {
	f.markVictims(nodes...)
	concurrently(nodes, f.kill)
	time.Sleep(downtime)
	concurrently(nodes, f.start)
}

func wipeNode(f *injection) {
	f.markVictims(f.target)
	f.kill(f.target)
	mustSucceed(os.RemoveAll(f.dataDir(f.target)))
	sleepBetween(0, 2*time.Second)
	f.startAndWait(f.target)
	time.Sleep(3 * time.Second) // Lets the node regain its replicas before the next fault.
}

func closeNode(f *injection) {
	f.markVictims(f.target)
	f.ask(f.target, commandClose)
	sleepBetween(0, time.Second)
	f.startAndWait(f.target)
}

func pauseNode(f *injection)     { f.pauseOnce(f.target) }
func pauseMajority(f *injection) { f.pauseOnce(f.allOrMajority()...) }

func (f *injection) pauseOnce(nodes ...int) {
	f.markVictims(nodes...)
	f.signal(syscall.SIGSTOP, nodes...)
	sleepBetween(100*time.Millisecond, pick(500*time.Millisecond, 2*time.Second, 5*time.Second))
	f.signal(syscall.SIGCONT, nodes...)
}

func stutterNode(f *injection) {
	f.markVictims(f.target)
	for range 12 {
		f.signal(syscall.SIGSTOP, f.target)
		sleepBetween(50*time.Millisecond, 400*time.Millisecond)
		f.signal(syscall.SIGCONT, f.target)
		sleepBetween(5*time.Millisecond, 100*time.Millisecond)
	}
}
