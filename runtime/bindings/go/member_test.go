package mycorrizal

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"
)

// A member is one process of TestFailover. It prints what it observes as lines of a kind and a value,
// and panics on any error that a failover does not explain.
type member struct {
	ctx     context.Context
	node    *Node
	bucket  *Bucket
	stream  *Stream
	stopped atomic.Bool
}

func runMember(name, directory string, peers []string) {
	ctx, cancel := context.WithCancel(context.Background())
	commands := make(chan string, 8)
	go func() { // The input also ends if the test dies.
		for input := bufio.NewScanner(os.Stdin); input.Scan(); {
			commands <- input.Text()
		}
		cancel()
		close(commands)
	}()
	m := &member{ctx: ctx, node: must(Open(Options{Name: name, DataDir: directory, Join: peers, Expect: 3, Timeout: limit}))}
	fmt.Println("listening", m.node.Addr())
	m.join()
	fmt.Println("done join")
	for command := range commands {
		switch command {
		case "write":
			go m.write()
		case "stop":
			m.stopped.Store(true)
		case "sync":
			check(m.node.WaitReady(ctx))
		case "scan":
			for entry, err := range m.bucket.Scan(ctx, "") {
				fmt.Println("stored", must(entry, err).Key)
			}
		default:
			stale := m.bucket.Fenced(FencingToken{"leader", must(strconv.ParseUint(command, 10, 64))})
			if err := untilKnown(func() error { return failure(stale.Put(ctx, "stale", nil)) }); errors.Is(err, ErrFenced) {
				fmt.Println("fenced", command)
			}
		}
		fmt.Println("done", command)
	}
}

func isTransient(err error) bool {
	return errors.Is(err, ErrOutcomeUnknown) || errors.Is(err, ErrUnavailable) || errors.Is(err, ErrTimeout)
}

// untilKnown repeats an idempotent call until its outcome is known.
func untilKnown(call func() error) error {
	for ; ; time.Sleep(10 * time.Millisecond) {
		if err := call(); !isTransient(err) {
			return err
		}
	}
}

// background runs step repeatedly, until the process must exit.
func (m *member) background(step func() error) {
	go func() {
		for err := step(); m.ctx.Err() == nil; err = step() {
			check(err)
		}
	}()
}

func (m *member) join() {
	check(m.node.WaitReady(m.ctx))
	check(untilKnown(func() (err error) {
		if m.bucket, err = m.node.Bucket(m.ctx, "data", "kind=durable hyphae=6 replicas=2"); err == nil {
			m.stream, err = m.node.Stream(m.ctx, "events", "hyphae=3 replicas=2")
		}
		return err
	}))
	watch := must(m.bucket.Watch(m.ctx, ""))
	m.background(func() error {
		change, err := watch.Next(m.ctx)
		fmt.Println("watched", change.Key)
		return err
	})
	consumer := must(m.stream.Consume(m.ctx, "group", &ConsumeOptions{AckTimeout: 2 * time.Second, Prefetch: 16}))
	m.background(func() error {
		delivery, err := consumer.Next(m.ctx)
		if err != nil {
			return err
		}
		fmt.Println("consumed", string(delivery.Data))
		return delivery.Ack()
	})
	m.background(func() error {
		return m.node.Queue("jobs").Work(m.ctx, func(_ context.Context, job *Job) error {
			return failure(fmt.Println("ran", string(job.Data)))
		})
	})
	m.background(m.lead)
}

// lead also takes a lock, which the next leader can get only if the lock fails over too.
func (m *member) lead() error {
	leadership, err := m.node.Campaign(m.ctx, "leader", nil)
	if err != nil {
		return err
	}
	ctx := leadership.Context()
	if lock, err := m.node.Lock(ctx, "lock", nil); err == nil {
		defer lock.Release()
		fmt.Println("elected", leadership.Token().Epoch)
	} else if ctx.Err() == nil {
		return err
	}
	if <-ctx.Done(); errors.Is(context.Cause(ctx), ErrFenced) {
		fmt.Println("lost", leadership.Token().Epoch)
	}
	return nil
}

func (m *member) write() {
	for i := 0; !m.stopped.Load(); i++ {
		id := fmt.Sprint(m.node.Name(), "-", i)
		job := &JobOptions{ID: id, Timeout: 2 * time.Second, Backoff: time.Millisecond, MaxAttempts: 100}
		check(untilKnown(func() error { return failure(m.bucket.Put(m.ctx, id, nil)) }))
		check(untilKnown(func() error { return failure(m.stream.Append(m.ctx, id, []byte(id), &AppendOptions{ID: id})) }))
		check(untilKnown(func() error { return failure(m.node.Queue("jobs").Push(m.ctx, []byte(id), job)) }))
		fmt.Println("acknowledged", id)
		time.Sleep(20 * time.Millisecond) // A moderate rate keeps the changes within a watch's history.
	}
	fmt.Println("done writing")
}
