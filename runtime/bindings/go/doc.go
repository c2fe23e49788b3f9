// Package mycorrizal runs a cluster node inside a Go program. The instances of the program share a
// key-value store, messages, streams, job queues, elections, locks and a service registry. A
// bucket can also be a read-through and write-behind cache for a database.
//
// Start with [Open]. All methods are safe for concurrent use, except those of [Tx]. A pointer to an
// options struct may be nil, and a zero field selects the default. Arguments are copied, and results
// belong to the caller.
//
// # Contexts
//
// The deadline of a context is the timeout of the call. Without a deadline, [Options.Timeout]
// applies, except to calls that wait for an event, such as [Node.Lock] and [Subscription.Next].
// A context covers only the call that receives it, not the subscription or lease that is returned.
// A waiting call blocks its goroutine, but no operating system thread.
//
// # Errors
//
// Test errors with [errors.Is]. A write that fails with [ErrOutcomeUnknown] may have taken effect.
// If a context interrupts a call, the error also matches the context's error, so test for
// ErrOutcomeUnknown first.
//
// # Panics
//
// The process is also a node of the cluster, so the package recovers from a panic or [runtime.Goexit]
// in each function that it calls: job handlers, load and write functions, transactions and the logger.
// It logs the value and the stack, and treats the panic as the failure of that call. These functions
// run on goroutines of the package. The body of a range loop is your own code, and is not covered.
package mycorrizal
