package mycorrizal

// #include "events.h"
import "C"

// A Failure reports that a node has stopped for good, or that one of its modules has failed.
type Failure struct {
	Module string // Empty if the node itself has stopped.
	Err    error  // The cause. It wraps a [Code].
}

// Err returns the reason why the node has stopped for good, or nil. A stopped node rejects calls with
// [ErrClosed]. Close it, remove the cause, and open it again.
func (n *Node) Err() error { return n.ModuleErr("") }

// ModuleErr returns the reason why a module of the node has failed, or nil if it is running again.
func (n *Node) ModuleErr(module string) error {
	return n.enter(nil, func(a *arguments) C.int {
		return C.myco_check_failure(n.c, a.optional(module), a.err())
	})
}

// watchFailures calls handle for each failure, on a new goroutine, so that it may close the node.
func (n *Node) watchFailures(handle func(Failure)) error {
	r := &receiver{deliver: func(e *event) {
		failure := Failure{Err: e.status()}
		failure.Module = e.string()
		go guard(n.log.Logger, func() error { handle(failure); return nil }, "handler", "OnFailure")
	}}
	var watch *C.struct_myco_failure_watch // Closing the node frees it.
	return n.onLoop(r, func(a *arguments) C.int {
		return C.myco_watch_failures(n.c, C.myco_failure_cb(C.mygo_on_failure), a.data, &watch, a.err())
	})
}
