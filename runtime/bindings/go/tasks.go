package mycorrizal

// #include "events.h"
import "C"

import (
	"context"
	"unsafe"
)

// A taskSource is a C object whose callbacks each hand out a task, which must be completed even if the
// object is closed meanwhile. The callbacks therefore have their own receiver, which outlives the handle
// until mygo_on_closed() reports that no event is left in the queue.
type taskSource struct {
	open  func(a *arguments, data unsafe.Pointer) C.int
	close func(data unsafe.Pointer)
	run   func(ctx context.Context, e *event) // On its own goroutine. ctx ends with the handle.
}

var onClosed = (*[0]byte)(C.mygo_on_closed)

func (n *Node) openTasks(source taskSource) (h *handle, err error) {
	opened := make(chan struct{})
	defer close(opened)
	tasks := new(receiver)
	tasks.deliver = func(e *event) {
		if e.status() != nil {
			n.events.remove(tasks)
			return
		}
		go func() {
			<-opened
			source.run(h.ctx, e)
		}()
	}
	return n.openHandle(context.Background(), allEvents, func(a *arguments) (status C.int) {
		n.events.add(tasks)
		status = C.MYCO_EINVAL // If an argument is rejected, source.open does not return.
		defer func() {
			if status != 0 {
				n.events.remove(tasks)
			}
		}()
		return source.open(a, tasks.data)
	}, func() { source.close(tasks.data) })
}

// complete reports the outcome of a task. That fails only if the node has closed, and freed the task.
func (n *Node) complete(report func(a *arguments)) {
	_ = n.enter(nil, func(a *arguments) C.int {
		report(a)
		return 0
	})
}
