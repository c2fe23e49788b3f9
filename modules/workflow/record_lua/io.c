/* Reads files into batches and writes batches to files, without intermediate Lua strings. */

#include "base/assert.h"
#include "base/err.h"
#include "base/mem.h"
#include "bridge/bind/bind.h"
#include "bridge/bind/decompress.h"
#include "bridge/lua_host.h"
#include "platform/file.h"
#include "platform/page_cache.h"
#include "platform/uv_errno.h"
#include "record/columns.h"
#include "record/writer.h"
#include "record_lua/bindings.h"

#define MYCO_LUA_WRITER "mycorrizal.record.writer"

static int push_count(lua_State *L, const void *payload)
{
    lua_pushinteger(L, *(const lua_Integer *)payload);
    return 1;
}

static int push_error(lua_State *L, const void *payload)
{
    return myco__push_err(L, payload);
}

static void finish_io_call(
    struct myco__callback *call, ssize_t result, lua_Integer count, const char *operation)
{
    struct myco_err err = {0};
    if (call->state) call->state->io_in_flight--;
    if (result >= 0) {
        myco__record_host->callback_finish(call, push_count, &count);
        return;
    }
    myco_err_sys(&err, myco_os_errno_from_uv((int)result), "%s", operation);
    myco__record_host->callback_finish(call, push_error, &err);
}

/* Cancels a call whose request could not be started, and pushes the error. */
static int abort_call(lua_State *L, struct myco__callback *call, int result, const char *operation)
{
    struct myco_err err = {0};
    myco__record_host->callback_release(call);
    myco_err_sys(&err, myco_os_errno_from_uv(result), "%s", operation);
    return myco__push_err(L, &err);
}

struct read_request {
    uv_fs_t request;
    struct record_batch *batch_ref;
    struct myco__callback *call;
};

static void on_read(uv_fs_t *request)
{
    struct read_request *op = request->data;
    struct record_batch *target_batch = op->batch_ref;
    struct myco__callback *call = op->call;
    ssize_t result = request->result;
    uv_fs_req_cleanup(request);
    myco_free(op);
    target_batch->is_being_filled = false;
    if (result > 0) rec_batch_commit_input(&target_batch->batch, (uint32_t)result);
    myco__record_batch_unref(target_batch);
    finish_io_call(call, result, result, "read");
}

/* read(fd, offset, size, callback): calls callback(count), with 0 at the end of the file, or
 * callback(nil, message, code). An offset of -1 reads from the current position. */
int myco__batch_read_from_fd(lua_State *L)
{
    struct record_batch *shared_batch = myco__check_record_batch(L, 1);
    int fd = myco__check_int(L, 2, "fd");
    lua_Integer offset = myco__opt_i64(L, 3, "offset", -1),
                size = myco__check_integer(L, 4, "size", 1, INT32_MAX);
    myco__check_batch_has_no_rows(L, &shared_batch->batch);
    uint8_t *buffer = rec_batch_input_buffer(&shared_batch->batch, (uint32_t)size);
    if (!buffer)
        return myco__push_failure(L, MYCO_ENOMEM, "the input exceeds the size limit of a batch");
    struct myco__callback *callback = myco__record_host->callback_new(L, 5);
    struct read_request *op = myco_alloc(sizeof *op);
    *op = (struct read_request){.request.data = op, .batch_ref = shared_batch, .call = callback};
    uv_buf_t to = uv_buf_init((char *)buffer, (unsigned)size);
    int result = uv_fs_read(callback->state->loop, &op->request, fd, &to, 1, offset, on_read);
    if (result < 0) {
        myco_free(op);
        return abort_call(L, callback, result, "read");
    }
    shared_batch->is_being_filled = true;
    shared_batch->ref_count++;
    callback->state->io_in_flight++;
    lua_pushboolean(L, 1);
    return 1;
}

/* read_now(fd, offset, size): reads synchronously from the page cache. Returns the count, 0 at the
 * end of the file, or nil if the read might block. */
int myco__batch_read_from_page_cache(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    int fd = myco__check_int(L, 2, "fd");
    lua_Integer offset = myco__check_i64(L, 3, "offset"),
                size = myco__check_integer(L, 4, "size", 1, INT32_MAX);
    myco__check_batch_has_no_rows(L, batch);
    uint8_t *buffer = rec_batch_input_buffer(batch, (uint32_t)size);
    if (!buffer) return 0;
    int64_t bytes_read = myco_os_read_cached(fd, buffer, (size_t)size, (uint64_t)offset);
    if (bytes_read < 0) return 0;
    rec_batch_commit_input(batch, (uint32_t)bytes_read);
    lua_pushinteger(L, (lua_Integer)bytes_read);
    return 1;
}

/* decompress(decompressor, compressed, size_max): decompresses straight into the batch's input, and
 * returns the number of bytes. After an error, `decompressor` is unusable. */
int myco__batch_decompress(lua_State *L)
{
    struct myco_decompressor **decompressor = luaL_checkudata(L, 2, MYCO_LUA_DECOMPRESSOR);
    struct myco_slice compressed = myco__check_slice(L, 3);
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    lua_Integer size_max = myco__check_i64(L, 4, "size_max");
    struct myco_err err = {0};
    if (!*decompressor || (*decompressor)->has_failed)
        return luaL_argerror(L, 2, "the decompressor is closed or has failed");
    luaL_argcheck(
        L, !batch->row_count, 1, "the output batch must be empty, but it already has records");
    luaL_argcheck(L, size_max > 0 && size_max <= INT32_MAX, 4,
        "the size limit for the decompressed data must be from 1 byte to 2 GiB");
    size_t output_size = (size_t)size_max, consumed = 0;
    uint8_t *buffer = rec_batch_input_buffer(batch, (uint32_t)output_size);
    int rc = buffer
                 ? (*decompressor)
                       ->next(*decompressor, compressed, &consumed, buffer, &output_size, &err)
                 : myco_err(&err, MYCO_ENOMEM,
                       "cannot allocate memory: the batch has no room for the decompressed data");
    if (rc == 0 && (consumed < compressed.size || !myco_decompressor_is_complete(*decompressor)))
        rc = myco_err(&err, MYCO_ECORRUPT, "the compressed data is truncated or too large");
    (*decompressor)->has_failed = rc != 0;
    if (rc != 0) return myco__push_err(L, &err);
    rec_batch_commit_input(batch, (uint32_t)output_size);
    lua_pushinteger(L, (lua_Integer)output_size);
    return 1;
}

/* engine:writer(format [, options]): creates a reusable writer for batch:write(). */
int myco__engine_new_writer(lua_State *L)
{
    struct record_engine *engine = myco__check_record_engine(L, 1);
    const char *name = myco__check_text(L, 2);
    struct myco_err err = {0};
    lua_settop(L, 3);
    const struct rec_writer_factory *factory = rec_writer_find(name);
    if (!factory) {
        lua_pushfstring(L, "unknown output format '%s'", name);
        return myco__push_failure(L, MYCO_EINVAL, lua_tostring(L, -1));
    }
    struct rec_options options = myco__record_options_from_table(L, 3);
    struct rec_writer **writer = record_new_userdata(L, sizeof *writer, MYCO_LUA_WRITER, 1);
    if (factory->create(writer, &engine->keys, options, &err)) return myco__push_err(L, &err);
    return 1;
}

static int writer_gc(lua_State *L)
{
    struct rec_writer **writer = lua_touserdata(L, 1);
    if (*writer) (*writer)->free(*writer);
    *writer = NULL;
    return 0;
}

/* columns(): returns the column names of tabular output, once they are known. */
static int writer_column_names(lua_State *L)
{
    struct rec_writer **writer = luaL_checkudata(L, 1, MYCO_LUA_WRITER);
    const struct rec_columns *columns = (*writer)->columns;
    lua_newtable(L);
    for (size_t i = 0; columns && i < columns->column_count; i++) {
        lua_pushstring(L, columns->refs[i].name);
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
    return 1;
}

void myco__define_writer_lua_type(lua_State *L)
{
    static const luaL_Reg methods[] = {{"columns", writer_column_names}, {NULL, NULL}};
    myco__define_record_type(L, MYCO_LUA_WRITER, methods, writer_gc);
}

void myco__write_batch(
    lua_State *L, int index, int options, struct rec_batch *batch, struct myco_buf *out)
{
    if (lua_isnoneornil(L, index)) {
        rec_write_json(out, batch);
        return;
    }
    if (lua_type(L, index) == LUA_TSTRING) {
        lua_pushcfunction(L, myco__engine_new_writer);
        lua_getiuservalue(L, 1, 1);
        lua_pushvalue(L, index);
        if (options)
            lua_pushvalue(L, options);
        else
            lua_pushnil(L);
        lua_call(L, 3, 2);
        if (lua_isnil(L, -2)) luaL_error(L, "%s", lua_tostring(L, -1));
        lua_pop(L, 1);
        lua_replace(L, index);
    }
    struct rec_writer **writer = luaL_checkudata(L, index, MYCO_LUA_WRITER);
    myco__check_same_record_engine(L, index);
    (*writer)->write(*writer, out, batch);
}

/* json(): returns the records as JSON Lines. */
int myco__batch_to_json_lines(lua_State *L)
{
    lua_settop(L, 1);
    return myco__batch_write(L);
}

/* write(writer or format [, options]): returns the encoded records as a string. */
int myco__batch_write(lua_State *L)
{
    struct rec_batch *batch = &myco__check_record_batch(L, 1)->batch;
    struct myco_buf *out = &myco__record_engine_of(L, 1)->scratch;
    lua_settop(L, 3);
    myco_buf_clear(out);
    myco__write_batch(L, 2, 3, batch, out);
    if (out->failed) return luaL_error(L, "out of memory while encoding records");
    myco__push_slice(L, myco_buf_as_slice(out));
    return 1;
}

struct write_request {
    uv_fs_t request;
    uv_poll_t poll; /* Waits until a full non-blocking pipe is writable again. */
    struct record_batch *batch_ref;
    uv_file fd;
    struct myco_buf bytes;
    size_t bytes_written;
    struct myco__callback *call;
    uv_loop_t *loop;
};

static void on_written(uv_fs_t *request);

static int write_remaining(struct write_request *op)
{
    size_t bytes_left = op->bytes.size - op->bytes_written;
    uv_buf_t from = uv_buf_init((char *)op->bytes.data + op->bytes_written,
        bytes_left < INT32_MAX ? (unsigned)bytes_left : INT32_MAX);
    return uv_fs_write(op->loop, &op->request, op->fd, &from, 1, -1, on_written);
}

/* Frees the request, but returns its buffer to the batch for the next write. */
static void free_write_request(struct write_request *op)
{
    myco_buf_move(&op->batch_ref->encode_buffer, &op->bytes);
    myco__record_batch_unref(op->batch_ref);
    myco_free(op);
}

static void finish_write(struct write_request *op, ssize_t result)
{
    lua_Integer written = (lua_Integer)op->bytes_written;
    struct myco__callback *callback = op->call;
    free_write_request(op);
    finish_io_call(callback, result, written, "write");
}

static void on_poll_closed(uv_handle_t *poll)
{
    struct write_request *op = poll->data;
    int result = write_remaining(op);
    if (result < 0) finish_write(op, result);
}

static void on_writable(uv_poll_t *poll, int status, int events)
{
    (void)status, (void)events; /* The next write reports any error. */
    uv_close((uv_handle_t *)poll, on_poll_closed);
}

static bool wait_until_writable(struct write_request *op)
{
    if (uv_poll_init(op->loop, &op->poll, op->fd)) return false;
    op->poll.data = op;
    int result = uv_poll_start(&op->poll, UV_WRITABLE, on_writable);
    MYCO_ASSERT(result == 0); /* The handle is open and not closing. */
    return true;
}

static void on_written(uv_fs_t *request)
{
    struct write_request *op = request->data;
    ssize_t result = request->result;
    uv_fs_req_cleanup(request);
    if (result == UV_EAGAIN && wait_until_writable(op)) return;
    if (result > 0) op->bytes_written += (size_t)result;
    if (result >= 0 && op->bytes_written < op->bytes.size) {
        result = write_remaining(op);
        if (result >= 0) return;
    }
    finish_write(op, result);
}

/* write_fd(fd, writer or format, callback): appends all records to a file, and calls
 * callback(size). After callback(nil, message, code), some of the bytes may have been written. */
int myco__batch_write_fd(lua_State *L)
{
    struct record_batch *batch = myco__check_record_batch(L, 1);
    int fd = myco__check_int(L, 2, "fd");
    luaL_checktype(L, 4, LUA_TFUNCTION);
    struct myco_buf *out = &batch->encode_buffer;
    myco_buf_clear(out);
    myco__write_batch(L, 3, 0, &batch->batch, out);
    if (out->failed) return luaL_error(L, "out of memory while encoding records");
    struct myco__callback *call = myco__record_host->callback_new(L, 4);
    struct write_request *op = myco_alloc(sizeof *op);
    *op = (struct write_request){.request.data = op, .batch_ref = batch, .fd = fd, .call = call};
    batch->ref_count++;
    op->loop = call->state->loop;
    myco_buf_move(&op->bytes, out);
    int result = write_remaining(op);
    if (result < 0) {
        free_write_request(op);
        return abort_call(L, call, result, "write");
    }
    call->state->io_in_flight++;
    lua_pushboolean(L, 1);
    return 1;
}

/* write_now(fd, writer or format): writes the batch synchronously. Meant for files, where a write
 * usually only copies to the page cache. Returns the size, or nil, a message and a code. */
int myco__batch_write_blocking(lua_State *L)
{
    struct record_batch *lua_batch = myco__check_record_batch(L, 1);
    int fd = myco__check_int(L, 2, "fd");
    struct myco_buf *out = &lua_batch->encode_buffer;
    lua_settop(L, 3);
    myco_buf_clear(out);
    myco__write_batch(L, 3, 0, &lua_batch->batch, out);
    if (out->failed) return luaL_error(L, "out of memory while encoding records");
    int rc = myco_os_file_write(fd, out->data, out->size);
    if (rc) {
        struct myco_err err = {0};
        myco_err_sys(&err, -rc, "write");
        return myco__push_err(L, &err);
    }
    lua_pushinteger(L, (lua_Integer)out->size);
    return 1;
}
