/* A session runs one request at a time with libcurl's multi interface, and keeps its connections
 * open between requests. Its sockets are in an epoll set, which Lua watches on the libuv loop:
 *
 *   session:start(request), then session:step() whenever the set is readable or the timeout of the
 *   last step has passed, until a step returns the result. No call blocks. */
#include "module.h"

#include <curl/curl.h>
#include <errno.h>
#include <fcntl.h>
#include <lauxlib.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/system_files.h"

#define SESSION_TYPE    "mycorrizal.curl.session"
#define HEAD_MAX        ((size_t)256 * 1024)
#define EVENTS_MAX      8
#define CONNECTIONS_MAX 4L
#define IDLE_WAIT_MS    1000

struct session {
    CURLM *multi;
    int epoll;
    struct request {
        CURL *easy;
        struct curl_slist *headers;
        char *body; /* of the response */
        size_t size, capacity, size_max, head_size;
        bool has_head, is_too_big;
        char message[CURL_ERROR_SIZE];
    } request;
};

static int on_socket(CURL *easy, curl_socket_t socket, int what, void *data, void *socket_data)
{
    const struct session *session = data;
    struct epoll_event event = {.data.fd = socket};
    (void)easy;
    (void)socket_data;
    if (what == CURL_POLL_REMOVE) {
        /* This fails only if libcurl has closed the socket, which removes it too. */
        epoll_ctl(session->epoll, EPOLL_CTL_DEL, socket, NULL);
        return 0;
    }
    if (what & CURL_POLL_IN) event.events |= EPOLLIN;
    if (what & CURL_POLL_OUT) event.events |= EPOLLOUT;
    if (epoll_ctl(session->epoll, EPOLL_CTL_MOD, socket, &event) == 0) return 0;
    return epoll_ctl(session->epoll, EPOLL_CTL_ADD, socket, &event);
}

/* Child processes must not inherit the connection. */
static curl_socket_t open_socket(void *data, curlsocktype purpose, struct curl_sockaddr *address)
{
    (void)data;
    (void)purpose;
    return socket(address->family, address->socktype | SOCK_CLOEXEC, address->protocol);
}

static size_t on_header(const char *line, size_t one, size_t size, void *data)
{
    struct request *request = data;
    long status = 0;
    (void)one;
    request->head_size += size;
    if (request->head_size > HEAD_MAX) {
        request->is_too_big = true;
        return 0;
    }
    curl_easy_getinfo(request->easy, CURLINFO_RESPONSE_CODE, &status);
    if (status >= 200 && size > 0 && (line[0] == '\r' || line[0] == '\n')) request->has_head = true;
    return size;
}

static size_t on_body(const char *bytes, size_t one, size_t size, void *data)
{
    struct request *request = data;
    (void)one;
    if (size > request->size_max - request->size) {
        request->is_too_big = true;
        size = request->size_max - request->size;
    }
    if (size == 0) return 0;
    if (size > request->capacity - request->size) {
        size_t capacity = 2 * (request->size + size);
        if (capacity > request->size_max) capacity = request->size_max;
        char *grown = realloc(request->body, capacity);
        if (!grown) return 0;
        request->body = grown;
        request->capacity = capacity;
    }
    memcpy(request->body + request->size, bytes, size);
    request->size += size;
    return size;
}

static void end_request(struct session *session)
{
    struct request *request = &session->request;
    if (request->easy) {
        curl_multi_remove_handle(session->multi, request->easy);
        curl_easy_cleanup(request->easy);
    }
    curl_slist_free_all(request->headers);
    free(request->body);
    memset(request, 0, sizeof *request);
}

static int fail(lua_State *L, const char *message, const char *code)
{
    lua_pushnil(L);
    lua_pushstring(L, message);
    lua_pushstring(L, code);
    return 3;
}

static struct session *check_open(lua_State *L)
{
    struct session *session = luaL_checkudata(L, 1, SESSION_TYPE);
    luaL_argcheck(L, session->multi, 1, "the libcurl session is closed");
    return session;
}

static bool set_default_ca(CURL *easy)
{
    char buffer[MYCO_INSTALLED_PATH_MAX];
    const char *ca = myco_fallback_ca_file(buffer);
    return !ca || curl_easy_setopt(easy, CURLOPT_CAINFO, ca) == CURLE_OK;
}

/* The functions below read the request table at index 2. */

static bool set_strings(lua_State *L, CURL *easy)
{
    static const struct {
        const char *field;
        CURLoption option;
    } strings[] = {{"url", CURLOPT_URL}, {"method", CURLOPT_CUSTOMREQUEST},
        {"proxy", CURLOPT_PROXY}, {"ca", CURLOPT_CAINFO}, {"ca_directory", CURLOPT_CAPATH},
        {"certificate", CURLOPT_SSLCERT}, {"key", CURLOPT_SSLKEY}};
    for (size_t i = 0; i < sizeof strings / sizeof strings[0]; i++) {
        /* The value false removes libcurl's default. */
        bool is_set = lua_getfield(L, 2, strings[i].field) == LUA_TNIL ||
                      curl_easy_setopt(easy, strings[i].option, lua_tostring(L, -1)) == CURLE_OK;
        lua_pop(L, 1);
        if (!is_set) return false;
    }
    return true;
}

static bool set_headers(lua_State *L, struct request *request)
{
    lua_getfield(L, 2, "headers");
    for (lua_Integer i = 1; lua_geti(L, -1, i) == LUA_TSTRING; i++) {
        struct curl_slist *headers = curl_slist_append(request->headers, lua_tostring(L, -1));
        if (!headers) return false;
        request->headers = headers;
        lua_pop(L, 1);
    }
    lua_pop(L, 2);
    return curl_easy_setopt(request->easy, CURLOPT_HTTPHEADER, request->headers) == CURLE_OK;
}

static bool set_body(lua_State *L, CURL *easy)
{
    size_t size = 0;
    lua_getfield(L, 2, "method");
    lua_getfield(L, 2, "body");
    const char *method = luaL_checkstring(L, -2), *body = lua_tolstring(L, -1, &size);
    if (strcmp(method, "HEAD") == 0) curl_easy_setopt(easy, CURLOPT_NOBODY, 1L);
    bool is_set =
        !body || (!curl_easy_setopt(easy, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)size) &&
                     !curl_easy_setopt(easy, CURLOPT_COPYPOSTFIELDS, body));
    lua_pop(L, 2);
    return is_set;
}

static lua_Integer integer_field(lua_State *L, const char *name)
{
    lua_getfield(L, 2, name);
    lua_Integer value = luaL_checkinteger(L, -1);
    lua_pop(L, 1);
    return value;
}

static void set_fixed_options(struct request *request)
{
    CURL *easy = request->easy;
    curl_easy_setopt(easy, CURLOPT_ERRORBUFFER, request->message);
    curl_easy_setopt(easy, CURLOPT_NOSIGNAL, 1L);
    curl_easy_setopt(easy, CURLOPT_PATH_AS_IS, 1L);
    curl_easy_setopt(easy, CURLOPT_NOPROXY, ""); /* The caller has chosen the proxy. */
    curl_easy_setopt(easy, CURLOPT_SUPPRESS_CONNECT_HEADERS, 1L);
    curl_easy_setopt(easy, CURLOPT_HTTP_CONTENT_DECODING, 0L); /* See io/content_encoding.lua. */
    curl_easy_setopt(easy, CURLOPT_TCP_KEEPALIVE, 1L);
    curl_easy_setopt(easy, CURLOPT_KEYPASSWD, ""); /* Never prompt on the terminal. */
    curl_easy_setopt(easy, CURLOPT_OPENSOCKETFUNCTION, open_socket);
    curl_easy_setopt(easy, CURLOPT_HEADERFUNCTION, on_header);
    curl_easy_setopt(easy, CURLOPT_HEADERDATA, request);
    curl_easy_setopt(easy, CURLOPT_WRITEFUNCTION, on_body);
    curl_easy_setopt(easy, CURLOPT_WRITEDATA, request);
#if CURL_AT_LEAST_VERSION(7, 87, 0)
    curl_easy_setopt(easy, CURLOPT_PROTOCOLS_STR, "http,https");
    /* Without this option, ending a request waits for a name lookup that is in progress. */
    curl_easy_setopt(easy, CURLOPT_QUICK_EXIT, 1L);
#else
    curl_easy_setopt(easy, CURLOPT_PROTOCOLS, (long)(CURLPROTO_HTTP | CURLPROTO_HTTPS));
#endif
}

/* session:start(request) returns true, or nil, a message and a code. */
static int start(lua_State *L)
{
    struct session *session = check_open(L);
    struct request *request = &session->request;
    luaL_checktype(L, 2, LUA_TTABLE);
    end_request(session);
    request->size_max = (size_t)integer_field(L, "response_max");
    request->easy = curl_easy_init();
    if (!request->easy) return fail(L, "out of memory", "ENOMEM");
    set_fixed_options(request);
    curl_easy_setopt(request->easy, CURLOPT_TIMEOUT_MS, (long)integer_field(L, "timeout_ms"));
    if (!set_default_ca(request->easy) || !set_strings(L, request->easy) ||
        !set_headers(L, request) || !set_body(L, request->easy) ||
        curl_multi_add_handle(session->multi, request->easy) != CURLM_OK) {
        end_request(session);
        return fail(L, "libcurl cannot start the request", "ENOMEM");
    }
    lua_pushboolean(L, 1);
    return 1;
}

static const char *error_code(CURLcode result)
{
    switch (result) {
    case CURLE_URL_MALFORMAT:
    case CURLE_UNSUPPORTED_PROTOCOL: /* also a response that is not HTTP */
    case CURLE_WEIRD_SERVER_REPLY:
    case CURLE_BAD_CONTENT_ENCODING: return "EPROTO";
    case CURLE_COULDNT_RESOLVE_HOST:
    case CURLE_COULDNT_RESOLVE_PROXY: return "ENOTFOUND";
    case CURLE_COULDNT_CONNECT: return "ENOTCONN";
    case CURLE_PEER_FAILED_VERIFICATION:
    case CURLE_SSL_CACERT_BADFILE:
    case CURLE_SSL_CERTPROBLEM: return "EDENIED";
    case CURLE_OPERATION_TIMEDOUT: return "ETIMEDOUT";
    case CURLE_OUT_OF_MEMORY: return "ENOMEM";
    default: return "EIO";
    }
}

static void set_string_field(lua_State *L, const char *name, const char *value)
{
    lua_pushstring(L, value);
    lua_setfield(L, -2, name);
}

static void set_info_field(lua_State *L, const char *name, CURL *easy, CURLINFO info)
{
    long value = 0;
    curl_easy_getinfo(easy, info, &value);
    lua_pushinteger(L, value);
    lua_setfield(L, -2, name);
}

/* The result has `status` and `body` if the head of the final response has arrived, and then lists
 * the headers as name, value, name, value. It has `message` and `code` if the request failed. */
static void push_result(lua_State *L, const struct request *request, CURLcode result)
{
    lua_newtable(L);
    if (request->has_head) {
        lua_Integer count = 0;
        struct curl_header *header = NULL;
        while ((header = curl_easy_nextheader(request->easy, CURLH_HEADER, -1, header))) {
            lua_pushstring(L, header->name);
            lua_seti(L, -2, ++count);
            lua_pushstring(L, header->value);
            lua_seti(L, -2, ++count);
        }
        set_info_field(L, "status", request->easy, CURLINFO_RESPONSE_CODE);
        lua_pushlstring(L, request->body ? request->body : "", request->size);
        lua_setfield(L, -2, "body");
    }
    if (result == CURLE_OK) return;
    set_info_field(L, "proxy_status", request->easy, CURLINFO_HTTP_CONNECTCODE);
    set_string_field(L, "code", request->is_too_big ? "ETOOBIG" : error_code(result));
    set_string_field(
        L, "message", request->message[0] ? request->message : curl_easy_strerror(result));
}

static CURLMcode run_ready_sockets(const struct session *session)
{
    struct epoll_event events[EVENTS_MAX];
    int running, count = epoll_wait(session->epoll, events, EVENTS_MAX, 0);
    for (int i = 0; i < count; i++) {
        int flags = 0;
        if (events[i].events & (EPOLLIN | EPOLLHUP | EPOLLERR)) flags |= CURL_CSELECT_IN;
        if (events[i].events & EPOLLOUT) flags |= CURL_CSELECT_OUT;
        CURLMcode code =
            curl_multi_socket_action(session->multi, events[i].data.fd, flags, &running);
        if (code != CURLM_OK) return code;
    }
    return curl_multi_socket_action(session->multi, CURL_SOCKET_TIMEOUT, 0, &running);
}

/* session:step() returns the result, or nil and the milliseconds until the next step is due. */
static int step(lua_State *L)
{
    struct session *session = check_open(L);
    int left;
    long wait_ms = -1;
    CURLMcode code = run_ready_sockets(session);
    if (code != CURLM_OK) {
        lua_newtable(L);
        set_string_field(L, "message", curl_multi_strerror(code));
        set_string_field(L, "code", "EIO");
        end_request(session);
        return 1;
    }
    const CURLMsg *message = curl_multi_info_read(session->multi, &left);
    if (message && message->msg == CURLMSG_DONE) {
        push_result(L, &session->request, message->data.result);
        end_request(session);
        return 1;
    }
    curl_multi_timeout(session->multi, &wait_ms);
    lua_pushnil(L);
    lua_pushinteger(L, wait_ms < 0 ? IDLE_WAIT_MS : wait_ms);
    return 2;
}

/* session:close() cancels the request and closes the connections. */
static int close_session(lua_State *L)
{
    struct session *session = luaL_checkudata(L, 1, SESSION_TYPE);
    end_request(session);
    if (session->multi) curl_multi_cleanup(session->multi);
    if (session->epoll >= 0) close(session->epoll);
    session->multi = NULL;
    session->epoll = -1;
    return 0;
}

int myco_curl_session_open(lua_State *L)
{
    static const luaL_Reg methods[] = {{"start", start}, {"step", step}, {"close", close_session},
        {"__gc", close_session}, {NULL, NULL}};
    struct session *session = lua_newuserdatauv(L, sizeof *session, 0);
    *session = (struct session){.epoll = -1};
    if (luaL_newmetatable(L, SESSION_TYPE)) {
        luaL_setfuncs(L, methods, 0);
        lua_pushvalue(L, -1);
        lua_setfield(L, -2, "__index");
    }
    lua_setmetatable(L, -2);
    session->multi = curl_multi_init();
    if (!session->multi) return fail(L, "cannot initialise libcurl", "ENOMEM");
    curl_multi_setopt(session->multi, CURLMOPT_SOCKETFUNCTION, on_socket);
    curl_multi_setopt(session->multi, CURLMOPT_SOCKETDATA, session);
    curl_multi_setopt(session->multi, CURLMOPT_MAXCONNECTS, CONNECTIONS_MAX);
    session->epoll = epoll_create1(EPOLL_CLOEXEC);
    int descriptor = session->epoll < 0 ? -1 : fcntl(session->epoll, F_DUPFD_CLOEXEC, 0);
    if (descriptor < 0) return fail(L, strerror(errno), "EIO");
    lua_pushinteger(L, descriptor);
    return 2;
}
