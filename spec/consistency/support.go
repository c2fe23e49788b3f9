package main

// Small functions for errors, randomness, concurrency and the encoding of values.

import (
	"math/rand/v2"
	"strconv"
	"sync"
	"time"
)

// mustSucceed and must are for errors of the harness itself, never for those of the library's calls.
func mustSucceed(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	mustSucceed(err)
	return value
}

func pick[T any](choices ...T) T { return choices[rand.IntN(len(choices))] }

func oneIn(n int) bool { return rand.IntN(n) == 0 }

// unique returns a random positive number. Thousands of them can be added without an overflow.
func unique() int64 { return 1 + rand.Int64N(1<<48) }

func anyKey(prefix string, count int) string { return prefix + strconv.Itoa(rand.IntN(count)) }

func between(least, most time.Duration) time.Duration { return least + rand.N(most-least+1) }

func sleepBetween(least, most time.Duration) { time.Sleep(between(least, most)) }

func exponential(mean time.Duration) time.Duration {
	return time.Duration(rand.ExpFloat64() * float64(mean))
}

// concurrently calls step for each item on its own goroutine, and waits for all.
func concurrently[T any](items []T, step func(T)) {
	var group sync.WaitGroup
	for _, item := range items {
		group.Add(1)
		go func() {
			defer group.Done()
			step(item)
		}()
	}
	group.Wait()
}

func encode(n int64) []byte { return strconv.AppendInt(nil, n, 10) }

// decode returns 0 for an empty value, and -1 for one that is not a number.
func decode(value []byte) int64 {
	n, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil && len(value) > 0 {
		return -1
	}
	return n
}
