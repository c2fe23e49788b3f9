/* The interface of the client component, which sends the operations of this node to the
 * primaries. */
#pragma once

#include "core/common/context.h"

struct core_gates;

/* Creates or finds a septum, and yields its ID in result->version. If `spec` is NULL, the septum
 * must exist. `subjects` is NULL except for a stream. A stream is created only if no other stream
 * stores these subjects. Creating it does not bind the subjects: the caller must do that. */
void core_septum_open(struct myco_core *core, const char *name, const char *spec,
    const char *subjects, unsigned timeout_ms, myco_result_cb cb, void *data);
/* Deletes a septum on all nodes. EINVAL: it is internal, or `stream` does not match its kind. */
void core_septum_delete(struct myco_core *core, const char *name, bool stream, unsigned timeout_ms,
    myco_result_cb cb, void *data);
/* Runs the sharding policy for a septum with this name and options, and appends its table. */
int core_sharding_evaluate(struct myco_core *core, const char *name,
    const struct myco_septum_options *options, struct myco_buf *table, struct myco_err *err);

void core_ops_retry(struct myco_core *core);
/* Returns whether a write to `node` still awaits its reply. */
bool core_ops_has_pending_write_to(struct myco_core *core, uint64_t node);
/* Counts pending operations in `gates`, so direct writes by other threads cannot overtake them. */
void core_count_ordered_ops(struct myco_core *core, uint64_t origin, struct core_gates *gates);
void core_ops_on_response(struct myco_core *core, uint64_t from, struct myco_slice payload);

/* Makes the watch omit values, starting with its next poll. */
void core_watch_set_keys_only(struct core_watch *watch);
void core_ops_cancel(struct myco_core *core, const void *caller); /* See myco_core_cancel(). */
void core_ops_expire(struct myco_core *core); /* Makes all pending operations time out soon. */

/* Drops the cached copy of a key. The result is ENOTFOUND if there was none. */
void core_invalidate_cached_key(struct myco_core *core, uint64_t septum, struct myco_slice key,
    unsigned timeout_ms, myco_result_cb cb, void *data);
bool core_has_write_behind_registrations(const struct myco_core *core, uint64_t origin);
void core_writer_remove(
    struct myco_core *core, uint64_t septum, const char *name, myco_result_cb cb, void *data);
