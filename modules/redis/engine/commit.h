/* Commits a run (a batch of commands): logs its writes, and replies once they are committed. */
#pragma once

#include "redis/engine/run.h"

/* The write limits of one batch of commands. Lower until all nodes support large writes. */
struct redis_write_limits {
    uint32_t keys_max;
    size_t max_bytes;
};
struct redis_write_limits redis_write_limits(const struct redis_run *run);
/* Returns whether the writes of this batch of commands are small enough to log atomically. */
bool redis_writes_fit_log(const struct redis_run *run);
/* Logs the writes of a batch of commands, and takes ownership of its reply, which covers
 * `done_size` bytes of commands. If `kept_reply` is not NULL, the receipt has that instead. Returns 0 if the caller (`token`) gets the reply on commit. */
int redis_commit(struct redis_run *run, size_t done_size, const struct myco_buf *kept_reply,
    const struct core_token *token);
/* Sends the commands' replies to the caller (`token`), without waiting for a commit. */
void redis_reply_now(const struct redis_run *run, size_t done_size, const struct core_token *token);
/* Frees the run's pending writes and everything that its commands allocated or held. */
void redis_run_free_command_resources(struct redis_run *run);
