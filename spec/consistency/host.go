package main

// A host process: it embeds one node, runs the workloads, and obeys the controller's commands.

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	myco "mycorrizal"
)

// The controller writes one command per line. The host replies with a line when it has finished.
const (
	commandAwaitWorkloads = "await-workloads"
	commandAwaitReady     = "await-ready"
	commandBeginRound     = "begin-round" // Its argument is the prefix of the keys to increment.
	commandEndRound       = "end-round"
	commandStop           = "stop" // Stops the callers. Watchers, consumers and workers continue.
	commandReadFinal      = "read-final"
	commandClose          = "close" // The host exits instead of replying.
)

// hostPatience limits how long a host waits for a cluster that should be working.
const hostPatience = time.Minute

type hostConfig struct {
	scenario
	Node        int
	Incarnation int // Counts the starts of the node, from 1.
	Dir         string
	DataDir     string
	Began       time.Duration // When the scenario began.
}

func (c hostConfig) processName() string { return fmt.Sprint(nodeName(c.Node), ".", c.Incarnation) }

type host struct {
	hostConfig
	node    *myco.Node
	buckets map[string]*myco.Bucket
	stream  *myco.Stream
	journal *journal

	lifetime    context.Context // Ends when the node has been closed.
	endLifetime func()
	started     chan struct{} // Closed once all workloads run.
	callers     sync.WaitGroup
	isStopping  atomic.Bool
	endRound    func()
}

func runHost(config string) {
	h := &host{buckets: map[string]*myco.Bucket{}, started: make(chan struct{})}
	mustSucceed(json.Unmarshal([]byte(config), &h.hostConfig))
	h.journal = openJournal(h.Dir, h.processName())
	h.lifetime, h.endLifetime = context.WithCancel(context.Background())
	h.node = must(myco.Open(h.nodeOptions()))
	go h.startWorkloads()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		h.execute(lines.Text())
		fmt.Println("done")
	}
}

func (h *host) nodeOptions() myco.Options {
	options := myco.Options{
		Name:            nodeName(h.Node),
		DataDir:         h.DataDir,
		Listen:          listenAddress(h.Node),
		Expect:          h.Nodes,
		Lease:           h.Lease,
		InsecureNetwork: !h.TLS,
		Logger:          slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{ReplaceAttr: useHistoryTime})),
	}
	for n := 1; n <= h.Nodes; n++ {
		options.Join = append(options.Join, listenAddress(n))
	}
	if h.TLS {
		options.TLSDir = filepath.Join(h.Dir, tlsDirectory)
	}
	return options
}

// useHistoryTime stamps log lines with the clock of the histories, so that both can be compared.
func useHistoryTime(_ []string, attribute slog.Attr) slog.Attr {
	if attribute.Key == slog.TimeKey {
		return slog.Int64("ms", now().Milliseconds())
	}
	return attribute
}

func (h *host) startWorkloads() {
	if h.Incarnation == 1 {
		retryOrExit("wait until the node is ready", h.node.WaitReady)
	}
	for _, name := range h.septa() {
		retryOrExit("open the septum "+name, func(ctx context.Context) (err error) {
			h.buckets[name], err = h.node.Bucket(ctx, name, h.septumSpec(name))
			return err
		})
	}
	for _, name := range h.Loads {
		if start := workloads[name].start; start != nil {
			start(h)
		}
	}
	close(h.started)
}

func (h *host) execute(line string) {
	command, argument, _ := strings.Cut(line, " ")
	switch command {
	case commandAwaitWorkloads:
		<-h.started
	case commandAwaitReady:
		retryOrExit("wait until the node is ready", h.node.WaitReady)
	case commandBeginRound:
		h.endRound = h.beginRound(argument)
	case commandEndRound:
		h.endRound()
	case commandStop:
		h.isStopping.Store(true)
		h.callers.Wait()
		h.note(event{Workload: "node", Op: "stop"})
	case commandReadFinal:
		for _, name := range h.Loads {
			if readFinal := workloads[name].readFinal; readFinal != nil {
				readFinal(h)
			}
		}
	case commandClose:
		h.closeAndExit()
	default:
		panic("unknown command " + line)
	}
}

// closeAndExit closes the node while the workloads keep calling it.
func (h *host) closeAndExit() {
	e := h.begin(event{Workload: "node", Op: "close"})
	h.end(e, h.node.Close())
	time.Sleep(20 * time.Millisecond) // Some calls also begin on the closed node.
	h.isStopping.Store(true)
	h.endLifetime()
	h.callers.Wait()
	os.Exit(0)
}

// retryOrExit repeats an idempotent step that faults may interrupt. The process exits if it never succeeds.
func retryOrExit(description string, step func(context.Context) error) {
	var err error
	for deadline := now() + hostPatience; now() < deadline; time.Sleep(50 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		err = step(ctx)
		cancel()
		if err == nil {
			return
		}
		if errors.Is(err, myco.ErrClosed) {
			time.Sleep(hostPatience) // Normally, closeAndExit ends the process meanwhile.
		}
	}
	fmt.Fprintf(os.Stderr, "cannot %s within %v: %v\n", description, hostPatience, err)
	os.Exit(1)
}
