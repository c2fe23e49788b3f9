package main

// watch: callers increment counters, so a watcher can tell from the values whether it missed a change.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	myco "mycorrizal"
)

const watchedKeyCount = 6

var watchSepta = []string{"watch", "cache"}

var watchWorkload = workload{
	septa:     watchSepta,
	start:     startWatch,
	readFinal: scanFinal("watch", "w", watchSepta...),
	check:     checkWatches,
}

func startWatch(h *host) {
	h.startCallers(2, 50*time.Millisecond, h.incrementWatchedKey)
	for _, w := range []*watcher{{septum: "watch"}, {septum: "watch", reopensOften: true}, {septum: "cache"}} {
		w.host, w.id = h, unique()
		h.keepRunning(w.watch)
	}
}

// watchedKey puts pairs of keys in one shard, so that a watch can be resumed within a transaction.
func watchedKey(i int) string { return fmt.Sprintf("w{%d}%d", i/2, i) }

func (h *host) incrementWatchedKey(ctx context.Context) {
	i, septum := rand.IntN(watchedKeyCount), pick("watch", "watch", "cache")
	key, partner := watchedKey(i), watchedKey(i^1)
	e := &event{Workload: "watch", Op: "incr", Septum: septum, Key: key, Start: now()}
	var err error
	if oneIn(3) {
		var results []myco.Result
		results, err = h.buckets[septum].Commit(ctx, myco.OpIncrement(key, 1), myco.OpIncrement(partner, 1))
		if err == nil {
			e.Value = results[0].Count
		}
	} else {
		e.Value, err = h.buckets[septum].Increment(ctx, key, 1)
	}
	h.end(e, err)
}

type watcher struct {
	host         *host
	id           int64
	septum       string
	reopensOften bool
	resumeToken  string
}

func (w *watcher) note(e event) {
	e.Workload, e.Septum, e.Watcher = "watch", w.septum, w.id
	w.host.note(e)
}

// watch opens or resumes the watch, and records its changes until it ends.
func (w *watcher) watch() {
	h := w.host
	changes, err := h.buckets[w.septum].ResumeWatch(h.lifetime, "w", w.resumeToken)
	if err != nil {
		h.noteError("watch", "open", err)
		return
	}
	defer changes.Close()
	if w.resumeToken == "" {
		w.note(event{Op: "open"})
	} else {
		w.note(event{Op: "resume"})
	}
	for change, err := range changes.All(h.lifetime) {
		if errors.Is(err, myco.ErrMissed) {
			w.note(event{Op: "missed"})
			continue
		}
		if err != nil {
			h.noteError("watch", "next", err)
			return
		}
		w.noteChange(change)
		if w.reopensOften && oneIn(25) && !h.isStopping.Load() {
			return
		}
	}
}

func (w *watcher) noteChange(change myco.Change) {
	w.resumeToken = change.ResumeToken
	e := event{Op: "change", Key: change.Key, Value: decode(change.Value), Version: change.Version}
	if oneIn(10) {
		if entry, err := w.host.buckets[w.septum].Get(w.host.lifetime, change.Key); err == nil {
			e.ReadAfter = decode(entry.Value)
		}
	}
	w.note(e)
}
