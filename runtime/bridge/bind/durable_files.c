/* Lua bindings that sync and rename files on the thread pool. libuv's own functions promise too
 * little: on macOS they hide a failed flush, and on Windows a rename is not written through.
 *
 * A callback receives true, or nil and a message such as "ENOSPC: …". */
#include <errno.h>

#include "base/assert.h"
#include "base/mem.h"
#include "bridge/bind/bind.h"
#include "platform/file.h"
#include "platform/uv_errno.h"

struct file_request {
    uv_work_t work;
    struct myco__callback *callback;
    int fd, result;
    char *path, *new_path;
};

static int uv_error_from_errno(int errnum)
{
    if (errnum == EIO) return UV_EIO; /* Codes without an errno value also map to EIO. */
#define MATCH(name, message)                                                                       \
    if (myco_os_errno_from_uv(UV_##name) == errnum) return UV_##name;
    UV_ERRNO_MAP(MATCH)
#undef MATCH
    return UV_EIO;
}

static int push_result(lua_State *L, const void *payload)
{
    const struct file_request *request = payload;
    return myco__push_uv_status(L, request->result ? uv_error_from_errno(-request->result) : 0);
}

static void on_done(uv_work_t *work, int status)
{
    struct file_request *request = work->data;
    (void)status; /* Nothing cancels the work. */
    if (request->callback->state) request->callback->state->io_in_flight--;
    myco__callback_finish(request->callback, push_result, request);
    myco_free(request->path);
    myco_free(request->new_path);
    myco_free(request);
}

static struct file_request *new_request(lua_State *L, int callback_index)
{
    struct myco__callback *callback = myco__local_callback_new(L, callback_index);
    struct file_request *request = myco_alloc(sizeof *request);
    *request = (struct file_request){.work.data = request, .callback = callback};
    return request;
}

static int start(lua_State *L, struct file_request *request, uv_work_cb run)
{
    struct myco__lua_state *state = request->callback->state;
    int rc = uv_queue_work(state->loop, &request->work, run, on_done);
    MYCO_ASSERT(rc == 0); /* It fails only if `run` is NULL. */
    state->io_in_flight++;
    lua_pushboolean(L, true);
    return 1;
}

static void run_file_sync(uv_work_t *work)
{
    struct file_request *request = work->data;
    request->result = myco_os_file_sync(request->fd);
}

/* sync_file(fd, callback) */
static int sync_file(lua_State *L)
{
    int fd = myco__check_int(L, 1, "fd");
    struct file_request *request = new_request(L, 2);
    request->fd = fd;
    return start(L, request, run_file_sync);
}

static void run_directory_sync(uv_work_t *work)
{
    struct file_request *request = work->data;
    request->result = myco_os_sync_names(request->path);
}

/* sync_directory(path, callback) */
static int sync_directory(lua_State *L)
{
    const char *path = myco__check_text(L, 1);
    struct file_request *request = new_request(L, 2);
    request->path = myco_strdup(path);
    return start(L, request, run_directory_sync);
}

static void run_rename(uv_work_t *work)
{
    struct file_request *request = work->data;
    request->result = myco_os_rename(request->path, request->new_path, 0);
}

/* rename_file(from, to, callback) */
static int rename_file(lua_State *L)
{
    const char *from = myco__check_text(L, 1), *to = myco__check_text(L, 2);
    struct file_request *request = new_request(L, 3);
    request->path = myco_strdup(from);
    request->new_path = myco_strdup(to);
    return start(L, request, run_rename);
}

const luaL_Reg myco__durable_file_functions[] = {{"sync_file", sync_file},
    {"sync_directory", sync_directory}, {"rename_file", rename_file}, {NULL, NULL}};
