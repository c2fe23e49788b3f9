package main

// The files in which the processes record their events, as one line of JSON each.

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
)

const (
	journalSuffix = ".history"
	journalSize   = 1 << 30 // The file is sparse.
)

// A journal is a shared memory mapping, so that SIGKILL loses no event, and recording needs no
// system call.
type journal struct {
	memory []byte
	used   atomic.Int64
}

func openJournal(dir, process string) *journal {
	file := must(os.Create(filepath.Join(dir, process+journalSuffix)))
	defer file.Close()
	mustSucceed(file.Truncate(journalSize))
	const protection = syscall.PROT_READ | syscall.PROT_WRITE
	return &journal{memory: must(syscall.Mmap(int(file.Fd()), 0, journalSize, protection, syscall.MAP_SHARED))}
}

// add also begins the line with a newline, because a kill can leave the previous line unfinished.
func (j *journal) add(e *event) {
	line := []byte("\n" + e.String() + "\n")
	end := j.used.Add(int64(len(line)))
	copy(j.memory[end-int64(len(line)):end], line)
}

// readHistory returns the events of all processes of a finished run.
func readHistory(dir string) (all history) {
	for _, path := range must(filepath.Glob(filepath.Join(dir, "*"+journalSuffix))) {
		process := strings.TrimSuffix(filepath.Base(path), journalSuffix)
		all = append(all, parseJournal(process, trimJournal(path))...)
	}
	all.sortByStart()
	return all
}

func (h history) sortByStart() {
	slices.SortStableFunc(h, func(a, b *event) int { return cmp.Compare(a.Start, b.Start) })
}

// trimJournal truncates the file to its used part, and returns that.
func trimJournal(path string) (data []byte) {
	file := must(os.Open(path))
	defer file.Close()
	for {
		block := must(io.ReadAll(io.LimitReader(file, 1<<20)))
		if len(bytes.TrimRight(block, "\x00")) == 0 {
			break
		}
		data = append(data, block...)
	}
	data = bytes.TrimRight(data, "\x00")
	mustSucceed(os.Truncate(path, int64(len(data))))
	return data
}

// parseJournal gives the result `unknown` to each write that began and never ended.
func parseJournal(process string, data []byte) (events history) {
	unfinished := map[int64]*event{}
	for _, line := range bytes.Split(data, []byte("\n")) {
		e := &event{}
		if len(line) == 0 || json.Unmarshal(line, e) != nil {
			continue // The process was killed while it wrote the line.
		}
		e.Process = process
		if e.Result == "" {
			unfinished[e.ID] = e
			continue
		}
		delete(unfinished, e.ID)
		events = append(events, e)
	}
	for _, e := range unfinished {
		e.Result, e.Error, e.End = unknown, "the process was killed", never
		events = append(events, e)
	}
	return events
}
