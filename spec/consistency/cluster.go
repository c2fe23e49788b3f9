package main

// The controller's side of the host processes: starting, signalling and commanding them.

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// hangTimeout is longer than hostPatience, so that a host can first report why it is stuck.
const hangTimeout = hostPatience + 10*time.Second

// A cluster numbers its nodes from 1. The number after the last member is a spare node.
type cluster struct {
	scenario
	dir     string
	began   time.Duration
	journal *journal

	mutex       sync.Mutex
	running     map[int]*process
	startCounts map[int]int
	problemList []string
}

type process struct {
	name     string
	command  *exec.Cmd
	asking   sync.Mutex // Allows one command at a time.
	input    io.Writer
	replies  chan string
	exited   chan struct{}
	isKilled atomic.Bool
}

func newCluster(s scenario, dir string) *cluster {
	c := &cluster{scenario: s, dir: dir, began: now(), running: map[int]*process{}, startCounts: map[int]int{}}
	c.journal = openJournal(dir, "controller")
	c.createNetwork()
	for _, n := range c.membersAndSpare() {
		c.setClock(n, 0)
	}
	if c.TLS {
		c.createCertificates()
	}
	return c
}

func (c *cluster) destroy() {
	concurrently(c.membersAndSpare(), c.kill)
	c.deleteNetwork()
}

func nodeName(n int) string { return fmt.Sprint("n", n) }

func (c *cluster) members() (nodes []int) {
	for n := 1; n <= c.Nodes; n++ {
		nodes = append(nodes, n)
	}
	return nodes
}

func (c *cluster) spare() int              { return c.Nodes + 1 }
func (c *cluster) membersAndSpare() []int  { return append(c.members(), c.spare()) }
func (c *cluster) path(name string) string { return filepath.Join(c.dir, name) }
func (c *cluster) dataDir(n int) string    { return c.path(nodeName(n) + ".myco") }

func (c *cluster) addProblem(format string, arguments ...any) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.problemList = append(c.problemList, fmt.Sprintf(format, arguments...))
}

func (c *cluster) problems() []string {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return slices.Clone(c.problemList)
}

// process returns the process of node n, or nil if the node is not running.
func (c *cluster) process(n int) *process {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return c.running[n]
}

// start starts node n, unless it is running.
func (c *cluster) start(n int) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.running[n] != nil {
		return
	}
	c.startCounts[n]++
	config := hostConfig{
		scenario:    c.scenario,
		Node:        n,
		Incarnation: c.startCounts[n],
		Dir:         c.dir,
		DataDir:     c.dataDir(n),
		Began:       c.began,
	}
	command := exec.Command("ip", slices.Concat(
		[]string{"netns", "exec", namespace(n), "env"},
		c.clockEnvironment(n),
		[]string{must(os.Executable()), roleHost, string(must(json.Marshal(config)))})...)
	log := must(os.Create(c.path(config.processName() + ".log")))
	defer log.Close()
	command.Stderr = log
	p := &process{
		name:    config.processName(),
		command: command,
		input:   must(command.StdinPipe()),
		replies: make(chan string, 1),
		exited:  make(chan struct{}),
	}
	output := must(command.StdoutPipe())
	mustSucceed(command.Start())
	c.running[n] = p
	go c.supervise(n, p, output)
}

func (c *cluster) startAndWait(n int) {
	c.start(n)
	c.ask(n, commandAwaitWorkloads)
}

func (c *cluster) supervise(n int, p *process, output io.Reader) {
	for lines := bufio.NewScanner(output); lines.Scan(); {
		p.replies <- lines.Text()
	}
	if err := p.command.Wait(); err != nil && !p.isKilled.Load() {
		c.addProblem("%s exited unexpectedly: %v; see %[1]s.log", p.name, err)
	}
	c.mutex.Lock()
	delete(c.running, n)
	c.mutex.Unlock()
	close(p.exited)
}

func (c *cluster) signal(signal syscall.Signal, nodes ...int) {
	for _, n := range nodes {
		p := c.process(n)
		if p == nil {
			continue
		}
		if signal == syscall.SIGKILL {
			p.isKilled.Store(true)
		}
		_ = p.command.Process.Signal(signal) // It fails if the process has exited, which supervise reports.
	}
}

func (c *cluster) kill(n int) {
	if p := c.process(n); p != nil {
		c.signal(syscall.SIGKILL, n)
		<-p.exited
	}
}

// ask sends a command to node n, if it is running, and waits until the node replies or exits.
func (c *cluster) ask(n int, command string) {
	p := c.process(n)
	if p == nil {
		return
	}
	p.asking.Lock()
	defer p.asking.Unlock()
	fmt.Fprintln(p.input, command)
	select {
	case <-p.replies:
	case <-p.exited:
	case <-time.After(hangTimeout):
		c.addProblem("%s hangs in the command %q; its stacks are in %[1]s.log", p.name, command)
		c.signal(syscall.SIGQUIT, n)
		<-p.exited
	}
}

// waitUntil polls a condition, and reports a problem if it does not come true.
func (c *cluster) waitUntil(description string, condition func() bool) {
	deadline := time.Now().Add(hangTimeout)
	for !condition() {
		if time.Now().After(deadline) {
			c.addProblem("timed out after %v while waiting until %s", hangTimeout, description)
			return
		}
		time.Sleep(200 * time.Millisecond)
	}
}
