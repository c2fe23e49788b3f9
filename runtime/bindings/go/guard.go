package mycorrizal

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
)

// ErrPanic is the failure of a function that panicked or called [runtime.Goexit].
var ErrPanic = errors.New("the handler panicked")

// guard runs a function of the program, and returns its error. A panic must not end the process, which
// is also a node of the cluster, so guard logs it with attrs and returns [ErrPanic]. The function has
// its own goroutine, because nothing can stop runtime.Goexit.
func guard(log *slog.Logger, f func() error, attrs ...any) error {
	var err error
	var cause any
	var stack []byte
	ended := make(chan struct{})
	go func() {
		returned := false
		defer func() {
			if !returned {
				cause, stack = recover(), debug.Stack()
			}
			close(ended)
		}()
		err = f()
		returned = true
	}()
	if <-ended; stack == nil {
		return err
	}
	if cause == nil {
		cause = "runtime.Goexit was called"
	}
	log.Error(ErrPanic.Error(), append(attrs, "panic", fmt.Sprint(cause), "stack", string(stack))...)
	return fmt.Errorf("%w: %v", ErrPanic, cause)
}
