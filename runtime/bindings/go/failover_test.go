package mycorrizal

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// A process runs a member, and collects its reports.
type process struct {
	*exec.Cmd
	input   io.WriteCloser
	exited  chan struct{}
	mu      sync.Mutex
	reports map[string][]string
}

func spawn(t *testing.T, name string, peers ...string) *process {
	p := &process{exited: make(chan struct{}), reports: map[string][]string{}}
	p.Cmd = exec.Command(os.Args[0], append([]string{"member", name, tempDir(t)}, peers...)...)
	var log strings.Builder
	p.Env, p.Stderr = append(os.Environ(), "GORACE=halt_on_error=1 atexit_sleep_ms=0"), &log
	p.input = must(p.StdinPipe())
	output := bufio.NewScanner(must(p.StdoutPipe()))
	check(p.Start())
	go func() {
		defer close(p.exited)
		for output.Scan() {
			kind, value, _ := strings.Cut(output.Text(), " ")
			p.mu.Lock()
			p.reports[kind] = append(p.reports[kind], value)
			p.mu.Unlock()
		}
		if err := p.Wait(); !p.wasKilled() {
			t.Errorf("%s ended before it was killed: %v", name, err)
		}
	}()
	t.Cleanup(func() {
		p.kill()
		if t.Failed() {
			t.Logf("the log of %s:\n%s", name, &log)
		}
	})
	return p
}

func (p *process) kill() {
	_ = p.Process.Kill() // It may have ended already.
	<-p.exited
}

type cluster []*process

func (c cluster) reported(kind string) (values []string) {
	for _, p := range c {
		p.mu.Lock()
		values = append(values, p.reports[kind]...)
		p.mu.Unlock()
	}
	return values
}

// expect waits until each value has been reported by some process.
func (c cluster) expect(t *testing.T, kind string, values ...string) {
	t.Helper()
	for _, value := range values {
		eventually(t, kind+" "+value, func() bool { return slices.Contains(c.reported(kind), value) })
	}
}

func (c cluster) expectFromEach(t *testing.T, kind string, values ...string) {
	t.Helper()
	for _, p := range c {
		cluster{p}.expect(t, kind, values...)
	}
}

func (c cluster) run(t *testing.T, command string) {
	t.Helper()
	for _, p := range c {
		must(fmt.Fprintln(p.input, command))
	}
	c.expectFromEach(t, "done", command)
}

func (c cluster) expectProgress(t *testing.T) {
	t.Helper()
	for _, p := range c {
		goal := len(cluster{p}.reported("acknowledged")) + 10
		eventually(t, "more writes", func() bool { return len(cluster{p}.reported("acknowledged")) >= goal })
	}
}

// leader waits until the latest leader is not the former one.
func (c cluster) leader(t *testing.T, former *process) (leader *process, epoch string) {
	t.Helper()
	highest := 0
	eventually(t, "a new leader", func() bool {
		for _, p := range c {
			for _, value := range (cluster{p}).reported("elected") {
				if number := must(strconv.Atoi(value)); number > highest {
					leader, epoch, highest = p, value, number
				}
			}
		}
		return leader != former
	})
	return leader, epoch
}

func TestFailover(t *testing.T) {
	all := cluster{}
	for i := range 3 {
		all = append(all, spawn(t, fmt.Sprint("n", i+1), all.reported("listening")...))
		eventually(t, "an address", func() bool { return len(all.reported("listening")) > i })
	}
	all.expectFromEach(t, "done", "join")
	all.run(t, "write")
	all.expectProgress(t)

	paused, epoch := all.leader(t, nil)
	paused.pause(t)
	all.leader(t, paused)
	paused.resume()
	cluster{paused}.expect(t, "lost", epoch)
	all.expectProgress(t)
	all.run(t, "sync")

	killed, epoch := all.leader(t, nil)
	killed.kill()
	all.leader(t, killed)
	survivors := slices.DeleteFunc(slices.Clone(all), func(p *process) bool { return p == killed })
	survivors.expectProgress(t)
	survivors.run(t, epoch)
	equal(t, survivors.reported("fenced"), []string{epoch, epoch})
	survivors.run(t, "stop")
	survivors.expectFromEach(t, "done", "writing")

	acknowledged := all.reported("acknowledged")
	survivors.run(t, "scan")
	survivors.expectFromEach(t, "stored", acknowledged...)
	survivors.expectFromEach(t, "watched", acknowledged...)
	all.expect(t, "consumed", acknowledged...)
	all.expect(t, "ran", acknowledged...)
	t.Logf("%d keys, records and jobs survived", len(acknowledged))
}
