package main

// own: a caller has a key to itself, so each read must return its last write, with any read option.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	myco "mycorrizal"
)

var ownSepta = []string{"durable", "replicated", "cache", "local", "near", "cachenear"}

var ownWorkload = workload{septa: ownSepta, start: startOwn, check: checkOwn}

func startOwn(h *host) {
	for _, septum := range ownSepta {
		generation := 0
		h.startCaller(80*time.Millisecond, func(ctx context.Context) {
			key := fmt.Sprintf("own.%s.%d", h.processName(), generation)
			for range 2 {
				if h.writeAndReadBack(ctx, septum, key) != nil {
					generation++ // The write may still take effect, so the key is of no more use.
					return
				}
			}
		})
	}
}

// writeAndReadBack returns the error of the write.
func (h *host) writeAndReadBack(ctx context.Context, septum, key string) error {
	b := h.buckets[septum]
	written, err := putOrDelete(ctx, b, key)
	if err != nil {
		return err
	}
	for range 2 {
		e := &event{Workload: "own", Op: "get", Via: anyWayToRead(), Septum: septum, Key: key, Start: now()}
		entry, err := get(ctx, b, e.Via, key)
		e.Expected, e.Value = written, decode(bytes.TrimSpace(entry.Value))
		h.end(e, err)
	}
	return nil
}

// putOrDelete returns the number that it wrote, or 0 for a deletion.
func putOrDelete(ctx context.Context, b *myco.Bucket, key string) (int64, error) {
	if oneIn(3) {
		if err := b.Delete(ctx, key); !errors.Is(err, myco.ErrNotFound) {
			return 0, err
		}
		return 0, nil
	}
	number := unique()
	padding := bytes.Repeat([]byte(" "), pick(0, 0, 0, 0, 0, 500, 500, 500, 5000, 70000))
	_, err := put(ctx, b, anyWayToWrite(), key, append(padding, encode(number)...))
	return number, err
}

func checkOwn(v *verdict, events history) {
	for _, e := range events.where(isAnswered) {
		if e.Value != e.Expected {
			v.failUnlessLossy(e.Septum, e.Septum+" did not return the node's last write", e)
		}
	}
}
