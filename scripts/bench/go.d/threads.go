package main

/*
#cgo pkg-config: mycorrizal
#include <mycorrizal.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

enum { THREADS_MAX = 16, KEY_SIZE = 10, KEY_COUNT = 100000, VALUE_SIZE = 100 };

struct round {
	struct myco_septum *septum;
	enum myco_change_kind kind;
	const char *keys;
	atomic_bool is_over;
	atomic_long calls;
	atomic_int status;
};

static int call(const struct round *round, struct myco_slice key)
{
	static const char value[VALUE_SIZE];
	struct myco_value found;
	if (round->kind == MYCO_CHANGE_INCR) return myco_incr(round->septum, key, 1, NULL, NULL);
	if (round->kind == MYCO_CHANGE_PUT)
		return myco_put(round->septum, key, myco_bytes(value, sizeof value), NULL, NULL, NULL);
	int status = myco_get(round->septum, key, &found, NULL);
	if (!status) myco_value_release(&found);
	return status;
}

static void *run_thread(void *data)
{
	struct round *round = data;
	long calls = 0;
	int status = 0;
	for (uint32_t seed = random(); !status && !round->is_over; calls++) {
		seed = seed * 1664525 + 1013904223;
		status = call(round, myco_bytes(round->keys + (seed >> 8) % KEY_COUNT * KEY_SIZE, KEY_SIZE));
	}
	round->calls += calls;
	if (status) round->status = status;
	return NULL;
}

// Returns the number of calls, or an error code.
static long run_threads(void *septum, int kind, _GoString_ keys, int count, int time_us)
{
	struct round round = {.septum = septum, .kind = kind, .keys = _GoStringPtr(keys)};
	pthread_t threads[THREADS_MAX];
	for (int i = 0; i < count; i++)
		if (pthread_create(&threads[i], NULL, run_thread, &round)) abort();
	while (time_us > 0) time_us -= usleep(10000) ? 0 : 10000;
	round.is_over = true;
	for (int i = 0; i < count; i++) pthread_join(threads[i], NULL);
	return round.status ? round.status : round.calls;
}
*/
import "C"

import (
	"reflect"

	"mycorrizal"
)

const (
	callersMax, keySize, keyCount, valueSize = C.THREADS_MAX, C.KEY_SIZE, C.KEY_COUNT, C.VALUE_SIZE
	get, put, increment                      = C.MYCO_CHANGE_GET, C.MYCO_CHANGE_PUT, C.MYCO_CHANGE_INCR
)

// runThreads is like runGoroutines, but makes the blocking calls of the C library on the same bucket.
func runThreads(o operation, count int) int64 {
	septum := reflect.ValueOf(o.bucket).Elem().FieldByName("c").UnsafePointer()
	calls := C.run_threads(septum, C.int(o.kind), o.keys, C.int(count), C.int(duration.Microseconds()))
	if calls < 0 {
		check(mycorrizal.Code(calls))
	}
	return int64(calls)
}
