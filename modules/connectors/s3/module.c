/* Lua bindings of the S3 worker. The connector's Lua code submits requests and awaits them. */
#include <errno.h>
#include <lauxlib.h>
#include <string.h>

#include "base/mem.h"
#include "connectors/lua_type.h"
#include "mycorrizal.h"
#include "request_thread.h"
#include "sandbox/lua_numbers.h"
#include "sandbox/lua_values.h"

#define WORKER_METATABLE  "mycorrizal.s3.line"
#define BODY_METATABLE    "mycorrizal.s3.body"
#define ELEMENT_NAMES_MAX 9 /* The most names that find_elements() accepts. */

MYCO_API int luaopen_bucket(lua_State *L);

static struct s3_worker *check_worker(lua_State *L)
{
    struct s3_worker **worker = luaL_checkudata(L, 1, WORKER_METATABLE);
    luaL_argcheck(L, *worker, 1, "the S3 client is closed");
    return *worker;
}

static int close_worker(lua_State *L)
{
    struct s3_worker **worker = luaL_checkudata(L, 1, WORKER_METATABLE);
    if (*worker) s3_worker_close(*worker);
    *worker = NULL;
    return 0;
}

/* open(url, key_id, secret): returns a client. Its first response (ID 0) tells if it opened. */
static int open_worker(lua_State *L)
{
    const char *url = luaL_checkstring(L, 1), *key_id = luaL_optstring(L, 2, NULL);
    const char *secret_key = luaL_optstring(L, 3, NULL);
    struct s3_worker **worker = lua_newuserdatauv(L, sizeof *worker, 0);
    *worker = NULL;
    luaL_setmetatable(L, WORKER_METATABLE);
    *worker = s3_worker_open(url, key_id, secret_key);
    if (!*worker)
        return luaL_error(L, "cannot start a thread for the S3 client: %s", strerror(errno));
    return 1;
}

/* event(): returns a descriptor, for io/poll.lua, that is readable when a response is ready. */
static int push_wakeup(lua_State *L)
{
    lua_pushinteger(L, s3_worker_wakeup(check_worker(L)));
    return 1;
}

static const char *const http_methods[] = {"GET", "PUT", "POST", "DELETE", "HEAD", NULL};
static const char *const query_names[] = {"continuation-token", "encoding-type", "key-marker",
    "list-type", "partNumber", "prefix", "upload-id-marker", "uploadId", "uploads", NULL};
static const char *const header_names[] = {"accept-encoding", "content-type", "if-match", "range",
    "x-amz-checksum-algorithm", "x-amz-meta-myco-upload", NULL};

/* Reads { name, value, … } at `index` without copying, since a Lua error would leak the copies. */
static size_t read_name_value_pairs(
    lua_State *L, int index, const char *const *names, const char *pairs[][2], size_t count_max)
{
    size_t pair_count = 0;
    if (lua_isnoneornil(L, index)) return 0;
    luaL_checktype(L, index, LUA_TTABLE);
    for (lua_Integer i = 1; lua_rawgeti(L, index, i) != LUA_TNIL; i += 2) {
        luaL_argcheck(L, pair_count < count_max, index, "too many entries");
        pairs[pair_count][0] = names[luaL_checkoption(L, -1, NULL, names)];
        lua_rawgeti(L, index, i + 1);
        pairs[pair_count++][1] = luaL_checkstring(L, -1);
        lua_pop(L, 2); /* The list keeps the strings alive. */
    }
    lua_pop(L, 1);
    return pair_count;
}

/* ── Request bodies: contiguous buffers that are shared instead of copied ── */

static struct s3_body *check_body(lua_State *L, int index)
{
    struct s3_body **body = luaL_checkudata(L, index, BODY_METATABLE);
    luaL_argcheck(L, *body, index, "the body of this S3 request has already been closed");
    return *body;
}

/* body(size): returns an empty body that can hold up to `size` bytes. */
static int new_body(lua_State *L)
{
    lua_Integer size = myco__check_integer(L, 1, "size", 1, MYCO_LUA_SIZE_MAX);
    struct s3_body **body = lua_newuserdatauv(L, sizeof *body, 0);
    *body = NULL;
    luaL_setmetatable(L, BODY_METATABLE);
    *body = s3_body_new((size_t)size);
    return 1;
}

/* add(text, from): appends as much of `text` as fits, and returns the position of the remainder. */
static int add_to_body(lua_State *L)
{
    struct s3_body *body = check_body(L, 1);
    size_t size, space = body->bytes.size_max - body->bytes.size;
    const char *text = luaL_checklstring(L, 2, &size);
    lua_Integer start_pos = myco__check_integer(L, 3, "start", 1, (lua_Integer)size + 1);
    size_t added_size = size - (size_t)start_pos + 1;
    if (added_size > space) added_size = space;
    myco_buf_bytes(&body->bytes, text + start_pos - 1, added_size);
    if (body->bytes.failed) return luaL_error(L, "out of memory while buffering an S3 upload");
    lua_pushinteger(L, start_pos + (lua_Integer)added_size);
    return 1;
}

static int push_body_size(lua_State *L)
{
    lua_pushinteger(L, (lua_Integer)check_body(L, 1)->bytes.size);
    return 1;
}

/* Drops Lua's reference to the body. A request in flight has its own reference. */
static int close_body(lua_State *L)
{
    struct s3_body **body = luaL_checkudata(L, 1, BODY_METATABLE);
    s3_body_unref(*body);
    *body = NULL;
    return 0;
}

/* Returns a reference to the body at `index`, a new body if it is a string, or NULL for nil. */
static struct s3_body *ref_body(lua_State *L, int index)
{
    size_t body_size;
    if (lua_isnoneornil(L, index)) return NULL;
    if (lua_type(L, index) == LUA_TUSERDATA) return s3_body_ref(check_body(L, index));
    const char *text = luaL_checklstring(L, index, &body_size);
    struct s3_body *body = s3_body_new(0);
    myco_buf_bytes(&body->bytes, text, body_size);
    return body;
}

/* submit(id, method, key, query, headers, body, response_max): submits a request. `query` and
 * `headers` are sorted lists { name, value, … }. `key` and `body` may be nil. */
static int submit_request(lua_State *L)
{
    const char *query[S3_QUERY_PARAMETERS_MAX][2], *header[S3_HEADERS_MAX - 1][2];
    struct s3_worker *worker = check_worker(L);
    lua_Integer id = myco__check_integer(L, 2, "id", 1, INT64_MAX),
                response_max = myco__opt_integer(L, 8, "response_max", 0, INT64_MAX, 1 << 20);
    const char *method = http_methods[luaL_checkoption(L, 3, NULL, http_methods)];
    const char *key = luaL_optstring(L, 4, NULL);
    size_t query_count = read_name_value_pairs(L, 5, query_names, query, S3_QUERY_PARAMETERS_MAX);
    size_t header_count = read_name_value_pairs(L, 6, header_names, header, S3_HEADERS_MAX - 1);
    luaL_argcheck(L, id > 0, 2, "the request ID must be at least 1");
    struct s3_body *body = ref_body(L, 7); /* nothing below may raise, as `body` would leak */

    struct s3_job *job = myco_alloc(sizeof *job);
    job->id = id;
    job->method = method;
    job->key = key ? myco_strdup(key) : NULL;
    for (size_t i = 0; i < query_count; i++)
        job->query[i] = (struct myco_s3_parameter){query[i][0], myco_strdup(query[i][1])};
    for (size_t i = 0; i < header_count; i++)
        job->headers[i] = (struct myco_http_header){header[i][0], myco_strdup(header[i][1])};
    job->query_count = query_count;
    job->header_count = header_count;
    job->response_size_max = (size_t)response_max;
    job->request_body = body;
    if (body && body->bytes.failed) {
        s3_job_free(job);
        return luaL_error(L, "out of memory while creating an S3 request");
    }
    s3_worker_submit(worker, job);
    return 0;
}

static void set_string_field(lua_State *L, const char *name, const char *text)
{
    if (text[0]) myco__set_string_field(L, name, text);
}

/* take(): returns the next response, { id, status, range, body, etag, checksum, mark }, or nothing if none is
 * ready. A failure has `error`, `message` and S3's `code`. A log message has the ID -1. */
static int take_response(lua_State *L)
{
    struct s3_job *job = s3_worker_pop_completed_job(check_worker(L));
    if (!job) return 0;
    lua_createtable(L, 0, 4);
    myco__set_integer_field(L, "id", (uint64_t)job->id);
    if (job->status) set_string_field(L, "error", myco_errname(job->status));
    set_string_field(L, "message", job->message);
    set_string_field(L, "code", job->error_code);
    myco__set_integer_field(L, "status", (uint64_t)job->http_status);
    myco__set_boolean(L, "has_store_header", job->has_store_header);
    set_string_field(L, "range", job->content_range);
    set_string_field(L, "etag", job->etag);
    set_string_field(L, "checksum", job->checksum);
    set_string_field(L, "mark", job->upload_marker);
    myco__set_slice_field(L, "body", myco_bytes(job->response_body.data, job->response_body.size));
    s3_job_free(job);
    return 1;
}

struct element_list {
    lua_State *L;
    lua_Integer count;
};

static void on_element(const char *name, const char *text, void *data)
{
    struct element_list *list = data;
    lua_pushstring(list->L, name);
    lua_rawseti(list->L, -2, ++list->count);
    lua_pushstring(list->L, text);
    lua_rawseti(list->L, -2, ++list->count);
}

/* elements(xml, name, …): returns { name, text, … } for all elements with one of these names, in
 * document order. Returns nothing if the document is incomplete. */
static int find_elements(lua_State *L)
{
    const char *names[ELEMENT_NAMES_MAX + 1] = {NULL};
    struct element_list list = {L, 0};
    size_t xml_size;
    const char *xml = luaL_checklstring(L, 1, &xml_size);
    int name_count = lua_gettop(L) - 1;
    luaL_argcheck(L, name_count <= ELEMENT_NAMES_MAX, ELEMENT_NAMES_MAX + 2, "too many names");
    for (int i = 0; i < name_count; i++) names[i] = luaL_checkstring(L, i + 2);
    lua_newtable(L);
    return myco_s3_each_element(myco_bytes(xml, xml_size), names, on_element, &list) ? 1 : 0;
}

int luaopen_bucket(lua_State *L)
{
    static const luaL_Reg worker_methods[] = {{"event", push_wakeup}, {"submit", submit_request},
        {"take", take_response}, {"close", close_worker}, {"__gc", close_worker},
        {"__close", close_worker}, {NULL, NULL}};
    static const luaL_Reg body_methods[] = {{"add", add_to_body}, {"size", push_body_size},
        {"close", close_body}, {"__gc", close_body}, {"__close", close_body}, {NULL, NULL}};
    static const luaL_Reg functions[] = {
        {"open", open_worker}, {"body", new_body}, {"elements", find_elements}, {NULL, NULL}};
    connector_define_type(L, WORKER_METATABLE, worker_methods);
    connector_define_type(L, BODY_METATABLE, body_methods);
    luaL_newlib(L, functions);
    return 1;
}
