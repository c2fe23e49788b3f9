/* Appends records to a file with direct I/O (O_DIRECT), which halves the cost of a write and evicts
 * nothing from the page cache. A thread writes the bytes from `write_start` to `write_end` while
 * the next batch is processed. The remainder up to `data_end`, which is less than a block, is
 * written with the next batch. Bytes that could not be written stay in the buffer, and are
 * retried. */
#include <errno.h>
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "bridge/bind/bind.h"
#include "bridge/lua_host.h"
#include "platform/file.h"
#include "platform/uv_errno.h"
#include "record_lua/bindings.h"

#define BULK_METATABLE "mycorrizal.record.bulk"

enum {
    WRITE_MAX = 1 << 30,
    DISK_BLOCK_SIZE = 4096,       /* Disks with larger blocks fall back to buffered writes. */
    SMALL_BATCH_SIZE = 256 * 1024 /* Smaller batches also write their incomplete last block. */
};

struct bulk_writer {
    uv_work_t work;
    struct myco_buf write_buffer;
    /* `write_start` is `file_size` modulo the block size. */
    size_t write_start, write_end, data_end;
    uint64_t file_size;
    int fd;    /* A duplicate, because the original may be closed during a write. */
    int error; /* The errno of the last attempt. */
    bool is_writing, is_buffered /* no direct I/O here */;
    uv_sem_t finished_semaphore;         /* Posted when the thread has finished. */
    struct myco__lua_state *state;       /* The Lua state that owns it; NULL once closed. */
    struct myco__callback *waiting_call; /* The waiting Lua call, or NULL. */
};

static void free_bulk_writer(struct bulk_writer *bulk)
{
    myco_os_file_close(bulk->fd);
    uv_sem_destroy(&bulk->finished_semaphore);
    myco_buf_free(&bulk->write_buffer);
    myco_free(bulk);
}

/* Functions that run on a worker thread */

/* Advances *from, also if it then fails. Returns 0 or an errno value. */
static int write_all(int fd, const uint8_t **from, const uint8_t *end)
{
    while (*from < end) {
        uv_fs_t request;
        uv_buf_t part = uv_buf_init(
            (char *)*from, end - *from < WRITE_MAX ? (unsigned)(end - *from) : WRITE_MAX);
        int count = uv_fs_write(NULL, &request, fd, &part, 1, -1, NULL);
        uv_fs_req_cleanup(&request);
        if (count < 0) return myco_os_errno_from_uv(count);
        *from += count;
    }
    return 0;
}

/* Writes whole blocks directly, or with a normal write if the system rejects that. */
static int write_blocks(struct bulk_writer *bulk, const uint8_t **from, const uint8_t *end)
{
    int error = 0;
    if (*from < end && !bulk->is_buffered && myco_os_file_set_direct(bulk->fd, true)) {
        error = write_all(bulk->fd, from, end);
        /* If this fails, so does the next unaligned write. */
        (void)myco_os_file_set_direct(bulk->fd, false);
    }
    if (error && error != EINVAL) return error;
    bulk->is_buffered = *from < end;
    return write_all(bulk->fd, from, end);
}

static int flush_write_buffer(struct bulk_writer *bulk)
{
    const uint8_t *write_start = bulk->write_buffer.data + bulk->write_start,
                  *end = bulk->write_buffer.data + bulk->write_end;
    size_t head_size = (DISK_BLOCK_SIZE - bulk->file_size % DISK_BLOCK_SIZE) % DISK_BLOCK_SIZE,
           size = (size_t)(end - write_start);
    if (head_size > size) head_size = size;
    int error = write_all(bulk->fd, &write_start, write_start + head_size);
    if (!error)
        error = write_blocks(bulk, &write_start, end - (size - head_size) % DISK_BLOCK_SIZE);
    return error ? error : write_all(bulk->fd, &write_start, end);
}

static int truncate_file(const struct bulk_writer *bulk)
{
    return -myco_os_file_truncate(bulk->fd, bulk->file_size);
}

static void on_write_work(uv_work_t *work)
{
    struct bulk_writer *bulk = work->data;
    int error = bulk->error ? truncate_file(bulk) : 0;
    if (!error) error = flush_write_buffer(bulk);
    if (error)
        (void)truncate_file(bulk); /* Undo a partial write. If this fails, the retry does it. */
    bulk->error = error;
    uv_sem_post(&bulk->finished_semaphore);
}

/* The functions below run on the event loop. */

static int push_write_result(lua_State *L, const void *payload)
{
    int error = *(const int *)payload;
    struct myco_err err = {0};
    if (error) {
        myco_err_sys(&err, error, "write");
        return myco__push_err(L, &err);
    }
    lua_pushboolean(L, 1);
    return 1;
}

static void on_write_done(uv_work_t *work, int status)
{
    struct bulk_writer *bulk = work->data;
    struct myco__callback *callback = bulk->waiting_call;
    int error = bulk->error;
    (void)status; /* The work is never cancelled. */
    if (!bulk->state) {
        free_bulk_writer(bulk);
        return;
    }
    uv_sem_wait(&bulk->finished_semaphore);
    bulk->is_writing = false;
    bulk->waiting_call = NULL;
    if (!error) {
        bulk->file_size += bulk->write_end - bulk->write_start;
        bulk->write_start = bulk->write_end;
    }
    bulk->state->io_in_flight--;
    if (callback) myco__record_host->callback_finish(callback, push_write_result, &error);
}

static void start_write(struct bulk_writer *bulk)
{
    if (bulk->write_end == bulk->write_start) return;
    bulk->is_writing = true;
    bulk->state->io_in_flight++;
    uv_queue_work(bulk->state->loop, &bulk->work, on_write_work, on_write_done);
}

/* Moves the pending bytes so that their memory address is aligned like their file offset. */
static bool align_buffer(struct bulk_writer *bulk)
{
    struct myco_buf *bytes = &bulk->write_buffer;
    size_t unwritten_size = bulk->data_end - bulk->write_start;
    myco_buf_clear(bytes);
    bytes->size = bulk->data_end;
    if (!myco_buf_reserve(bytes, DISK_BLOCK_SIZE)) return false;
    size_t aligned_start = (size_t)(bulk->file_size - (uintptr_t)bytes->data) % DISK_BLOCK_SIZE;
    if (aligned_start != bulk->write_start)
        memmove(bytes->data + aligned_start, bytes->data + bulk->write_start, unwritten_size);
    bulk->write_start = bulk->write_end = aligned_start;
    bulk->data_end = bytes->size = aligned_start + unwritten_size;
    return true;
}

static struct bulk_writer *check_bulk_writer(lua_State *L, int index)
{
    struct bulk_writer *writer = *(struct bulk_writer **)luaL_checkudata(L, index, BULK_METATABLE);
    luaL_argcheck(L, writer, index, "the bulk writer is closed");
    return writer;
}

static bool is_writer_idle(const struct bulk_writer *bulk)
{
    return !bulk->is_writing && bulk->write_end == bulk->write_start;
}

static int direct_writer_is_ready(lua_State *L)
{
    lua_pushboolean(L, is_writer_idle(check_bulk_writer(L, 1)));
    return 1;
}

/* wait(callback): calls callback(true) once the writer is ready, or callback(nil, message, code).
 * After an error, the next wait() retries the write. */
static int bulk_writer_wait(lua_State *L)
{
    struct bulk_writer *bulk = check_bulk_writer(L, 1);
    luaL_argcheck(L, !is_writer_idle(bulk), 1, "no bulk write is in progress");
    if (bulk->waiting_call)
        myco__record_host->callback_release(bulk->waiting_call); /* Its wait was cancelled. */
    bulk->waiting_call = myco__record_host->callback_new(L, 2);
    if (!bulk->is_writing) start_write(bulk);
    lua_pushboolean(L, 1);
    return 1;
}

/* finish(): starts to write the remaining partial block. */
static int bulk_writer_finish(lua_State *L)
{
    struct bulk_writer *bulk = check_bulk_writer(L, 1);
    luaL_argcheck(L, is_writer_idle(bulk), 1, "the previous bulk write has not finished");
    bulk->write_end = bulk->data_end;
    start_write(bulk);
    return 0;
}

/* batch:write_bulk(bulk, writer or format): starts writing the records; returns their size. */
int myco__batch_write_direct_io(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct bulk_writer *bulk = check_bulk_writer(L, 2);
    lua_settop(L, 3);
    luaL_argcheck(L, is_writer_idle(bulk), 2, "the previous bulk write has not finished");
    size_t pending_size = bulk->data_end - bulk->write_start;
    if (align_buffer(bulk)) myco__write_batch(L, 3, 0, batch, &bulk->write_buffer);
    if (bulk->write_buffer.failed) return luaL_error(L, "out of memory while encoding records");
    bulk->data_end = bulk->write_buffer.size;
    if (!align_buffer(bulk)) return luaL_error(L, "out of memory while encoding records");
    size_t unwritten_size = bulk->data_end - bulk->write_start,
           tail_size = (bulk->file_size + unwritten_size) % DISK_BLOCK_SIZE;
    bulk->write_end = unwritten_size - pending_size < SMALL_BATCH_SIZE ? bulk->data_end
                                                                       : bulk->data_end - tail_size;
    start_write(bulk);
    lua_pushinteger(L, (lua_Integer)(unwritten_size - pending_size));
    return 1;
}

/* bulk(fd, size): creates a bulk writer for a file of this size that is open for appending. */
static int new_bulk_writer(lua_State *L)
{
    int fd = myco__check_int(L, 1, "fd");
    lua_Integer size = myco__check_integer(L, 2, "size", 0, INT64_MAX);
    struct bulk_writer **handle = lua_newuserdatauv(L, sizeof(struct bulk_writer *), 0);
    *handle = NULL;
    int own_fd = myco_os_file_duplicate(fd);
    if (own_fd < 0) {
        struct myco_err err = {0};
        myco_err_sys(&err, -own_fd, "cannot prepare the file for bulk writes");
        return myco__push_err(L, &err);
    }
    struct bulk_writer *bulk = *handle = myco_alloc(sizeof *bulk);
    *bulk = (struct bulk_writer){
        .fd = own_fd, .file_size = (uint64_t)size, .state = myco__record_host->state_of(L)};
    bulk->work.data = bulk;
    uv_sem_init(&bulk->finished_semaphore, 0);
    luaL_setmetatable(L, BULK_METATABLE);
    return 1;
}

/* close(): waits for the write in flight, and discards whatever has not been written. */
static int bulk_close(lua_State *L)
{
    struct bulk_writer **handle = luaL_checkudata(L, 1, BULK_METATABLE), *bulk = *handle;
    *handle = NULL;
    if (!bulk) return 0;
    if (bulk->waiting_call) myco__record_host->callback_release(bulk->waiting_call);
    if (!bulk->is_writing) {
        free_bulk_writer(bulk);
        return 0;
    }
    uv_sem_wait(&bulk->finished_semaphore);
    bulk->state->io_in_flight--;
    bulk->state = NULL;
    return 0;
}

void myco__define_bulk_writer(lua_State *L)
{
    static const luaL_Reg methods[] = {{"is_ready", direct_writer_is_ready},
        {"wait", bulk_writer_wait}, {"finish", bulk_writer_finish}, {"close", bulk_close},
        {NULL, NULL}};
    myco__define_record_type(L, BULK_METATABLE, methods, bulk_close);
    lua_pushcfunction(L, new_bulk_writer);
}
