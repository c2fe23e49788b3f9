/* A bounded, lock-free queue of a shard's writes, with an index by key. Any thread can add a write
 * or look up a key. The event loop moves the writes to the log and the table, in order.
 *
 * A thread reads the next write number (its ticket), and fills that slot with one compare-and-swap.
 * Success proves that no other write came in between, so a value computed from a key's latest state
 * is still right. Any thread that finds a filled slot at the tail indexes it and advances the tail,
 * so a descheduled thread blocks nobody. A write becomes visible when the tail passes it. Before
 * the loop writes to the shard itself, it closes the buffer by filling the next slot.
 *
 * Other threads must call these functions between myco_domain_enter() and myco_domain_leave(). */
#pragma once

#include "store/write_blocks.h"

#define MYCO_BUFFER_SLOTS              256
#define MYCO_WRITE_BUFFER_HASH_BUCKETS 512
#define MYCO_BUFFER_SMALL_WRITE_SIZE   256 /* A write with more bytes counts against `large_max`. */

struct myco_buffered_write {
    struct myco_write_block *block;
    uint64_t number, previous; /* `previous` is the next older write in the same hash bucket. */
    uint64_t hash, version, expires_ms;
    uint32_t key_size, value_size;
    bool is_delete;
    bool is_change; /* Only used for metrics. */
    char bytes[];
};

struct myco_write_buffer {
    uint64_t head, tail;    /* Write numbers. Those below `head` have been applied to the table. */
    uint64_t first_version; /* A write's version is this plus its number. */
    uint32_t count_max, large_max, large_size;
    _Alignas(64) uint64_t slots[MYCO_BUFFER_SLOTS];
    uint64_t buckets[MYCO_WRITE_BUFFER_HASH_BUCKETS];
};

static inline struct myco_slice myco_buffered_key(const struct myco_buffered_write *write)
{
    return myco_bytes(write->bytes, write->key_size);
}

static inline struct myco_slice myco_buffered_value(const struct myco_buffered_write *write)
{
    return myco_bytes(write->bytes + write->key_size, write->value_size);
}

/* ── Any thread ── */

static inline bool myco_write_buffer_is_empty(const struct myco_write_buffer *buffer)
{
    uint64_t tail = __atomic_load_n(&buffer->tail, __ATOMIC_ACQUIRE);
    return __atomic_load_n(&buffer->head, __ATOMIC_ACQUIRE) >= tail;
}

/* Returns the key's latest buffered write, or NULL if none. Call it before reading the table. */
const struct myco_buffered_write *myco_write_buffer_find(
    const struct myco_write_buffer *buffer, struct myco_slice key, uint64_t hash);
/* Returns the next write's number, or 0 if the buffer is closed or full. */
uint64_t myco_write_buffer_next_ticket(struct myco_write_buffer *buffer);
/* Allocates a write, which is valid until the thread's next call. The caller sets `expires_ms`,
 * `is_delete` and `is_change`. Returns NULL if no memory block is ready or large enough. */
struct myco_buffered_write *myco_buffered_write_new(struct myco_write_blocks *blocks,
    struct myco_table_reader *reader, struct myco_slice key, uint64_t hash,
    struct myco_slice value);
/* Adds a write and sets its version. Fails with ECONFLICT if `ticket` is taken, or with EFULL. */
int myco_write_buffer_add(
    struct myco_write_buffer *buffer, uint64_t ticket, struct myco_buffered_write *write);
/* Returns true if write number `ticket` has made the buffer half full. */
bool myco_write_buffer_is_half_full(const struct myco_write_buffer *buffer, uint64_t ticket);

/* ── The event loop ── */

struct myco_write_buffer *myco_write_buffer_new(void); /* It starts closed. */
/* Frees a closed, empty buffer once no reader can still see it. */
void myco_write_buffer_retire(struct myco_write_buffer *buffer, struct myco_reclaim_domain *domain);
/* Opens a closed, empty buffer. `count_max` must be less than MYCO_BUFFER_SLOTS - 1. */
void myco_write_buffer_open(
    struct myco_write_buffer *buffer, uint64_t version, uint32_t count_max, uint32_t large_max);
void myco_write_buffer_close(struct myco_write_buffer *buffer);
/* Fills `writes` with the oldest writes, without removing them, and returns their number. */
size_t myco_write_buffer_peek(
    struct myco_write_buffer *buffer, const struct myco_buffered_write *writes[MYCO_BUFFER_SLOTS]);
/* Removes the `count` oldest writes, once they have been applied to the table. */
void myco_write_buffer_consume(struct myco_write_buffer *buffer, size_t count);
