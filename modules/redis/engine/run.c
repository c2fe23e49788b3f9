/* Executes a run (a batch of Redis commands) on the primary, in order and in one loop iteration.
 * Its writes become one log record, so each command is atomic, and the run costs one log write.
 * Commands that do not fit into the record are left for the caller to resend. A read-only run sees
 * committed data and replies at once, unless it meets an expiry that is not committed yet. Other
 * runs also see uncommitted writes, and reply once their record or, if they wrote nothing, the data
 * they read is committed (as in core/serve/atomic_update_apply.c).
 *
 * The record's receipt has the replies for a caller that loses them, but no large one of a read. Reads
 * before the first write become a run of their own, and the caller repeats those after the last.
 * A read between two writes cannot be repeated in its place, so a large reply becomes an error. */
#include "redis/engine/run.h"

#include "mycorrizal_redis.h"
#include "redis/engine/commit.h"
#include "redis/engine/containers.h"
#include "redis/engine/keyspace_events_and_publish.h"
#include "redis/engine/large_reply_store.h"
#include "redis/engine/long_run.h"
#include "redis/engine/prefetch.h"
#include "redis/engine/run_report.h"
#include "redis/engine/script_cache.h"
#include "redis/engine/slots.h"
#include "redis/engine/work_budget.h"
#include "store/shard_time.h"

#define RUN_BYTES_MAX            (1024u * 1024) /* bytes of replies or writes that cut off a batch */
#define BATCH_ARGUMENTS_MAX      2048 /* arguments after which a batch is cut off, to keep it short */
#define RUN_KEYS_MAX             512 /* a batch of commands ends after writing this many keys */
#define RUN_ALLOC_BYTES_MAX      (16u * 1024 * 1024) /* bytes of temporary values */
#define INITIAL_REPLY_SIZE       1000                /* small enough for malloc's caches */
#define WORK_UNITS_PER_ITERATION 1000000 /* units of work per event-loop iteration: about 10 ms */
#define KEPT_READ_BYTES_MAX      64
#define LEADING_READ_BYTES_MAX   512 /* Fewer bytes cost less to keep than a second request. */
#define LOST_REPLY               "-TRYAGAIN reply was lost\r\n"
#define NO_COMMAND_LIMIT         UINT32_MAX

void redis_run_free(struct redis_run *run)
{
    if (run->long_run) myco_shard_freeze_until_applied(run->shard.shard);
    myco_shard_unfreeze_clock(run->shard.shard);
    redis_run_free_command_resources(run);
    myco_buf_free(&run->reply);
    myco_buf_free(&run->commit_effects);
    if (run->kept.large_reads.data) myco_buf_free(&run->kept.large_reads);
    if (run->report_flags) myco_buf_free(&run->script_calls);
}

bool redis_parse_int(const struct redis_call *call, uint32_t argument, int64_t *number)
{
    if (myco_resp_number(call->arguments[argument], number)) return true;
    return redis_reject(call, REDIS_ERR_NOT_INTEGER);
}

static void reject_unrunnable_command(struct redis_call *call)
{
    struct myco_slice name = call->arguments[0];
    if (call->command == REDIS_COMMAND_COUNT || call->command >= REDIS_FIRST_LOCAL)
        myco_resp_error(call->out, "ERR unknown command '%.*s'", REDIS_PRINT_ARGS(name));
    else if (!redis_is_arity_valid(call->command, call->argc))
        redis_reject_arity(call);
    else
        myco_resp_error(call->out, "ERR %s is a write command, and this request is read-only",
            redis_specs[call->command].name);
}

static void run_command(struct redis_run *run, struct myco_buf *out, enum redis_command command,
    uint32_t count, const struct myco_slice *arguments)
{
    static redis_handler *const handlers[] = {
#define X(name, arity, flags, first, last, step, family, doc) redis_do_##name,
        REDIS_PRIMARY_COMMANDS(X)
#undef X
    };
    struct redis_call call = {
        .run = run, .out = out, .command = command, .argc = count, .arguments = arguments};
    bool can_run = call.command < REDIS_FIRST_LOCAL && redis_is_arity_valid(call.command, count) &&
                   (run->may_write || !(redis_specs[call.command].flags & REDIS_WRITE));
    if (!can_run) {
        reject_unrunnable_command(&call);
        return;
    }
    if (!redis_charge(run, 20 + 10 * (uint64_t)count)) return;
    if (run->follows_unsettled && redis_specs[command].flags & REDIS_ALL_KEYS &&
        myco_shard_has_pending_write(run->shard.shard, myco_str(""), &(struct myco_slice){0})) {
        run->status = MYCO_EUNAVAILABLE;
        return;
    }
    struct redis_savepoint outer_savepoint = redis_pending_savepoint(&run->pending);
    size_t outer_effects_start = run->command_effects_offset;
    uint32_t call_number = ++run->started_command_count;
    run->command_effects_offset = run->commit_effects.size;
    size_t reply_start = out->size;
    handlers[call.command](&call);
    if (run->edit_error) { /* The command may already have replied, or edited another key. */
        redis_rollback_command(run);
        out->size = reply_start;
        myco_resp_error(out, "%s", run->edit_error);
        run->edit_error = NULL;
    }
    if (run->has_keyspace_subscriber && !run->status && call_number == run->started_command_count)
        redis_emit_keyspace_events(
            &call); /* Skipped if nested commands ran, as they emit their own. */
    run->command_effects_offset = outer_effects_start;
    run->pending.savepoint = outer_savepoint;
}

void redis_run_nested_command(
    struct redis_run *run, struct myco_buf *out, uint32_t count, const struct myco_slice *arguments)
{
    run_command(run, out, redis_find_command(arguments[0]), count, arguments);
}

void redis_rollback_command(struct redis_run *run)
{
    redis_pending_rollback(&run->pending);
    run->commit_effects.size = run->command_effects_offset;
}

/* Returns whether the commands' writes fit in one log record, and their replies in one response. */
static bool fits_one_record(const struct redis_run *run, bool is_only_command)
{
    return redis_writes_fit_log(run) && run->commit_effects.size <= REDIS_REPLY_SIZE_MAX &&
           (run->reply.size <= REDIS_REPLY_SIZE_MAX ||
               (run->allows_chunked_reply && is_only_command));
}

static bool is_run_full(const struct redis_run *run)
{
    return run->reply.size >= RUN_BYTES_MAX || run->pending.total_bytes >= RUN_BYTES_MAX ||
           run->pending.write_count >= RUN_KEYS_MAX || run->commit_effects.size >= RUN_BYTES_MAX ||
           run->keyspace.allocated_size >= RUN_ALLOC_BYTES_MAX;
}

static bool has_command_had_effect(const struct redis_run *run)
{
    return run->pending.write_count > run->pending.savepoint.count || run->pending.undo_count ||
           run->commit_effects.size > run->command_effects_offset;
}

/* Notes the reply of a command of a pipeline. Returns false if the run must end before it. */
static bool note_reply(
    struct redis_run *run, size_t reply_start, size_t command_end, bool has_effect)
{
    struct redis_kept_reply *kept = &run->kept;
    if (has_effect) {
        if (!kept->command_bytes && reply_start > LEADING_READ_BYTES_MAX) return false;
        kept->reply_size = run->reply.size;
        kept->command_bytes = command_end;
    } else if (kept->command_bytes && run->reply.size - reply_start > KEPT_READ_BYTES_MAX &&
               run->reply.data[reply_start] != '-') {
        myco_buf_u32(&kept->large_reads, (uint32_t)reply_start);
        myco_buf_u32(&kept->large_reads, (uint32_t)(run->reply.size - reply_start));
    }
    return true;
}

/* Copies the replies for the receipt. A report of `report_size` bytes precedes them. */
static void copy_kept_reply(const struct redis_run *run, size_t report_size, struct myco_buf *out)
{
    struct myco_reader reads = myco_reader(run->kept.large_reads.data, run->kept.large_reads.size);
    size_t copied = 0, end = report_size + run->kept.reply_size;
    while (myco_read_left(&reads) && !run->kept.large_reads.failed) {
        size_t start = report_size + myco_read_u32(&reads);
        if (start >= end) break;
        myco_buf_bytes(out, run->reply.data + copied, start - copied);
        myco_buf_bytes(out, LOST_REPLY, strlen(LOST_REPLY));
        copied = start + myco_read_u32(&reads);
    }
    myco_buf_bytes(out, run->reply.data + copied, end - copied);
}

/* Executes commands from the start of `commands`, as many as fit into one log record. */
struct redis_run_progress redis_run_execute(
    struct redis_run *run, struct myco_slice commands, uint32_t count_max, bool atomic)
{
    struct redis_command_lookahead prefetch;
    struct redis_run_progress progress = {0};
    size_t argument_count = 0;
    bool keeps_replies =
        run->may_write && !atomic && run->septum->options.level != MYCO_LEVEL_MEMORY;
    redis_prefetch_init(&prefetch, commands);
    while (progress.executed_bytes < commands.size && progress.command_count < count_max &&
           !run->status && !run->watch_failed) {
        const struct redis_parsed_command *parsed = redis_prefetch_next(&prefetch, run);
        progress.is_malformed = !parsed && !run->status;
        if (!parsed || run->status) break;
        enum redis_command command = parsed->command;
        bool reads_all_keys =
            command < REDIS_COMMAND_COUNT && redis_specs[command].flags & REDIS_ALL_KEYS;
        if (!atomic && run->pending.write_count && reads_all_keys) break;
        size_t reply_start = run->reply.size;
        redis_pending_clear_undo(&run->pending);
        run->command_effects_offset = run->commit_effects.size;
        if (!run->instance->waiters.queues_by_key.count) {
            run_command(run, &run->reply, command, parsed->argument_count, parsed->arguments);
        } else if (redis_must_wait_for_blocked(
                       run, command, parsed->argument_count, parsed->arguments)) {
            if (atomic || !progress.command_count)
                run->status = REDIS_STATUS_BEHIND_BLOCKED_CLIENTS;
            break;
        } else {
            run_command(run, &run->reply, command, parsed->argument_count, parsed->arguments);
            if (!atomic || progress.executed_bytes + parsed->command_size == commands.size)
                redis_waiters_delay_reserved_expiry(run);
        }
        bool is_deferred =
            (run->status == MYCO_EUNAVAILABLE || run->status == REDIS_OVER_WORK_BUDGET ||
                run->status == REDIS_STATUS_UNCOMMITTED_EXPIRY) &&
            progress.command_count &&
            !atomic; /* Commit the earlier commands, and run this one later. */
        if (is_deferred) run->status = 0;
        if (is_deferred || !fits_one_record(run, atomic || !progress.command_count) ||
            (keeps_replies && !run->status &&
                !note_reply(run, reply_start, progress.executed_bytes + parsed->command_size,
                    has_command_had_effect(run)))) {
            redis_rollback_command(run);
            run->reply.size = reply_start;
            progress.is_next_command_too_large = atomic || !progress.command_count;
            break;
        }
        progress.executed_bytes += parsed->command_size;
        progress.command_count++;
        argument_count += parsed->argument_count;
        if (!atomic && (is_run_full(run) || argument_count >= BATCH_ARGUMENTS_MAX)) break;
    }
    myco_resp_reader_free(&prefetch.reader);
    return progress;
}

/* Returns whether a retry would fail too, so that the error must become the command's reply. */
static bool is_permanent_error(int status)
{
    return status == MYCO_ENOSPC || status == MYCO_ETOOBIG || status == MYCO_ENOMEM ||
           status == MYCO_ECORRUPT || status == MYCO_EINVAL;
}

static void reply_failure(struct redis_run *run, int status)
{
    char reason[160];
    redis_core.explain_failure(run->shard.replica, status, reason, sizeof reason);
    myco_buf_clear(&run->reply);
    if (status == MYCO_ENOSPC || status == MYCO_ENOMEM)
        myco_resp_error(&run->reply, "OOM command not allowed: %s", reason);
    else
        myco_resp_error(&run->reply, "ERR %s", reason);
}

static void reply_too_large(struct redis_run *run)
{
    struct redis_write_limits limits = redis_write_limits(run);
    myco_buf_clear(&run->reply);
    myco_resp_error(&run->reply,
        "ERR request too large: a command or transaction can write at most %u keys and %zu MiB, "
        "and return at most 12 MiB",
        limits.keys_max, limits.max_bytes >> 20);
}

/* Returns the size of the first command, or of all commands if they are a transaction. */
static size_t first_command_size(struct myco_slice commands, bool atomic)
{
    struct myco_resp_reader reader = myco_resp_trusted_reader();
    if (atomic) return commands.size;
    /* The run has already parsed this command. */
    (void)myco_resp_read(&reader, commands);
    myco_resp_reader_free(&reader);
    return reader.offset;
}

/* Wraps a transaction's replies in an array, or replies null if a watched key has changed. */
static void wrap_exec_reply(struct redis_run *run, uint32_t count)
{
    struct myco_buf inner_replies = run->reply;
    run->reply = (struct myco_buf){0};
    if (run->watch_failed)
        myco_resp_null_array(&run->reply, run->resp_version);
    else
        myco_resp_array(&run->reply, count);
    if (!run->watch_failed) myco_buf_bytes(&run->reply, inner_replies.data, inner_replies.size);
    run->reply.failed |= inner_replies.failed;
    myco_buf_free(&inner_replies);
}

void redis_run_begin(struct redis_run *run, struct redis_instance *instance,
    const struct core_shard *shard, const struct myco_septum_record *septum, unsigned flags)
{
    *run = (struct redis_run){.instance = instance,
        .host = &instance->host,
        .shard = *shard,
        .septum = septum,
        .resp_version = flags & MYCO_REDIS_VERSION_3 ? 3 : 2,
        .now_ms = myco_shard_freeze_time(shard->shard),
        .database_index = (int)(flags / MYCO_REDIS_DATABASE(0) & UINT8_MAX) - 1,
        .may_write = !(flags & MYCO_REDIS_READS),
        .sees_uncommitted = !(flags & MYCO_REDIS_READS),
        .follows_unsettled = flags & REDIS_FOLLOWS_UNSETTLED,
        .is_atomic = flags & MYCO_REDIS_ATOMIC,
        .work_max = WORK_UNITS_PER_ITERATION,
        .report_flags = flags & REDIS_WANTS_RUN_REPORT ? REDIS_REPORT_PRESENT : 0,
        .allows_chunked_reply = flags & MYCO_REDIS_CHUNKED,
        .skips_access_tracking = flags & MYCO_REDIS_NO_TOUCH,
        .forbids_pubsub_command = flags & MYCO_REDIS_NO_PUBSUB,
        .shard_count = REDIS_SHARD_COUNT_OF(flags),
        .forbids_publish = flags & MYCO_REDIS_NO_PUBLISH};
    myco_buf_reserve(&run->reply, INITIAL_REPLY_SIZE);
    run->has_keyspace_subscriber =
        run->may_write && redis_core.has_key_listeners(instance->host.core, septum);
}

int redis_run_reply_error(struct redis_run *run, struct myco_slice commands, unsigned flags,
    const struct core_token *token)
{
    if (run->reply.failed) return MYCO_ENOMEM;
    redis_reply_now(run, first_command_size(commands, flags & MYCO_REDIS_ATOMIC), token);
    return 0;
}

static void prepend_written_keys_report(struct redis_run *run)
{
    struct myco_buf keys = {0};
    unsigned flags = run->report_flags | (run->pending.write_count ? REDIS_REPORT_WROTE : 0);
    for (uint32_t i = 0; i < run->pending.write_count && keys.size <= REDIS_REPORT_KEY_BYTES_MAX;
         i++)
        myco_buf_slice(&keys, run->pending.writes[i].key);
    if (keys.failed || keys.size > REDIS_REPORT_KEY_BYTES_MAX) {
        flags |= REDIS_REPORT_MORE_KEYS;
        myco_buf_free(&keys);
    }
    redis_report_prepend(
        &run->reply, (struct redis_run_report){flags, myco_buf_unchecked_slice(&run->script_calls),
                         myco_buf_unchecked_slice(&keys)});
    myco_buf_free(&keys);
}

static int commit_run(struct redis_run *run, struct myco_slice commands, unsigned flags,
    struct redis_run_progress progress, const struct core_token *token)
{
    bool is_atomic = flags & MYCO_REDIS_ATOMIC;
    if (progress.is_malformed && (is_atomic || !progress.command_count)) return MYCO_EPROTO;
    if (run->status || run->reply.failed || run->commit_effects.failed)
        return run->status ? run->status : MYCO_ENOMEM;
    if (progress.is_next_command_too_large) {
        reply_too_large(run);
        return redis_run_reply_error(run, commands, flags, token);
    }
    if (is_atomic) wrap_exec_reply(run, progress.command_count - run->silent_command_count);
    if (run->watch_failed) run->pending.write_count = 0;
    if (run->reply.failed) return MYCO_ENOMEM;
    uint64_t large_reply_id = run->allows_chunked_reply && run->reply.size > REDIS_REPLY_SIZE_MAX
                                  ? redis_large_reply_store(run)
                                  : 0;
    size_t size_without_report = run->reply.size;
    if (run->report_flags) prepend_written_keys_report(run);
    struct myco_buf kept = {0};
    bool omits_reads =
        run->kept.command_bytes &&
        (run->kept.large_reads.size || run->kept.command_bytes < progress.executed_bytes);
    if (omits_reads) copy_kept_reply(run, run->reply.size - size_without_report, &kept);
    int rc = kept.failed ? MYCO_ENOMEM
                         : redis_commit(run, is_atomic ? commands.size : progress.executed_bytes,
                               omits_reads ? &kept : NULL, token);
    if (omits_reads) myco_buf_free(&kept);
    if (rc && large_reply_id) redis_large_reply_drop(run->instance, large_reply_id);
    return rc;
}

int redis_run_finish(struct redis_run *run, struct myco_slice commands, unsigned flags,
    struct redis_run_progress progress, const struct core_token *token)
{
    int rc = commit_run(run, commands, flags, progress, token);
    bool is_only_command = progress.command_count <= 1 || flags & MYCO_REDIS_ATOMIC;
    if (!is_permanent_error(rc) || !is_only_command) return rc;
    reply_failure(run, rc);
    return redis_run_reply_error(run, commands, flags, token);
}

int redis_serve(void *data, const struct core_shard *shard, struct myco_slice commands,
    unsigned flags, const struct core_token *token)
{
    struct redis_instance *instance = data;
    const struct myco_septum_record *septum =
        myco_state_septum(instance->host.state, shard->septum);
    struct redis_run run;
    uint32_t command_count_max = NO_COMMAND_LIMIT;
    bool has_uncommitted_expiry = false;
    if (!septum) return MYCO_ENOTFOUND;
    if (septum->options.shard_count != 1 || septum->options.stream) return MYCO_EINVAL;
    if (flags & MYCO_REDIS_FETCH)
        return redis_large_reply_fetch(instance, shard->septum, commands, token);
    if (!(flags & MYCO_REDIS_READS) && myco_shard_is_locked(shard->shard))
        return redis_busy_error_code(flags);
    for (;;) {
        redis_run_begin(&run, instance, shard, septum, flags);
        run.sees_uncommitted |= has_uncommitted_expiry;
        struct redis_run_progress progress =
            redis_run_execute(&run, commands, command_count_max, run.is_atomic);
        bool is_long = run.status == REDIS_OVER_WORK_BUDGET,
             is_only_command = progress.command_count <= 1 || run.is_atomic;
        int rc = is_long ? 0 : redis_run_finish(&run, commands, flags, progress, token);
        redis_run_free(&run);
        if (is_long) return redis_long_run_start(instance, shard, commands, flags, token);
        if (rc == REDIS_STATUS_BEHIND_BLOCKED_CLIENTS)
            return redis_waiters_park(instance, shard, commands, flags, token);
        if (rc == REDIS_STATUS_UNCOMMITTED_EXPIRY) {
            has_uncommitted_expiry = true;
            continue;
        }
        if (!is_permanent_error(rc) || is_only_command) return rc;
        command_count_max = 1; /* Retry one command at a time, so only the bad one fails. */
    }
}
