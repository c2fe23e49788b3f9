/* The core's side of Redis commands. Any node can send them to a primary (send_to_primary.c), where
 * the command engine executes them (dispatch.c). */
#pragma once

#include "core/serve/request.h"

core_request_handler core_serve_commands;
extern const struct core_retry_rule core_commands_retry_rule;

/* Returns the Redis engine, loading it on first use. If NULL, core_engine_error() says
 * why. */
const struct core_engine_ops *core_redis_engine_load(struct myco_core *core);
/* Returns why this node cannot run Redis commands, or NULL if no reason is known. */
const char *core_engine_error(const struct myco_core *core);
/* Runs Redis commands on the primary. Fails with EUNAVAILABLE if the Redis engine is missing. */
int core_serve_redis(struct myco_core *core, struct core_replica *replica,
    struct myco_slice commands, unsigned flags, const struct core_token *token);

size_t core_redis_peek_keys(struct myco_core *core, uint64_t septum, const struct myco_slice *keys,
    size_t count, struct myco_slice *values);
struct myco_redis_placement core_redis_placement(struct myco_core *core, uint64_t septum);
/* Runs Redis commands on the septum. See myco_redis(). With MYCO_REDIS_READS or MYCO_REDIS_INLINE,
 * a successful call may complete inline, before it returns. An error is always reported later. */
void myco_core_run_redis(struct myco_core *core, uint64_t septum, struct myco_slice commands,
    unsigned flags, unsigned timeout_ms, myco_result_cb cb, void *data);
