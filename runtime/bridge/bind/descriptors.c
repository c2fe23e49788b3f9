/* Lua bindings for descriptors and resolver settings, which luv does not cover. */
#include "platform/descriptors.h"

#include <uv.h>

#include "base/descriptors.h"
#include "bridge/bind/bind.h"
#include "platform/acceptor.h"
#include "platform/port.h"
#include "platform/resolver.h"
#include "platform/socket.h"

/* Socket handles on Windows also fit in 32 bits. */
static myco_socket_t check_socket(lua_State *L, int index)
{
    return myco__check_int(L, index, "the socket");
}

/* own(descriptor): makes a forked child release the descriptor. Accepts nil. */
static int mark_close_on_fork(lua_State *L)
{
    myco_os_close_on_fork(lua_isnoneornil(L, 1) ? -1 : check_socket(L, 1));
    return 0;
}

/* descriptor_limit(): returns how many descriptors may be open, or nothing if there is no limit. */
static int push_descriptor_limit(lua_State *L)
{
    uint64_t limit = myco_os_raise_descriptor_limit(0);
    if (limit == MYCO_OS_DESCRIPTORS_UNLIMITED) return 0;
    lua_pushinteger(L, (lua_Integer)limit);
    return 1;
}

/* duplicate_socket(socket): returns a copy, for close_socket() to close, or nil and a message. */
static int duplicate_socket(lua_State *L)
{
    myco_socket_t copy;
    int rc = myco_os_socket_duplicate(check_socket(L, 1), &copy);
    if (rc) {
        lua_pushnil(L);
        lua_pushfstring(L, "cannot create a file descriptor: %s", uv_strerror(rc));
        return 2;
    }
    myco_os_close_on_fork(copy);
    lua_pushinteger(L, copy);
    return 1;
}

static int close_socket(lua_State *L)
{
    myco_os_socket_close(check_socket(L, 1));
    return 0;
}

static bool call_method(lua_State *L, const char *name)
{
    lua_getfield(L, 1, name);
    lua_pushvalue(L, 1);
    return lua_pcall(L, 1, 1, 0) == LUA_OK;
}

/* close_handle(handle): closes a socket of luv like myco_os_connection_close(). */
static int close_handle(lua_State *L)
{
    if (!call_method(L, "fileno")) return lua_error(L);
    myco_race_shortcut_begin();
    if (lua_isinteger(L, -1)) myco_race_forget_descriptor(check_socket(L, -1));
    bool is_closed = call_method(L, "close");
    myco_race_shortcut_end();
    return is_closed ? 0 : lua_error(L);
}

/* release_listener(socket), release_udp(socket), share_released_port(socket, port): see port.h. */
static int release_listener(lua_State *L)
{
    myco_os_port_release_listener(check_socket(L, 1));
    return 0;
}

static int release_udp(lua_State *L)
{
    myco_os_port_release_udp(lua_isnoneornil(L, 1) ? MYCO_NO_SOCKET : check_socket(L, 1));
    return 0;
}

static int share_released_port(lua_State *L)
{
    myco_os_port_share_released(
        check_socket(L, 1), (uint16_t)myco__check_integer(L, 2, "port", 0, UINT16_MAX));
    return 0;
}

/* listen_socket(socket, backlog): returns true, or nil and a message. */
static int listen_socket(lua_State *L)
{
    int rc = myco_os_socket_listen(check_socket(L, 1), myco__check_int(L, 2, "backlog"));
    return myco__push_uv_status(L, rc);
}

/* accept_socket(socket): returns a connection, nothing if none waits, or nil and a message. */
static int accept_socket(lua_State *L)
{
    myco_socket_t client;
    int rc = myco_os_socket_accept(check_socket(L, 1), &client);
    if (rc) return rc == UV_EAGAIN ? 0 : myco__push_uv_status(L, rc);
    lua_pushinteger(L, client);
    return 1;
}

/* admit_descriptor(descriptor, use): returns whether a connection fits the process's budget. */
static int admit_descriptor(lua_State *L)
{
    static const char *const names[] = {"client", "admin_port", "admin_socket", NULL};
    static const enum myco_descriptor_use uses[] = {
        MYCO_DESCRIPTOR_CLIENT, MYCO_DESCRIPTOR_ADMIN_PORT, MYCO_DESCRIPTOR_ADMIN_SOCKET};
    enum myco_descriptor_use use = uses[myco__check_option(L, 2, names[0], names)];
    lua_pushboolean(L, myco_descriptors_admit(check_socket(L, 1), use));
    return 1;
}

static int count_descriptor_shortage(lua_State *L)
{
    (void)L;
    myco_descriptors_count_shortage();
    return 0;
}

static void append_once(lua_State *L, int list, const char *text)
{
    lua_Integer count = luaL_len(L, list);
    lua_pushstring(L, text);
    for (lua_Integer i = 1; i <= count; i++) {
        lua_geti(L, list, i);
        bool is_listed = lua_rawequal(L, -1, -2);
        lua_pop(L, is_listed ? 2 : 1);
        if (is_listed) return;
    }
    lua_seti(L, list, count + 1);
}

static void append_server(const char *ip, void *L)
{
    append_once(L, 1, ip);
}

static void append_domain(const char *domain, void *L)
{
    append_once(L, 2, domain);
}

/* name_servers(): returns the lists of DNS servers and search domains that Windows has. */
static int list_name_servers(lua_State *L)
{
    lua_settop(L, 0);
    lua_newtable(L);
    lua_newtable(L);
    int rc = myco_os_each_resolver_setting(append_server, append_domain, L);
    return rc ? luaL_error(L, "cannot list the system's DNS servers: %s", uv_strerror(rc)) : 2;
}

const luaL_Reg myco__descriptor_functions[] = {{"own", mark_close_on_fork},
    {"descriptor_limit", push_descriptor_limit}, {"duplicate_socket", duplicate_socket},
    {"close_socket", close_socket}, {"listen_socket", listen_socket},
    {"accept_socket", accept_socket}, {"admit_descriptor", admit_descriptor},
    {"count_descriptor_shortage", count_descriptor_shortage}, {"name_servers", list_name_servers},
    {"release_listener", release_listener}, {"release_udp", release_udp},
    {"share_released_port", share_released_port}, {"close_handle", close_handle}, {NULL, NULL}};
