/* Writes to a cache that run on the caller's thread when this node is the primary.
 *
 * The caller computes the write from the key's latest value, and adds it to the shard's write
 * buffer (store/write_buffer.h). From then on every read sees it, and the call returns. The event
 * loop appends the buffered writes to the log about once a millisecond, which replicates them and
 * notifies watches. Neither side ever waits for the other.
 *
 * The loop applies the buffer before it reads the shard, and closes it before it writes to the
 * shard. While the buffer is closed or full, callers send their writes to the loop. */
#pragma once

#include "env/env.h"

struct core_replica;
struct myco_core;

struct core_write_buffers {
    struct myco_list opening_buffers;
    struct myco_deferred deferred_open;
    struct myco_timer poll_timer;
    unsigned buffer_count;
    struct core_gate *dequeued_gates; /* Shards whose buffers the loop has yet to apply. */
};

void core_write_buffers_init(struct myco_core *core);
void core_write_buffers_stop(struct myco_core *core);
void core_write_buffers_poll(struct myco_core *core);
/* Call after a local write. Lets application threads buffer writes soon, if one has asked to. */
void core_write_buffer_open_if_wanted(struct core_replica *replica);
/* Both move buffered writes to the table, and return false if memory runs out.
 * core_write_buffer_close() also closes the buffer. It reopens in the next loop iteration if still
 * allowed. */
bool core_write_buffer_move_to_table(struct core_replica *replica);
bool core_write_buffer_close(struct core_replica *replica);
/* Returns whether the write buffer is empty and closed, so the loop may assign the next offset. */
bool core_write_buffer_is_closed(const struct core_replica *replica);
/* Frees the buffer. Its unapplied writes are lost, like a former primary's unreplicated ones. */
void core_write_buffer_discard(struct core_replica *replica);
