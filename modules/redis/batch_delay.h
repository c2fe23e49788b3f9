/* Decides whether to sleep briefly so that more commands can be served as one batch.
 *
 * A server that keeps up with many clients is woken for every second or third command, and a wakeup
 * costs the server and the client more than the command does. So while many clients are active, a
 * loop iteration that served only a few is followed by a short sleep that sockets cannot interrupt.
 * The next iteration serves everything that arrived meanwhile. A server with few clients, or one
 * that is behind, never sleeps. deferred_work.c supplies the clock and does the sleeping. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#define REDIS_DELAY_CLIENTS_MIN 24 /* Sleep only with this many active clients per ms, or more. */
/* After serving this many clients at once, do not sleep. */
#define REDIS_DELAY_FULL_BATCH_CLIENTS 4
#define REDIS_DELAY_SLEEP_US           1 /* the requested sleep; Linux adds about 50 µs */

/* The state is private, and starts zero-initialised. */
struct redis_batch_delay {
    uint64_t current_ms;
    unsigned active_client_count; /* The number of clients that were active in `current_ms`. */
    uint64_t busy_until_ms; /* Until then, enough clients are active to justify batching sleeps. */
    uint64_t disabled_until_ms; /* Do not sleep until then, because a recent sleep took too long. */
};

/* Counts an active client, at most once per ms. *counted_ms is per client, and starts at 0. */
void redis_batch_delay_count_active_client(
    struct redis_batch_delay *delay, uint64_t *counted_ms, uint64_t now_ms);
/* Returns whether to sleep after a loop iteration that served `count` clients. */
bool redis_delay_should_sleep(
    const struct redis_batch_delay *delay, unsigned count, uint64_t now_ms);
void redis_delay_record_sleep(struct redis_batch_delay *delay, uint64_t ns, uint64_t now_ms);
