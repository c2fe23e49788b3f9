package main

// The fault that shifts a node's wall clock, through libfaketime.

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
)

func shiftClock(f *injection) {
	seconds := pick(2, 30, 600, 7200, 86400)
	if !f.TLS { // With TLS, the certificate would not be valid yet.
		seconds *= pick(1, -1)
	}
	seconds = pick(seconds, seconds, 0)
	f.event.Detail = fmt.Sprintf("%s by %+d s", nodeName(f.target), seconds)
	f.setClock(f.target, seconds)
	sleepBetween(time.Second, 2*time.Second)
}

func (c *cluster) clockFile(n int) string { return c.path(nodeName(n) + ".clock") }

func (c *cluster) setClock(n, offsetSeconds int) {
	path := c.clockFile(n)
	mustSucceed(os.WriteFile(path+".new", fmt.Appendf(nil, "%+d\n", offsetSeconds), 0o644))
	mustSucceed(os.Rename(path+".new", path))
}

// clockEnvironment returns the variables that make node n follow its clock file.
func (c *cluster) clockEnvironment(n int) []string {
	if !c.changesClocks() {
		return nil
	}
	libraries := must(filepath.Glob("/usr/lib/*/faketime/libfaketimeMT.so.1"))
	if libraries == nil {
		panic("cannot shift clocks: libfaketime is not installed; run scripts/setup")
	}
	return []string{
		"LD_PRELOAD=" + libraries[0],
		"FAKETIME_TIMESTAMP_FILE=" + c.clockFile(n),
		"FAKETIME_CACHE_DURATION=1",
		"FAKETIME_DONT_FAKE_MONOTONIC=1",
		"FAKETIME_FORCE_MONOTONIC_FIX=0",
		"NO_FAKE_STAT=1",
	}
}
