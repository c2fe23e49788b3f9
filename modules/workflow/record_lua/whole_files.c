/* Reads a file into a field, or writes a field as a file, for the connector `documents`. Each takes
 * one job of the thread pool. The content never becomes a Lua string, whose size would make the
 * garbage collector run after every few files. */
#include <inttypes.h>
#include <stdio.h>

#include "base/assert.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/utf8.h"
#include "bridge/bind/bind.h"
#include "bridge/lua_host.h"
#include "platform/file.h"
#include "platform/uv_errno.h"
#include "record/field_ref.h"
#include "record/value.h"
#include "record_lua/bindings.h"

struct file_job {
    uv_work_t work;
    struct myco__callback *callback;
    struct record_batch *shared; /* Locked until the job ends. */
    uint8_t *bytes;
    size_t size;
    int fd;
    int result; /* 0, or a negated errno value. */

    char *path, *temp_path; /* Only for a write. */

    struct rec_cell *cell; /* This and the following fields are only for a read. */
    bool is_text;
    char hash[17];
};

static void read_file(uv_work_t *work)
{
    struct file_job *job = work->data;
    int64_t size = myco_os_file_read_at(job->fd, job->bytes, job->size, 0);
    if (size < 0) {
        job->result = (int)size;
        return;
    }
    job->size = (size_t)size;
    job->is_text = myco_is_utf8(job->bytes, job->size);
    snprintf(job->hash, sizeof job->hash, "%016" PRIx64, myco_hash(job->bytes, job->size));
}

static void write_file(uv_work_t *work)
{
    struct file_job *job = work->data;
    uv_fs_t request; /* libuv opens the file, because myco_os_file_open() hides it from others. */
    (void)myco_os_remove(job->temp_path); /* If a leftover file remains, the next call fails. */
    job->fd = uv_fs_open(work->loop, &request, job->temp_path,
        UV_FS_O_WRONLY | UV_FS_O_CREAT | UV_FS_O_EXCL, 0644, NULL);
    uv_fs_req_cleanup(&request);
    if (job->fd < 0) {
        job->result = -myco_os_errno_from_uv(job->fd);
        return;
    }
    job->result = myco_os_file_write(job->fd, job->bytes, job->size);
    if (job->result == 0) job->result = myco_os_file_sync(job->fd);
    myco_os_file_close(job->fd);
    if (job->result == 0) job->result = myco_os_rename(job->temp_path, job->path, 0);
}

static int push_result(lua_State *L, const void *payload)
{
    const struct file_job *job = payload;
    if (job->result < 0) {
        struct myco_err err = {0};
        myco_err_sys(&err, -job->result, "%s", job->cell ? "read" : "write");
        return myco__push_err(L, &err);
    }
    if (job->cell)
        lua_pushstring(L, job->hash);
    else
        lua_pushboolean(L, true);
    return 1;
}

static void on_done(uv_work_t *work, int status)
{
    struct file_job *job = work->data;
    (void)status; /* Nothing cancels the work. */
    if (job->cell && job->result == 0) {
        struct rec_cell content = rec_commit_string(&job->shared->batch, job->size, false);
        if (!job->is_text) content.type = REC_BYTES;
        rec_cell_assign(job->cell, content);
    }
    job->shared->is_being_filled = false;
    myco__record_batch_unref(job->shared);
    if (job->callback->state) job->callback->state->io_in_flight--;
    myco__record_host->callback_finish(job->callback, push_result, job);
    myco_free(job->path);
    myco_free(job->temp_path);
    myco_free(job);
}

/* Creates a job for the batch in argument 1 and the callback in argument 6. */
static struct file_job *new_job(lua_State *L, void *bytes, size_t size)
{
    struct record_batch *shared = myco__check_record_batch(L, 1);
    struct myco__callback *callback = myco__record_host->callback_new(L, 6);
    struct file_job *job = myco_alloc(sizeof *job);
    *job = (struct file_job){
        .work.data = job, .callback = callback, .shared = shared, .bytes = bytes, .size = size};
    return job;
}

static int start_job(lua_State *L, struct file_job *job, uv_work_cb run)
{
    job->shared->is_being_filled = true;
    job->shared->ref_count++;
    job->callback->state->io_in_flight++;
    int rc = uv_queue_work(job->callback->state->loop, &job->work, run, on_done);
    MYCO_ASSERT(rc == 0); /* It fails only if `run` is NULL. */
    lua_pushboolean(L, true);
    return 1;
}

static struct rec_row *check_row(lua_State *L, struct rec_batch *batch)
{
    lua_Integer row = myco__check_integer(L, 2, "row", 1, batch->row_count);
    return &batch->rows[row - 1];
}

/* Returns the field that argument `name` names, if Lua would see its value as a string, or as a
 * number with `allows_number`. Otherwise returns NULL. */
static const struct rec_cell *find_text(
    lua_State *L, struct rec_batch *batch, const struct rec_row *row, int name, bool allows_number)
{
    int index = rec_find_by_name(batch, row, myco__check_slice(L, name));
    if (index < 0) return NULL;
    const struct rec_cell *cell = &batch->cells[row->first_cell + (uint32_t)index];
    bool is_number = cell->type == REC_INTEGER || cell->type == REC_DECIMAL;
    bool is_string = cell->type >= REC_STRING && cell->type <= REC_UUID;
    return is_string || (is_number && allows_number) ? cell : NULL;
}

/* read_file(batch, row, field, fd, size, callback): calls callback(hash), with core.hash() of the
 * content, or callback(nil, message, code). */
static int start_read(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    int fd = myco__check_int(L, 4, "fd");
    lua_Integer size = myco__check_integer(L, 5, "size", 0, INT32_MAX);
    struct rec_cell *cell = rec_ensure_by_name(batch, check_row(L, batch), myco__check_slice(L, 3));
    uint8_t *bytes = cell ? rec_batch_reserve(batch, (uint32_t)size) : NULL;
    if (!bytes) return myco__push_failure(L, MYCO_ENOMEM, "the file does not fit in memory");
    struct file_job *job = new_job(L, bytes, (size_t)size);
    job->fd = fd;
    job->cell = cell;
    return start_job(L, job, read_file);
}

/* write_file(batch, row, field, path, temp_path, callback): writes and syncs `temp_path`, and
 * renames it to `path`. Calls callback(true), or callback(nil, message, code). */
static int start_write(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    const struct rec_cell *cell = find_text(L, batch, check_row(L, batch), 3, false);
    const char *path = myco__check_text(L, 4), *temp_path = myco__check_text(L, 5);
    luaL_argcheck(L, cell, 3, "the field is not a string or bytes");
    struct myco_slice text = rec_plain_text(batch, cell);
    if (batch->failed) return myco__push_failure(L, MYCO_ENOMEM, "the file does not fit in memory");
    struct file_job *job = new_job(L, (void *)text.data, text.size);
    job->path = myco_strdup(path);
    job->temp_path = myco_strdup(temp_path);
    return start_job(L, job, write_file);
}

/* next_file(batch, row, name_field, content_field): returns the number of the first record after
 * `row`, its name or nil, and whether write_file() accepts its content. */
static int next_file(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    lua_Integer index = myco__check_integer(L, 2, "row", 0, INT64_MAX);
    while (index < batch->row_count && batch->rows[index].flags) index++;
    if (index >= batch->row_count) return 0;
    bool has_content = find_text(L, batch, &batch->rows[index], 4, false);
    const struct rec_cell *name = find_text(L, batch, &batch->rows[index], 3, true);
    lua_pushinteger(L, index + 1);
    if (name)
        myco__push_slice(L, rec_plain_text(batch, name));
    else
        lua_pushnil(L);
    lua_pushboolean(L, has_content);
    return 3;
}

void myco__register_whole_file_functions(lua_State *L)
{
    static const luaL_Reg functions[] = {{"read_file", start_read}, {"write_file", start_write},
        {"next_file", next_file}, {NULL, NULL}};
    luaL_setfuncs(L, functions, 0);
}
