package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"time"

	"mycorrizal"
)

const (
	readyLimit = time.Minute
	awaitLimit = 30 * time.Second
)

// A testKit stands in for testing.TB. Its Fatal ends only the verb.
type testKit struct {
	*mycorrizal.TestCluster
	cleanup func()
}

type fatalError struct{ error }

var kit testKit

func (*testKit) Helper()            {}
func (k *testKit) Cleanup(f func()) { k.cleanup = f }
func (*testKit) Fatal(args ...any)  { panic(fatalError{errors.New(fmt.Sprint(args...))}) }

// control turns a function that uses the test kit into a verb.
func control(f func(c *call, index int)) verb {
	return func(c *call) (_ fields, err error) {
		defer func() {
			if cause := recover(); cause != nil {
				err = cause.(fatalError)
			}
		}()
		f(c, c.number("node")-1)
		return nil, nil
	}
}

// adopt lets other lines use a node once it is ready.
func adopt(index int, node *mycorrizal.Node) {
	ctx, cancel := context.WithTimeout(context.Background(), readyLimit)
	defer cancel()
	if err := node.WaitReady(ctx); err != nil {
		kit.Fatal(err)
	}
	locked(func() { nodes[index+1], runs[index+1] = node, runs[index+1]+1 })
}

func startCluster(c *call) (fields, error) {
	servers := c.number("nodes") - c.number("clients")
	kit.TestCluster = mycorrizal.NewTestCluster(&kit, options(mycorrizal.TestOptions{
		Nodes: c.number("nodes"), Store: c.has("store"), Timeout: readyLimit,
		Node: func(index int) mycorrizal.Options {
			o := mycorrizal.Options{Client: index >= servers, Timeout: c.duration("timeout"), Lease: c.duration("lease")}
			if !o.Client {
				o.Expect = servers
			}
			return o
		},
	}))
	clock.Store(kit.TestCluster)
	for index, node := range kit.Nodes {
		adopt(index, node)
	}
	return nil, nil
}

func (c *call) peers() []int {
	if !c.has("peer") {
		return nil
	}
	return []int{c.number("peer") - 1}
}

func await(c *call) (fields, error) {
	for deadline := time.Now().Add(awaitLimit); count(c.args["word"], 0) == 0; time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			return nil, mycorrizal.ErrTimeout
		}
	}
	return nil, nil
}

func doctor(c *call) (fields, error) {
	report, err := exec.Command("spec/model/ask-doctor", c.args["node"], c.args["word"]).Output()
	return fields{"json": string(report)}, err
}

func init() {
	maps.Copy(verbs, map[string]verb{
		"cluster": startCluster, "await": await, "doctor": doctor, "close": closeHandle,
		"start":    control(func(_ *call, index int) { adopt(index, kit.Restart(index)) }),
		"crash":    control(func(_ *call, index int) { kit.Crash(index) }),
		"cut":      control(func(c *call, index int) { kit.Cut(index, c.peers()...) }),
		"heal":     control(func(c *call, index int) { kit.Heal(index, c.peers()...) }),
		"store":    control(func(c *call, _ int) { kit.SetStoreAvailable(c.number("up") == 1) }),
		"settle":   control(func(*call, int) { kit.Settle() }),
		"advance":  control(func(c *call, _ int) { kit.Advance(c.duration("ms")) }),
		"sleep":    control(func(c *call, _ int) { time.Sleep(c.duration("ms")) }),
		"stop":     func(c *call) (fields, error) { return nil, c.node.Close() },
		"activate": func(c *call) (fields, error) { return nil, c.node.ActivateFeatures(c.ctx, false) },
	})
}
