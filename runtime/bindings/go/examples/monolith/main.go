// Monolith is a small shop that runs as three identical instances, without any other server.
// Each of its modules is one file:
//
//   - sessions.go shares sessions between the instances.
//   - orders.go stores each order and announces it as an event, in one transaction.
//   - billing.go turns those events into invoices, and makes receipts through a job queue.
//   - reports.go writes a nightly report on one elected instance.
//
// monolith_test.go tests all three instances in one process, with a clock that it advances.
//
// Start "monolith -instance N" for N = 1, 2 and 3. Instance N serves HTTP on 127.0.0.1:800N.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"mycorrizal"
)

func main() {
	instance := flag.Int("instance", 1, "number of this instance, from 1 to 3")
	flag.Parse()
	if err := run(*instance); err != nil {
		log.Fatal(err)
	}
}

func run(instance int) (err error) {
	node, err := mycorrizal.Open(mycorrizal.Options{
		Name:    fmt.Sprint("shop", instance),
		Listen:  fmt.Sprint("127.0.0.1:", 7100+instance),
		Join:    []string{"127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"},
		Expect:  3,
		Timeout: 30 * time.Second,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, node.Close()) }()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	app := &app{node: node}
	defer app.tasks.Wait()
	defer stop()
	if err := app.start(ctx); err != nil {
		return err
	}

	server := &http.Server{Addr: fmt.Sprint("127.0.0.1:", 8000+instance), Handler: &app.routes, ReadTimeout: time.Minute}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.Background())
	}
}

// An app holds what all modules share.
type app struct {
	node   *mycorrizal.Node
	events *mycorrizal.Stream
	routes http.ServeMux
	tasks  sync.WaitGroup
}

func (a *app) start(ctx context.Context) (err error) {
	if err := a.node.WaitReady(ctx); err != nil {
		return err
	}
	if a.events, err = declare(ctx, a.node.Stream, "events", "replicas=2 ttl=7d subjects=orders.*"); err != nil {
		return err
	}
	sessions, err := startSessions(ctx, a)
	if err != nil {
		return err
	}
	if err := startOrders(ctx, a, sessions); err != nil {
		return err
	}
	billing, err := startBilling(ctx, a, sessions)
	if err != nil {
		return err
	}
	return startReports(ctx, a, billing)
}

// declare opens a bucket or stream. That is idempotent, so it is repeated if a failover interrupts it.
func declare[T any](ctx context.Context, open func(context.Context, string, string) (T, error), name, spec string) (T, error) {
	for {
		opened, err := open(ctx, name, spec)
		if !errors.Is(err, mycorrizal.ErrOutcomeUnknown) {
			return opened, err
		}
		log.Printf("opening %s again: %v", name, err)
	}
}

// createOnce stores a new key, and calls announce in the same transaction. If the key exists, an earlier
// attempt has done both.
func createOnce(ctx context.Context, bucket *mycorrizal.Bucket, key string, value []byte, announce func(*mycorrizal.Tx)) error {
	err := bucket.Update(ctx, func(tx *mycorrizal.Tx) error {
		tx.Put(key, value, mycorrizal.IfAbsent())
		announce(tx)
		return nil
	})
	if errors.Is(err, mycorrizal.ErrConflict) {
		return nil
	}
	return err
}

// supervise runs a background task until the context ends, and restarts it when it fails.
func (a *app) supervise(ctx context.Context, name string, task func(context.Context) error) {
	a.tasks.Add(1)
	go func() {
		defer a.tasks.Done()
		for err := task(ctx); ctx.Err() == nil; err = task(ctx) {
			log.Printf("restarting %s: %v", name, err)
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
	}()
}

var errNoSession = errors.New("log in with POST /sessions, and send the result in the header Session")

// handle adds a route whose response is one line of text.
func (a *app) handle(pattern string, handler func(*http.Request) (string, error)) {
	a.routes.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		switch text, err := handler(r); {
		case err == nil:
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			fmt.Fprintln(w, text)
		case errors.Is(err, errNoSession):
			http.Error(w, err.Error(), http.StatusUnauthorized)
		case errors.Is(err, mycorrizal.ErrNotFound):
			http.NotFound(w, r)
		case errors.Is(err, mycorrizal.ErrInvalid), errors.Is(err, mycorrizal.ErrTooLarge):
			http.Error(w, err.Error(), http.StatusBadRequest)
		default: // Every route is safe to retry.
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
}
