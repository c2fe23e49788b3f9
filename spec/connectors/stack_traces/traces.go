// Prints log events to standard error. A line with @@ separates two events. The argument selects the kind of crash.
package main

import (
	"log"
	"os"
	"runtime/debug"
)

type order struct{ cents int }

func (o *order) pay() int { return o.cents }

func recurse(depth int) int { return recurse(depth+1) + 1 }

func main() {
	log.Printf("started\n@@")
	log.Printf("slow request\n%s@@", debug.Stack())
	log.Printf("stopping\n@@")
	debug.SetTraceback("all")
	go func() { select {} }()
	switch os.Args[1] {
	case "nil":
		var missing *order
		missing.pay()
	case "twice":
		defer func() { panic("again:\nin a deferred call") }()
		panic("first")
	case "deadlock":
		select {}
	case "overflow":
		debug.SetMaxStack(1 << 16)
		recurse(0)
	}
}
