/* Operations asked on this node, and what is built on them. */
#ifndef MYCO_CORE_ASK_ASK_H
#define MYCO_CORE_ASK_ASK_H

#include "core/client/operation_latency.h"
#include "core/client/recent_failures.h"
#include "core/internal.h"

struct core_gates;

struct core_ask {
    struct myco_list waiting; /* all operations that are not told yet */
    struct myco_map requests; /* request → struct core_op, sent to a node */
    uint64_t next_request;
    struct myco_timer retry;
    bool retrying;            /* it runs for what waits, not only for deadlines */
    uint64_t retried_ns;      /* when the operations were last checked */
    struct myco_list watches; /* of this node */
    struct myco_list near;    /* near_cache.c */
    struct myco_list loaders; /* read_through.c */
    struct myco_list behinds; /* write_behind.c */
    struct myco_list flushes; /* flush_writers.c */
    uint64_t no_flush_until_ms;
    struct myco_list registrations; /* writer_registration.c */
    struct myco_list searches;      /* septa.c: septa that are being created or looked for */
    struct myco_map differences;    /* septa.c: which were told */
    struct core_failures failures;
    struct core_operation_latency read_latency, write_latency;
};

/* ── septa.c ── */

/* Creates or finds a septum, whose ID is then in result->version. If `spec` is NULL, it must exist.
 * `subjects` is NULL for a key-value septum. For a stream, it lists the subjects that must be free
 * for the stream to be created. The caller must still bind them. */
void core_septum_open(struct myco_core *core, const char *name, const char *spec,
    const char *subjects, unsigned timeout_ms, myco_result_cb cb, void *data);
/* Deletes it for all, with what is in it. EINVAL: it is a stream and `stream` is false, or the other
 * way round; or it is the runtime's own. */
void core_septum_delete(struct myco_core *core, const char *name, bool stream, unsigned timeout_ms,
    myco_result_cb cb, void *data);
/* Evaluates the sharding policy for such a septum, and appends the encoded table to `table`. */
int core_sharding_ask(struct myco_core *core, const char *name,
    const struct myco_septum_options *options, struct myco_buf *table, struct myco_err *err);
void core_septa_close(struct myco_core *core);

/* ── client.c ── */

void core_ops_close(struct myco_core *core);
void core_ops_retry(struct myco_core *core);
void core_ops_peer_down(struct myco_core *core, uint64_t node);
bool core_ops_write_to(struct myco_core *core, uint64_t node); /* one waits for its answer */
/* Counts the septum's operations that direct writes must not overtake in its new gates. */
void core_ops_count_ordered(struct myco_core *core, uint64_t origin, struct core_gates *gates);
void core_ops_response(struct myco_core *core, uint64_t from, struct myco_slice payload);

/* ── watch.c ── */

/* From its next question on the changes come without their values. */
void core_watch_keys_only(struct core_watch *watch);
void core_watches_close(struct myco_core *core);
/* What an answer to MYCO_REQUEST_WATCH says; the array is given: myco_free(), its slices are lent.
 * NULL: malformed. */
struct myco_change_event *core_watch_read(
    struct myco_slice answer, uint64_t *epoch, uint64_t *offset, uint32_t *count);

#endif
