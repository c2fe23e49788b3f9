/* The Lua interface of the Parquet module. Each use of DuckDB is a job with its own thread. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "connectors/batch.h"
#include "connectors/lua_type.h"
#include "connectors/worker_thread.h"
#include "encoder.h"
#include "json_output.h"
#include "mycorrizal.h"
#include "platform/clock.h"
#include "platform/file.h"
#include "reader.h"
#include "sandbox/lua_numbers.h"
#include "writer.h"

#define JOB_TYPE "mycorrizal.parquet.job"

MYCO_API int luaopen_parquet(lua_State *L);

enum { EXIT_TIMEOUT_MS = 5000 };
enum job_action { JOB_LOAD, JOB_OPEN, JOB_READ, JOB_CONVERT };

struct parquet_job {
    struct worker worker;
    enum job_action action;
    int input_fd, output_fd; /* Owned descriptors, or negative. */
    atomic_bool is_cancelled;
    struct pq_reader reader;
    struct myco_buf result, warnings;
    struct pq_failure failure;
};

static atomic_int closing_count; /* Closed jobs whose threads are still running. */

static void run_job(struct worker *worker)
{
    struct parquet_job *job = (struct parquet_job *)worker;
    myco_buf_clear(&job->result);
    myco_buf_clear(&job->warnings);
    if (job->failure.code) return;
    if (job->action == JOB_LOAD) {
        (void)duck_load(&job->failure); /* Sets job->failure. */
    } else if (job->action == JOB_OPEN) {
        if (pq_reader_open(&job->reader, job->input_fd, &job->warnings, &job->failure))
            pq_type_pack(&job->reader.root, &job->result);
        job->action = JOB_READ;
    } else if (job->action == JOB_READ) {
        (void)pq_reader_next(&job->reader, &job->result, &job->failure); /* Sets job->failure. */
    } else {
        struct pq_spool spool = {
            .fd = job->input_fd, .is_cancelled = &job->is_cancelled, .failure = &job->failure};
        (void)pq_convert_spool(&spool, job->output_fd, &job->warnings); /* Sets job->failure. */
        myco_buf_free(&spool.read_buffer);
    }
    if (job->result.failed || job->warnings.failed)
        pq_fail(&job->failure, "ENOMEM", "out of memory");
}

static void close_job_files(struct worker *worker)
{
    struct parquet_job *job = (struct parquet_job *)worker;
    if (job->action == JOB_READ) pq_reader_close(&job->reader);
    if (job->input_fd >= 0) myco_os_file_close(job->input_fd);
    if (job->output_fd >= 0) myco_os_file_close(job->output_fd);
    if (job->is_cancelled) closing_count--;
}

static void free_job(struct worker *worker)
{
    struct parquet_job *job = (struct parquet_job *)worker;
    myco_buf_free(&job->result);
    myco_buf_free(&job->warnings);
    myco_free(job);
}

static int push_failure(lua_State *L, const struct pq_failure *failure)
{
    lua_pushnil(L);
    lua_pushstring(L, failure->message);
    lua_pushstring(L, failure->code);
    return 3;
}

/* start("load"), start("read", input) or start("convert", spool, output). Returns the job, and a
 * descriptor, for io/poll.lua, that is readable when the job has a result. */
static int start_job(lua_State *L)
{
    static const struct worker_ops ops = {run_job, close_job_files, free_job};
    static const char *const names[] = {"load", "read", "convert", NULL};
    static const enum job_action actions[] = {JOB_LOAD, JOB_OPEN, JOB_CONVERT};
    enum job_action action = actions[luaL_checkoption(L, 1, NULL, names)];
    int input_fd = action == JOB_LOAD ? -1 : myco__check_int(L, 2, "fd");
    int output_fd = action == JOB_CONVERT ? myco__check_int(L, 3, "fd") : -1;
    struct parquet_job **handle = record_new_userdata(L, sizeof *handle, JOB_TYPE, 0);

    struct parquet_job *job = myco_alloc(sizeof *job);
    job->action = action;
    job->input_fd = input_fd < 0 ? -1 : myco_os_file_duplicate(input_fd);
    job->output_fd = output_fd < 0 ? -1 : myco_os_file_duplicate(output_fd);
    int error = input_fd >= 0 && job->input_fd < 0 ? -job->input_fd : 0;
    if (output_fd >= 0 && job->output_fd < 0) error = -job->output_fd;
    if (!error && worker_start(&job->worker, &ops)) {
        *handle = job;
        lua_pushinteger(L, job->worker.wakeup.reader);
        return 2;
    }
    struct pq_failure failure = {0};
    pq_fail(&failure, "EBUSY", "cannot start a thread for a Parquet file: %s",
        strerror(error ? error : errno));
    close_job_files(&job->worker);
    free_job(&job->worker);
    return push_failure(L, &failure);
}

static struct parquet_job *check_job(lua_State *L)
{
    struct parquet_job **handle = (struct parquet_job **)luaL_checkudata(L, 1, JOB_TYPE);
    luaL_argcheck(L, *handle, 1, "the job is closed");
    return *handle;
}

/* job:take() returns false while the job is busy, and then a result and warnings. A reader's first
 * result is the encoded schema. Later results are JSON Lines, or "" at the end of the file. */
static int take_result(lua_State *L)
{
    struct parquet_job *job = check_job(L);
    if (!worker_has_result(&job->worker)) {
        lua_pushboolean(L, 0);
        return 1;
    }
    if (job->failure.code) return push_failure(L, &job->failure);
    myco__push_slice(L, myco_buf_as_slice(&job->result));
    myco__push_slice(L, myco_buf_as_slice(&job->warnings));
    if (job->action == JOB_READ) worker_submit(&job->worker); /* Read the next chunk ahead. */
    return 2;
}

/* Runs at exit, so that libduckdb's destructors do not run while a thread still uses it. */
static void wait_for_closing_jobs(void)
{
    for (int i = 0; closing_count > 0 && i < EXIT_TIMEOUT_MS; i++) myco_os_sleep_us(1000);
}

/* job:close() cancels the job, without waiting for its thread. */
static int close_job(lua_State *L)
{
    static atomic_bool has_exit_handler;
    struct parquet_job **handle = (struct parquet_job **)luaL_checkudata(L, 1, JOB_TYPE);
    if (!*handle) return 0;
    if (!atomic_exchange(&has_exit_handler, true))
        has_exit_handler = !atexit(wait_for_closing_jobs);
    closing_count++;
    (*handle)->is_cancelled = true;
    worker_close(&(*handle)->worker, 0);
    *handle = NULL;
    return 0;
}

/* restore_types(batch, packed_type) turns strings back into dates, times, UUIDs and bytes. */
static int restore_types(lua_State *L)
{
    struct rec_batch *batch = connector_check_batch(L, 1);
    size_t packed_size;
    const char *packed_types = luaL_checklstring(L, 2, &packed_size);
    struct myco_reader in = myco_reader(packed_types, packed_size);
    struct pq_type root = {0};
    bool is_valid = pq_type_unpack(&root, &in, -1);
    if (is_valid) pq_restore_types(batch, &root);
    pq_type_free(&root);
    luaL_argcheck(L, is_valid, 2, "not a packed type");
    return batch->failed ? luaL_error(L, "out of memory while decoding records") : 0;
}

/* temporary_file(is_appending) returns the descriptor of a file that has no name. */
static int open_temporary_file(lua_State *L)
{
    struct pq_failure failure = {0};
    int fd = pq_open_temporary_file(lua_toboolean(L, 1) ? MYCO_OS_APPEND : 0, &failure);
    if (fd < 0) return push_failure(L, &failure);
    lua_pushinteger(L, fd);
    return 1;
}

int luaopen_parquet(lua_State *L)
{
    static const luaL_Reg methods[] = {
        {"take", take_result}, {"close", close_job}, {"__gc", close_job}, {NULL, NULL}};
    static const luaL_Reg functions[] = {{"start", start_job}, {"restore_types", restore_types},
        {"temporary_file", open_temporary_file}, {NULL, NULL}};
    connector_define_type(L, JOB_TYPE, methods);
    lua_newtable(L);
    luaL_setfuncs(L, functions, 0);
    pq_encoder_register(L);
    return 1;
}
