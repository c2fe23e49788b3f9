/* EVAL, FCALL and their variants. A script counts as one command of its batch, so all its writes
 * are one log record, and an aborted script leaves nothing behind. A script that exceeds
 * INLINE_SCRIPT_BUDGET_MS is undone, and rerun in time slices that yield to the event loop
 * (long_run.h). The scripts of a transaction share one time limit. */
#include <ctype.h>
#include <string.h>

#include "base/err.h"
#include "base/slice.h"
#include "redis/engine/containers.h"
#include "redis/engine/long_run.h"
#include "redis/engine/run_report.h"
#include "redis/engine/script_cache.h"
#include "redis/engine/slots.h"

#define DEFAULT_SCRIPT_TIME_LIMIT_MS 5000 /* the default of the option script_time */
#define INLINE_SCRIPT_BUDGET_MS      10   /* before a script is rerun in time slices (long_run.c) */
#define ITERATION_BUDGET_MS          25 /* Total time for short scripts in one event-loop iteration. */
#define LEASE_DIVISOR                3 /* Compiling blocks the loop, so it is limited to lease / 3. */
#define DEFAULT_MEMORY_MAX           (128u * 1024 * 1024) /* default of the option script_memory */
#define LOG_LINE_MAX                 1024                 /* bytes */
#define NOSCRIPT_ERROR               "NOSCRIPT No matching script. Please use EVAL."

/* ── Loop iterations ── */

static void on_loop_iteration_end(void *data)
{
    struct redis_instance *instance = data;
    instance->iteration++;
    instance->iteration_ns = 0;
}

uint64_t redis_loop_iteration_number(struct redis_instance *instance)
{
    if (!instance->is_closing)
        myco_defer(
            instance->host.env, &instance->on_loop_iteration_end, on_loop_iteration_end, instance);
    return instance->iteration;
}

void redis_postpone_run(struct redis_run *run)
{
    run->status = MYCO_EUNAVAILABLE;
    if (run->is_atomic)
        run->instance->postponed_iteration = redis_loop_iteration_number(run->instance);
}

/* ── The script engine ── */

static uint64_t time_limit_ms(const struct core_engine_host *host, bool compiles)
{
    uint32_t lease_ms = host->state->lease_ms ? host->state->lease_ms : host->lease_ms;
    uint32_t script_ms = host->script_ms ? host->script_ms : DEFAULT_SCRIPT_TIME_LIMIT_MS;
    return compiles && lease_ms / LEASE_DIVISOR < script_ms ? lease_ms / LEASE_DIVISOR : script_ms;
}

static size_t memory_limit(const struct core_engine_host *host)
{
    return host->script_size_max ? host->script_size_max : DEFAULT_MEMORY_MAX;
}

void redis_close_script_engine(struct redis_instance *instance)
{
    if (instance->engine) instance->engine_ops->close(instance->engine);
    instance->engine = NULL;
}

static bool is_compiled(
    const struct redis_instance *instance, const struct redis_compiled_script *compiled)
{
    return instance->engine && compiled->engine_generation == instance->engine_generation;
}

void redis_forget_compiled(struct redis_instance *instance, struct redis_compiled_script *compiled)
{
    struct redis_job job = {
        .compiled_handle = compiled->script_engine_handle, .cpu_limit_ns = UINT32_MAX};
    if (is_compiled(instance, compiled) &&
        instance->engine_ops->release(instance->engine, &job) != REDIS_JOB_OK)
        redis_close_script_engine(instance);
    compiled->engine_generation = 0;
}

static const struct redis_engine_ops *load_script_engine(
    const struct core_engine_host *host, struct myco_err *err)
{
    const struct redis_engine_ops *calls =
        host->load_module(REDIS_ENGINE_MODULE, REDIS_ENGINE_SYMBOL, err);
    if (!calls || calls->version == REDIS_ENGINE_VERSION) return calls;
    myco_err(err, MYCO_EVERSION,
        "%s.so does not match the library's version: install the matching one",
        REDIS_ENGINE_MODULE);
    return NULL;
}

/* Opens the script engine if needed. Returns false after an error reply, or if it must wait. */
static bool ensure_script_engine_open(struct redis_call *call)
{
    const struct core_engine_host *host = call->run->host;
    struct redis_instance *instance = call->run->instance;
    struct myco_err err;
    if (!instance->engine_ops) instance->engine_ops = load_script_engine(host, &err);
    if (!instance->engine_ops) {
        myco_resp_error(call->out, "ERR node %s cannot run scripts: %s", host->name, err.message);
        return false;
    }
    bool has_begun = call->run->long_run || (call->run->is_atomic && call->run->script_cpu_ns);
    if (!has_begun && instance->iteration_ns > ITERATION_BUDGET_MS * UINT64_C(1000000)) {
        redis_postpone_run(call->run);
        return false;
    }
    if (!instance->engine) {
        instance->engine =
            instance->engine_ops->open(memory_limit(host), myco_random_u64(host->env));
        instance->engine_generation++;
    }
    if (!instance->engine) call->run->status = MYCO_ENOMEM;
    return instance->engine != NULL;
}

/* ── Callbacks for running scripts ── */

struct script_context {
    struct redis_script_host host;
    struct redis_run *run;
    const struct redis_call *call; /* EVAL or a variant */
    bool is_read_only;
    bool selected_other_db;
    size_t arguments_size; /* bytes of copied arguments, which are freed with the run */
    struct myco_buf reply;
};

static bool is_public_command(enum redis_command command)
{
    return command != REDIS_COMMAND_COUNT && !(redis_specs[command].flags & REDIS_HIDDEN);
}

static const char *rejection_reason(
    const struct script_context *context, enum redis_command command)
{
    if (command >= REDIS_FIRST_LOCAL || redis_specs[command].flags & REDIS_NO_SCRIPT)
        return "This Redis command is not allowed from script";
    if (context->is_read_only && redis_specs[command].flags & (REDIS_WRITE | REDIS_PUBLISH))
        return "Write commands are not allowed from read-only scripts.";
    if (context->selected_other_db && redis_specs[command].flags & (REDIS_READ | REDIS_WRITE))
        return "a script cannot use the keys of another database, because databases are stored on "
               "different nodes";
    return NULL;
}

/* Returns the hash tag in the pattern of KEYS or SCAN, or "" if there is no literal tag. */
static struct myco_slice hash_tag_of_pattern(
    enum redis_command command, uint32_t count, const struct myco_slice *arguments)
{
    struct myco_slice pattern = command == REDIS_DO_keys ? arguments[1] : myco_str("");
    for (uint32_t i = 2; command == REDIS_DO_scan && i + 1 < count; i += 2)
        if (redis_is_word(arguments[i], "match")) pattern = arguments[i + 1];
    struct myco_slice hash_tag = redis_hash_tag(pattern);
    for (const char *special = "*?[\\"; *special; special++)
        if (memchr(hash_tag.data, *special, hash_tag.size)) return myco_str("");
    return hash_tag;
}

static bool is_in_declared_shard(const struct redis_call *script, struct myco_slice key)
{
    struct redis_keys declared = redis_keys_of(script->command, script->arguments, script->argc);
    if (!redis_keys_count(declared)) return false;
    unsigned hash_slot = redis_slot_of(script->arguments[redis_key_argument_index(declared, 0)]);
    unsigned shard_count = script->run->shard_count;
    return redis_shard_of(redis_slot_of(key), shard_count) ==
           redis_shard_of(hash_slot, shard_count);
}

/* In cluster mode, returns an error if a script's command needs another shard, or else NULL. */
static const char *cross_shard_reason(const struct redis_call *script, enum redis_command command,
    uint32_t count, const struct myco_slice *arguments)
{
    unsigned flags = redis_specs[command].flags;
    if (flags & REDIS_ALL_KEYS || command == REDIS_DO_keys || command == REDIS_DO_flushdb) {
        struct myco_slice tag = hash_tag_of_pattern(command, count, arguments);
        if (tag.size && is_in_declared_shard(script, tag)) return NULL;
        return "a script sees only one shard in cluster mode: send this command outside the "
               "script, or use a pattern with the hash tag of a declared key";
    }
    if (flags & REDIS_PUBLISH) return NULL; /* Channels do not belong to a shard. */
    struct redis_keys keys = redis_keys_of(command, arguments, count);
    for (uint32_t i = 0; i < redis_keys_count(keys); i++)
        if (!is_in_declared_shard(script, arguments[redis_key_argument_index(keys, i)]))
            return "Script attempted to access a non local key in a cluster node: declare the "
                   "key, or give it the hash tag of a declared key";
    return NULL;
}

/* Copies arguments to the run's memory. Returns NULL if that exceeds the memory limit. */
static const struct myco_slice *copy_arguments(
    struct script_context *context, uint32_t count, const struct myco_slice *arguments)
{
    size_t total_size = count * sizeof *arguments;
    for (uint32_t i = 0; i < count; i++) total_size += arguments[i].size;
    context->arguments_size += total_size;
    if (context->arguments_size > memory_limit(context->run->host)) return NULL;
    struct myco_slice *copies = redis_alloc(context->run, total_size);
    if (!copies) return NULL;
    char *bytes = (char *)(copies + count);
    for (uint32_t i = 0; i < count; bytes += arguments[i++].size)
        copies[i] =
            myco_bytes(memcpy(bytes, arguments[i].data, arguments[i].size), arguments[i].size);
    return copies;
}

static void log_call(struct redis_run *run, uint32_t count, const struct myco_slice *arguments)
{
    struct myco_buf *call_log = &run->script_calls;
    size_t start_size = call_log->size;
    myco_resp_command(call_log, arguments, count);
    if (call_log->size <= REDIS_REPORT_CALLS_BYTES_MAX && !call_log->failed) return;
    call_log->size = start_size;
    run->report_flags |= REDIS_REPORT_TRUNCATED;
}

/* Handles a script's SELECT. Selecting another database succeeds, but later data commands fail. If
 * SELECT failed, a script that ignored the error would write to the wrong database. */
static bool select_database(struct script_context *context, struct myco_slice argument)
{
    int64_t database_index;
    if (!myco_resp_number(argument, &database_index) || database_index < 0) return false;
    context->selected_other_db = database_index != context->run->database_index;
    return true;
}

static bool host_call(struct redis_script_host *host, unsigned version, uint32_t count,
    const struct myco_slice *arguments, struct myco_slice *reply)
{
    struct script_context *context = MYCO_CONTAINER(host, struct script_context, host);
    struct redis_run *run = context->run;
    enum redis_command command = redis_find_command(arguments[0]);
    const char *reason = !is_public_command(command) ? "Unknown command called from script"
                         : !redis_is_arity_valid(command, count)
                             ? "Wrong number of args calling command from script"
                             : rejection_reason(context, command);
    if (!reason && run->shard_count > 1)
        reason = cross_shard_reason(context->call, command, count, arguments);
    myco_buf_clear(&context->reply);
    if (reason) {
        myco_resp_error(&context->reply, "ERR %s", reason);
    } else if (command == REDIS_DO_select && select_database(context, arguments[1])) {
        myco_resp_text(&context->reply, "OK");
    } else {
        unsigned client_protocol = run->resp_version;
        arguments = copy_arguments(context, count, arguments);
        if (!arguments) return false;
        if (run->report_flags) log_call(run, count, arguments);
        run->resp_version = version;
        redis_run_nested_command(run, &context->reply, count, arguments);
        run->resp_version = client_protocol;
    }
    *reply = myco_buf_unchecked_slice(&context->reply);
    return !run->status && !context->reply.failed;
}

static int host_check_command(struct redis_script_host *host, struct myco_slice name)
{
    enum redis_command command = redis_find_command(name);
    if (!is_public_command(command)) return -1;
    return !rejection_reason(MYCO_CONTAINER(host, struct script_context, host), command);
}

static bool yield_from_long_script(struct redis_script_host *host)
{
    return redis_long_run_yield_to_loop(MYCO_CONTAINER(host, struct script_context, host)->run);
}

static void host_log(struct redis_script_host *host, int level, struct myco_slice text)
{
    const struct script_context *context = MYCO_CONTAINER(host, struct script_context, host);
    int logged_size = text.size < LOG_LINE_MAX ? (int)text.size : LOG_LINE_MAX;
    MYCO_LOG_AT(context->run->host->env->log, MYCO_LOG_TRACE + level, "redis",
        "log message from a Redis script", "septum=%s text=%.*s", context->run->septum->name,
        logged_size, logged_size ? (const char *)text.data : "");
}

/* ── Jobs ── */

static void reply_limit_error(
    const struct redis_call *call, enum redis_job_outcome outcome, bool compiles)
{
    const struct core_engine_host *host = call->run->host;
    if (outcome == REDIS_JOB_TIMEOUT)
        myco_resp_error(call->out,
            "ERR %s took more than %llu ms (node option script_time), and none of its writes were "
            "applied",
            call->command == REDIS_DO_library ? "FUNCTION LOAD timeout: the library"
            : call->run->is_atomic
                ? "the script, together with the earlier scripts in the same transaction,"
                : "the script",
            (unsigned long long)time_limit_ms(host, compiles));
    else
        myco_resp_error(call->out,
            "OOM the script used more than %zu MiB (node option script_memory), and none of its "
            "writes were applied",
            memory_limit(host) >> 20);
}

/* Runs a script that may yield to the event loop. It takes over the Lua engine, so other scripts
 * open a new one. They may evict this script from the cache, so job->name is copied. */
static enum redis_job_outcome run_yielding(struct redis_call *call, struct redis_job *job)
{
    struct redis_instance *instance = call->run->instance;
    struct redis_engine *engine = instance->engine;
    uint64_t generation_at_start = instance->engine_generation;
    char *name = myco_strdup(job->name);
    instance->engine = NULL;
    job->name = name;
    job->host->yield = yield_from_long_script;
    struct redis_long_script *script = redis_long_script(call->run);
    *script =
        (struct redis_long_script){.call = call, .started_ms = myco_now_ms(instance->host.env)};
    enum redis_job_outcome outcome = instance->engine_ops->run(engine, job);
    script->call = NULL;
    if (outcome <= REDIS_JOB_FAILED) myco_buf_bytes(call->out, job->reply.data, job->reply.size);
    job->reply = myco_bytes(NULL, 0);
    job->name = NULL;
    myco_free(name);
    if (outcome <= REDIS_JOB_FAILED && instance->engine_generation == generation_at_start)
        instance->engine = engine;
    else
        instance->engine_ops->close(engine);
    return outcome;
}

/* Runs a script job within its limits, or replies with an error. The next job reuses the reply. */
static bool run_script_job(
    struct redis_call *call, struct redis_job *job, redis_job_fn *run_fn, bool is_read_only)
{
    struct redis_run *run = call->run;
    struct redis_instance *instance = run->instance;
    struct script_context context = {{host_call, host_check_command, host_log, NULL}, .run = run,
        .call = call, .is_read_only = is_read_only};
    bool is_compile = run_fn != instance->engine_ops->run, yields = run->long_run && !is_compile;
    uint64_t start_ns = myco_now_ns(run->host->env),
             limit_ns = time_limit_ms(run->host, is_compile) * 1000000;
    uint64_t spent_ns = run->is_atomic && !is_compile ? run->script_cpu_ns : 0,
             inline_ns = INLINE_SCRIPT_BUDGET_MS * UINT64_C(1000000);
    bool may_restart = !run->long_run && !is_compile && limit_ns > inline_ns;
    if (may_restart) limit_ns = inline_ns;
    size_t saved_script_calls_size = run->script_calls.size;
    job->host = &context.host;
    job->cpu_limit_ns = spent_ns < limit_ns ? limit_ns - spent_ns : 0;
    enum redis_job_outcome outcome = !job->cpu_limit_ns ? REDIS_JOB_TIMEOUT
                                     : yields           ? run_yielding(call, job)
                                                        : run_fn(instance->engine, job);
    job->host = NULL;
    myco_buf_free(&context.reply);
    if (outcome == REDIS_JOB_FAILED) myco_buf_bytes(call->out, job->reply.data, job->reply.size);
    if (outcome == REDIS_JOB_TIMEOUT && may_restart && !run->status)
        run->status = REDIS_OVER_WORK_BUDGET;
    if (outcome > REDIS_JOB_FAILED) {
        redis_rollback_command(run);
        run->script_calls.size = saved_script_calls_size;
        if (!yields) redis_close_script_engine(instance);
        reply_limit_error(call, outcome, is_compile);
    }
    redis_loop_iteration_number(instance);
    if (!yields) instance->iteration_ns += myco_now_ns(run->host->env) - start_ns;
    run->script_cpu_ns += job->cpu_used_ns;
    if (run->long_run) run->work_units += job->cpu_used_ns / 10; /* A unit is 10 ns. */
    return outcome == REDIS_JOB_OK;
}

/* Removes a "#!" line, but keeps its newline so that line numbers stay correct. */
static struct myco_slice strip_shebang(struct myco_slice source)
{
    bool has_shebang = source.size >= 2 && memcmp(source.data, "#!", 2) == 0;
    const char *line_end = has_shebang ? memchr(source.data, '\n', source.size) : NULL;
    return line_end
               ? myco_bytes(line_end, source.size - (size_t)(line_end - (const char *)source.data))
               : source;
}

static bool compile_source(struct redis_call *call, struct myco_slice source, bool is_library,
    struct redis_compiled_script *compiled, struct myco_slice *functions)
{
    struct redis_instance *instance = call->run->instance;
    struct redis_job job = {.script_text = strip_shebang(source)};
    if (!ensure_script_engine_open(call)) return false;
    if (is_compiled(instance, compiled)) return true;
    if (!run_script_job(call, &job,
            is_library ? instance->engine_ops->load : instance->engine_ops->compile, true))
        return false;
    *compiled = (struct redis_compiled_script){job.compiled_handle, instance->engine_generation};
    if (functions) *functions = job.reply;
    return true;
}

/* ── Shebang lines, such as "#!lua flags=no-writes" ── */

struct shebang {
    bool is_present;
    unsigned flags;
};

/* Returns the text up to the next delimiter, and removes both from *remaining. */
static struct myco_slice take_delimited_text(struct myco_slice *remaining, const char *delimiters)
{
    const char *text = remaining->data;
    size_t token_size = 0;
    while (token_size < remaining->size && !strchr(delimiters, text[token_size])) token_size++;
    size_t count_taken = token_size + (token_size < remaining->size);
    *remaining = myco_bytes(text + count_taken, remaining->size - count_taken);
    return myco_bytes(text, token_size);
}

static bool shebang_error(const struct redis_call *call, const char *reason, struct myco_slice word)
{
    myco_resp_error(call->out, "ERR %s: %.*s", reason, REDIS_PRINT_ARGS(word));
    return false;
}

static bool read_flags(const struct redis_call *call, struct myco_slice list, unsigned *flags)
{
    static const char *const names[] = {REDIS_SCRIPT_FLAGS, NULL};
    while (list.size) {
        struct myco_slice flag = take_delimited_text(&list, ",");
        unsigned bit = 0;
        while (names[bit] && !myco__bytes_equal(flag, myco_str(names[bit]))) bit++;
        if (!names[bit]) return shebang_error(call, "Unexpected flag in script shebang", flag);
        *flags |= 1u << bit;
    }
    return true;
}

static bool read_shebang(
    const struct redis_call *call, struct myco_slice source, struct shebang *shebang)
{
    struct myco_slice line = {source.data, source.size - strip_shebang(source).size};
    *shebang = (struct shebang){source.size >= 2 && memcmp(source.data, "#!", 2) == 0, 0};
    if (!shebang->is_present) return true;
    if (!line.size) return redis_reject(call, "ERR Invalid script shebang");
    struct myco_slice engine_token = take_delimited_text(&line, " \t\r");
    if (!myco__bytes_equal(engine_token, myco_str("#!lua")))
        return shebang_error(call, "Unexpected engine in script shebang", engine_token);
    while (line.size) {
        struct myco_slice option = take_delimited_text(&line, " \t\r"), value = option;
        if (!option.size) continue;
        if (!myco__bytes_equal(take_delimited_text(&value, "="), myco_str("flags")) ||
            option.size < sizeof "flags")
            return shebang_error(call, "Unknown lua shebang option", option);
        if (!read_flags(call, value, &shebang->flags)) return false;
    }
    return true;
}

/* ── Commands: NAME script numkeys key … argument … ── */

static bool read_key_count(
    const struct redis_call *call, const char *parse_error, struct redis_job *job)
{
    int64_t parsed_count = 0;
    *job = (struct redis_job){.arguments = call->arguments + 3,
        .count = call->argc - 3,
        .resp_version = call->run->resp_version};
    bool is_number = myco_resp_number(call->arguments[2], &parsed_count);
    job->key_count = (uint32_t)parsed_count;
    if (!is_number) return redis_reject(call, parse_error);
    if (parsed_count < 0) return redis_reject(call, "ERR Number of keys can't be negative");
    return parsed_count <= job->count ||
           redis_reject(call, "ERR Number of keys can't be greater than number of args");
}

static void run_job(struct redis_call *call, struct redis_job *job, struct shebang shebang)
{
    bool is_read_only = !(redis_specs[call->command].flags & REDIS_WRITE);
    bool forbids_writes = shebang.flags & REDIS_SCRIPT_FLAG_NO_WRITES;
    if (is_read_only && shebang.is_present && !forbids_writes)
        myco_resp_error(
            call->out, "ERR Can not execute a script with write flag using *_ro command.");
    else if (run_script_job(
                 call, job, call->run->instance->engine_ops->run, is_read_only || forbids_writes))
        myco_buf_bytes(call->out, job->reply.data, job->reply.size);
}

static void run_script(struct redis_call *call, struct redis_job *job, struct redis_script *script)
{
    struct myco_slice source = myco_buf_as_slice(&script->source);
    struct shebang shebang;
    if (!read_shebang(call, source, &shebang) ||
        !compile_source(call, source, false, &script->compiled, NULL)) {
        if (!call->run->status) redis_cache_drop_script(call->run->instance, script);
        return;
    }
    job->name = script->sha;
    job->compiled_handle = script->compiled.script_engine_handle;
    if (redis_ensure_script_stored(call->run, script)) run_job(call, job, shebang);
}

void redis_do_eval(struct redis_call *call)
{
    struct redis_job job;
    char sha[REDIS_SHA_SIZE + 1];
    if (!read_key_count(call, REDIS_ERR_NOT_INTEGER, &job)) return;
    redis_cache_sha(call->run->instance, call->arguments[1], sha);
    struct redis_script *script = redis_cache_add_script(call->run, sha, call->arguments[1]);
    if (script) run_script(call, &job, script);
}

static struct redis_script *find_script(struct redis_run *run, struct myco_slice digest)
{
    char sha[REDIS_SHA_SIZE + 1] = "";
    const unsigned char *digits = digest.data;
    size_t sha_size = digest.size == REDIS_SHA_SIZE ? REDIS_SHA_SIZE : 0;
    for (size_t i = 0; i < sha_size && isxdigit(digits[i]); i++) sha[i] = (char)(digits[i] | 32);
    return sha[REDIS_SHA_SIZE - 1] ? redis_cache_find_script(run, sha) : NULL;
}

void redis_do_evalsha(struct redis_call *call)
{
    struct redis_job job;
    if (call->arguments[1].size == REDIS_SHA_SIZE &&
        !read_key_count(call, REDIS_ERR_NOT_INTEGER, &job))
        return;
    struct redis_script *script = find_script(call->run, call->arguments[1]);
    if (script)
        run_script(call, &job, script);
    else
        myco_resp_error(call->out, NOSCRIPT_ERROR);
}

void redis_do_fcall(struct redis_call *call)
{
    struct redis_job job;
    const struct redis_function *function =
        redis_cache_find_function(call->run, call->arguments[1]);
    if (!function) {
        myco_resp_error(call->out, "ERR Function not found");
        return;
    }
    struct redis_library *libraries = (void *)call->run->instance->libraries.data;
    struct redis_library *library = &libraries[function->library_index];
    if (!read_key_count(call, "ERR Bad number of keys provided", &job)) return;
    if (!compile_source(call, library->code, true, &library->compiled, NULL)) return;
    job.name = function->name;
    job.compiled_handle = library->compiled.script_engine_handle;
    run_job(call, &job, (struct shebang){true, function->flags});
}

void redis_do_nowrites(struct redis_call *call)
{
    enum redis_command command = redis_find_command(call->arguments[1]);
    struct myco_slice script_id = call->arguments[2];
    struct shebang shebang = {0};
    if (command == REDIS_DO_fcall) {
        const struct redis_function *function = redis_cache_find_function(call->run, script_id);
        if (function) shebang.flags = function->flags;
    } else if (command == REDIS_DO_evalsha) {
        const struct redis_script *script = find_script(call->run, script_id);
        if (script && !read_shebang(call, myco_buf_as_slice(&script->source), &shebang)) return;
    } else if (!read_shebang(call, script_id, &shebang)) {
        return;
    }
    myco_resp_integer(call->out, (shebang.flags & REDIS_SCRIPT_FLAG_NO_WRITES) != 0);
}

/* ── SCRIPT KILL, FUNCTION KILL and FUNCTION STATS ── These run while a long script is paused. */

static const char *script_kind(const struct redis_call *call)
{
    bool is_function = call->command == REDIS_DO_fcall || call->command == REDIS_DO_fcall_ro;
    return is_function ? "FUNCTION" : "SCRIPT";
}

void redis_do_killscript(struct redis_call *call)
{
    struct redis_long_script *script = redis_long_script(call->run);
    if (!script || !script->call) {
        myco_resp_integer(call->out, 0);
        return;
    }
    bool is_same_kind = myco__bytes_equal(call->arguments[1], myco_str(script_kind(script->call)));
    if (is_same_kind) script->killed_by = script_kind(script->call);
    myco_resp_integer(call->out, is_same_kind ? 1 : -1);
}

void redis_do_runningfunction(struct redis_call *call)
{
    const struct redis_long_script *script = redis_long_script(call->run);
    if (!script || !script->call || strcmp(script_kind(script->call), "FUNCTION") != 0) {
        myco_resp_null(call->out, call->run->resp_version);
        return;
    }
    myco_resp_array(call->out, 6);
    myco_resp_bytes(call->out, myco_str("name"));
    myco_resp_bytes(call->out, script->call->arguments[1]);
    myco_resp_bytes(call->out, myco_str("command"));
    myco_resp_command(call->out, script->call->arguments, script->call->argc);
    myco_resp_bytes(call->out, myco_str("duration_ms"));
    myco_resp_integer(call->out, (int64_t)(myco_now_ms(call->run->host->env) - script->started_ms));
}

/* ── Internal commands for SCRIPT LOAD and FUNCTION LOAD ── */

void redis_do_shelve(struct redis_call *call)
{
    struct redis_compiled_script compiled = {0};
    struct myco_slice source = call->arguments[1];
    struct shebang shebang;
    char *sha = redis_alloc(call->run, REDIS_SHA_SIZE + 1);
    if (!sha || !read_shebang(call, source, &shebang)) return;
    if (!compile_source(call, source, false, &compiled, NULL)) return;
    redis_forget_compiled(call->run->instance, &compiled);
    redis_script_sha(source, sha);
    if (redis_put(call, myco_str(sha), source, 0)) myco_resp_bytes(call->out, myco_str(sha));
}

void redis_do_library(struct redis_call *call)
{
    struct redis_compiled_script compiled = {0};
    struct myco_slice functions = {NULL, 0};
    if (!compile_source(call, call->arguments[1], true, &compiled, &functions)) return;
    myco_resp_bytes(call->out, functions);
    redis_forget_compiled(call->run->instance, &compiled);
}
