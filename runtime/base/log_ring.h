/* Retains the most recent log lines in memory, so that `pulse log` works even without a sink. */
#pragma once

#include <stddef.h>

#include "base/log.h"
#include "platform/thread.h"

#define MYCO_LOG_RING_CAPACITY 1024

struct myco_log_line {
    uint64_t number, time_ms; /* the line number, from 1, and the Unix time */
    int level;
    const char *subsystem, *message, *fields;
};

struct myco_log_ring {
    struct myco_log *next_log; /* also receives each line; may be NULL; not owned */
    /* private */
    myco_mutex mutex;
    uint64_t last_seq;
    struct myco_log_entry *lines[MYCO_LOG_RING_CAPACITY];
};

void myco_log_ring_init(struct myco_log_ring *ring, struct myco_log *next);
void myco_log_ring_close(struct myco_log_ring *ring); /* call it after the last write */
/* A thread-safe log sink, whose `data` is the ring. */
void myco_log_ring_sink(
    int level, const char *subsystem, const char *message, const char *fields, void *data);
/* Calls `cb` for each retained line whose number is at least `from`, oldest first. The callback
 * must not log or retain the line. Thread-safe. */
void myco_log_ring_each(struct myco_log_ring *ring, uint64_t from,
    void (*cb)(const struct myco_log_line *line, void *data), void *data);
/* Returns the number of lines that myco_log_ring_each() would visit. */
size_t myco_log_ring_count(struct myco_log_ring *ring, uint64_t from);
