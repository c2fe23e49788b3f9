package main

// Runs one scenario: starts the cluster, injects the faults, heals it, and reads its final state.

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const scenarioFile = "scenario.json"

// runScenario records the histories in dir. It returns the problems that need no history to be
// seen, such as a crash or a hang.
func runScenario(s scenario, dir string) []string {
	mustSucceed(os.WriteFile(filepath.Join(dir, scenarioFile), must(json.Marshal(s)), 0o644))
	c := newCluster(s, dir)
	defer c.destroy()
	concurrently(c.members(), c.startAndWait)
	if len(c.problems()) > 0 {
		return c.problems()
	}
	time.Sleep(time.Second)
	if s.runs("failover") {
		c.killPrimaries()
	} else {
		c.injectFaults()
		c.settle()
	}
	c.ask(1, commandReadFinal)
	c.saveDiagnostics()
	c.checkLocksAreReleased()
	return c.problems()
}

func readScenario(dir string) (s scenario) {
	mustSucceed(json.Unmarshal(must(os.ReadFile(filepath.Join(dir, scenarioFile))), &s))
	return s
}

func (c *cluster) injectFaults() {
	deadline := time.Now().Add(c.Duration)
	concurrently(strings.Split(c.Faults, "+"), func(list string) {
		for time.Now().Before(deadline) {
			c.inject(pick(strings.Split(list, ",")...))
			sleepBetween(c.Rest/4, c.Rest)
		}
	})
}

// settle stops the callers of the healed cluster, and lets watchers, consumers and workers finish.
func (c *cluster) settle() {
	const recoveryTime = 3 * time.Second // Longer than redeliveryTimeout.
	concurrently(c.members(), c.startAndWait)
	time.Sleep(recoveryTime)
	concurrently(c.members(), func(n int) { c.ask(n, commandStop) })
	time.Sleep(recoveryTime)
	if c.runs("outbox") {
		c.waitUntil("all jobs are done", func() bool {
			output, err := c.pulse(1, "-e", `return #jobs:list("jobs") == 0`)
			return err == nil && strings.Contains(output, "true")
		})
	}
}

// saveDiagnostics stores the output of pulse commands, or their errors, for the reader of a failed run.
func (c *cluster) saveDiagnostics() {
	for _, command := range []string{"doctor", "lag", "jobs", "locks", "hyphae", "lease", "metrics"} {
		output, err := c.pulse(1, command)
		if err != nil {
			output += err.Error()
		}
		mustSucceed(os.WriteFile(c.path(command+".txt"), []byte(output), 0o644))
	}
}

func (c *cluster) checkLocksAreReleased() {
	locks, err := c.pulse(1, "locks")
	if err != nil {
		c.addProblem("cannot list the locks: %v", err)
	} else if strings.Contains(locks, hotLockPrefix) || strings.Contains(locks, briefLockPrefix) {
		c.addProblem("a lock is still held after all callers have released theirs: %s", locks)
	}
}
