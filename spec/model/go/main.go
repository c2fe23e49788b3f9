// The Go driver of the API model (see ../README.md). It runs a program, and prints its history.
//
//	model PROGRAM
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"mycorrizal"
)

const (
	stallLimit     = 500 * time.Millisecond
	unknownVersion = 1 << 40
)

// A call is a line of the program. It also holds the handle that the line opens.
type call struct {
	id, actor, run int
	verb           string
	args           map[string]string

	ctx       context.Context
	node      *mycorrizal.Node
	bucket    *mycorrizal.Bucket
	stream    *mycorrizal.Stream
	target    *call // The line that opened the argument "handle".
	fence     mycorrizal.FencingToken
	ifVersion uint64
	inHandler bool

	// The mutex guards these fields.
	handle      any
	close       func(closer *call) error
	deferred    []*call
	version     uint64
	token       mycorrizal.FencingToken
	resumeToken string
}

// A verb returns the fields of its result.
type verb func(c *call) (fields, error)

var (
	verbs   = map[string]verb{}
	calls   = map[string]*call{}
	mutex   sync.Mutex
	nodes   = map[int]*mycorrizal.Node{}
	runs    = map[int]int{}
	stores  sync.Map
	running sync.WaitGroup
)

func locked(f func()) {
	mutex.Lock()
	defer mutex.Unlock()
	f()
}

func (c *call) has(name string) bool { return c.args[name] != "" }

func (c *call) number(name string) int {
	number, _ := strconv.Atoi(c.args[name]) // A missing argument is 0.
	return number
}

func (c *call) duration(name string) time.Duration {
	return time.Duration(c.number(name)) * time.Millisecond
}

func (c *call) bytes(name string) []byte { return expand(c.args[name]) }

func parse(path string) (program []*call) {
	text, err := os.ReadFile(path)
	if err != nil {
		log.Fatal(err)
	}
	for _, line := range strings.Split(string(text), "\n") {
		words := strings.Fields(line)
		if len(words) < 3 || line[0] == '#' {
			continue
		}
		c := &call{verb: words[2], args: map[string]string{"line": words[0], "actor": words[1]}}
		for _, word := range words[3:] {
			name, value, _ := strings.Cut(word, "=")
			c.args[name] = strings.ReplaceAll(value, "+", " ")
		}
		c.id, c.actor = c.number("line"), c.number("actor")
		calls[words[0]] = c
		program = append(program, c)
	}
	return program
}

// resolve looks up what the arguments refer to, and returns the fields that the model needs of that.
func (c *call) resolve() fields {
	resolved := fields{}
	if c.node != nil {
		resolved["run"] = c.run
	}
	if name, epoch, isCustom := strings.Cut(c.args["fence"], ":"); isCustom {
		c.fence.Name = name
		c.fence.Epoch, _ = strconv.ParseUint(epoch, 10, 64) // The generator writes a number.
	} else if c.has("fence") {
		resolved["fence"] = ""
		if holder := calls[c.args["fence"][1:]]; holder != nil && holder.token.Epoch != 0 {
			c.fence = holder.token
			resolved["fence"] = fmt.Sprintf("%s:%d", c.fence.Name, c.fence.Epoch)
		}
	}
	if c.has("if_version") {
		c.ifVersion = unknownVersion
		if source := calls[c.args["if_version"][1:]]; source != nil && source.version != 0 {
			c.ifVersion = source.version
		}
		resolved["if_version"] = c.ifVersion
	}
	c.target = calls[c.args["handle"]]
	return resolved
}

func cached[T any](c *call, name string, open func(context.Context, string, string) (*T, error)) (*T, error) {
	key := [2]any{c.node, name}
	if store, isOpen := stores.Load(key); isOpen {
		return store.(*T), nil
	}
	store, err := open(c.ctx, name, "")
	if err == nil {
		stores.Store(key, store)
	}
	return store, err
}

func (c *call) openStore() (err error) {
	if c.has("septum") {
		c.bucket, err = cached(c, c.args["septum"], c.node.Bucket)
		if err == nil && c.fence.Epoch != 0 {
			c.bucket = c.bucket.Fenced(c.fence)
		}
	} else if c.has("stream") {
		c.stream, err = cached(c, c.args["stream"], c.node.Stream)
	}
	return err
}

func (c *call) perform() {
	var resolved fields
	var isSkipped bool
	locked(func() {
		resolved = c.resolve()
		isSkipped = c.has("handle") && (c.target == nil || c.target.close == nil)
	})
	record("call", c.id, resolved)
	c.ctx = context.Background()
	if c.has("timeout") && c.verb != "cluster" {
		var cancel func()
		c.ctx, cancel = context.WithTimeout(c.ctx, c.duration("timeout"))
		defer cancel()
	}
	result, err := fields{"opening": 1}, errSkipped
	if !isSkipped {
		err = c.openStore()
	}
	if err == nil {
		result, err = verbs[c.verb](c)
	}
	if result == nil {
		result = fields{}
	}
	if result["status"] = statusOf(err); err != nil {
		result["message"] = err.Error()
	} else if version, ok := result["version"].(uint64); ok {
		locked(func() { c.version = version })
	}
	record("return", c.id, result)
}

// event prints an event of the handle, and runs the lines that wait for its next callback.
func (c *call) event(kind string, f fields) {
	c.note(kind, f)
	var deferred []*call
	locked(func() {
		deferred, c.deferred = c.deferred, nil
		running.Add(len(deferred))
	})
	for _, line := range deferred {
		line.inHandler = true
		line.perform()
		running.Done()
	}
}

func (c *call) note(kind string, f fields) {
	f["kind"] = kind
	record("event", c.id, f)
}

func (c *call) keep(handle any, close func(closer *call) error) {
	locked(func() { c.handle, c.close = handle, close })
}

func closeHandle(c *call) (fields, error) {
	var close func(*call) error
	locked(func() { close, c.target.close = c.target.close, nil })
	if close == nil {
		return nil, errSkipped
	}
	return nil, close(c)
}

// follow passes the items of a subscription to a handler, and makes the subscription the line's handle.
func follow[T any](c *call, s *mycorrizal.Subscription[T], handle func(T, error)) {
	ended := make(chan struct{})
	c.keep(s, func(closer *call) (err error) {
		if closer.verb == "sub_drain" {
			err = s.Drain(closer.ctx)
		}
		s.Close()
		if !closer.inHandler {
			<-ended
		}
		return err
	})
	go func() {
		defer close(ended)
		for item, err := range s.All(context.Background()) {
			handle(item, err)
		}
	}()
}

// execute runs a line. Go has no calls that return before their result, so "nowait" matters only where order does not.
func (c *call) execute() {
	locked(func() { c.node, c.run = nodes[c.number("node")], runs[c.number("node")] })
	switch {
	case c.has("inside"):
		if host := calls[c.args["inside"]]; host != nil {
			locked(func() { host.deferred = append(host.deferred, c) })
		}
	case c.has("nowait") && (c.verb == "lock" || c.verb == "barrier"):
		running.Add(1)
		go func() {
			defer running.Done()
			c.perform()
		}()
	default:
		c.perform()
	}
}

func reportStalls() {
	for {
		before := time.Now()
		time.Sleep(50 * time.Millisecond)
		if elapsed := time.Since(before); elapsed > stallLimit {
			record("stall", elapsed.Milliseconds(), nil)
		}
	}
}

func main() {
	program := parse(os.Args[1])
	actors := map[int]chan *call{}
	var dispatched sync.WaitGroup
	join := func() {
		dispatched.Wait()
		locked(func() {
			for _, c := range program {
				c.deferred = nil
			}
		})
		running.Wait()
	}
	go reportStalls()
	for _, c := range program {
		switch {
		case c.verb == "join":
			join()
		case verbs[c.verb] == nil:
			log.Fatal("the Go driver has no verb ", c.verb)
		case c.actor == 0:
			c.execute()
		default:
			if actors[c.actor] == nil {
				lines := make(chan *call, len(program))
				actors[c.actor] = lines
				go func() {
					for line := range lines {
						line.execute()
						dispatched.Done()
					}
				}()
			}
			dispatched.Add(1)
			actors[c.actor] <- c
		}
	}
	join()
	output.Lock()
	hasEnded = true
	output.Unlock()
	kit.cleanup()
}
