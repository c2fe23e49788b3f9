/* Lua bindings for watches, which deliver pages of committed changes. */
#include "bridge/bind/bind.h"

static const char *const change_kind_names[] = {"", "put", "del", "expire", "edit"};

void myco__push_changes(lua_State *L, const struct myco_change_event *events, size_t count)
{
    lua_createtable(L, (int)count, 3);
    for (size_t i = 0; i < count; i++) {
        const struct myco_change_event *event = &events[i];
        lua_createtable(L, 0, 5);
        myco__set_string_field(L, "kind", change_kind_names[event->kind]);
        myco__set_slice_field(L, "key", event->key);
        myco__set_integer_field(L, "version", event->version);
        myco__set_integer_field(L, "time_ms", event->time_ms);
        if (event->kind == MYCO_WATCH_PUT) myco__set_slice_field(L, "value", event->value);
        lua_rawseti(L, -2, (lua_Integer)i + 1);
    }
}

/* Pushes { {kind =, key =, value =, version =, time_ms =}, …, message =, code =, ready = }. */
static int push_watch_page(lua_State *L, const void *payload)
{
    const struct myco_watch_page *page = payload;
    myco__push_changes(L, page->events, page->count);
    myco__set_boolean(L, "ready", page->ready);
    if (page->status) {
        myco__set_string_field(L, "message", page->message);
        myco__set_string_field(L, "code", myco_errname(page->status));
    }
    return 1;
}

/* Delivers a page, and pauses the watch until Lua has processed it and calls watch_more(). */
static bool on_page(const struct myco_watch_page *page, void *data)
{
    myco__callback_invoke(data, push_watch_page, page);
    return false;
}

static void stop_watch(struct myco__resource *resource)
{
    myco_unwatch(resource->handle, NULL, NULL); /* No callback can follow, as this is the loop. */
}

/* watch(septum, prefix, token, node, function(page)): returns a resource. The watch pauses after
 * each page until watch_more() is called. */
static int watch_start(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_watch *watch = NULL;
    struct myco_septum *septum = myco__check_septum(L, 1);
    struct myco_slice prefix = myco__check_slice(L, 2), token = myco__check_slice(L, 3);
    struct myco *node = myco__check_node(L, 4);
    lua_pushvalue(L, 4);
    lua_insert(L, 1); /* myco__resource_new() expects the node at index 1. */
    struct myco__resource *resource =
        myco__resource_new(L, node, myco__callback_new(L, 6), stop_watch);
    int rc = myco_watch(septum, prefix, token, on_page, resource->callback, &watch, &err);
    return myco__resource_finish(L, resource, rc, watch, &err);
}

/* watch_more(watch): resumes the watch. */
static int watch_resume(lua_State *L)
{
    struct myco__resource *resource = myco__check_resource(L, 1);
    if (resource && resource->release == stop_watch) myco_watch_resume(resource->handle);
    return 0;
}

/* watch_resume_token(watch): returns a token with which a later watch() can resume. */
static int watch_resume_token(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_value token;
    struct myco__resource *resource = myco__check_resource(L, 1);
    if (!resource || resource->release != stop_watch)
        return myco__push_failure(
            L, MYCO_ECLOSED, "the watch is closed, and delivers no more changes");
    if (myco_watch_token(resource->handle, &token, &err)) return myco__push_err(L, &err);
    lua_pushlstring(L, token.data, token.size);
    myco_value_release(&token);
    return 1;
}

const luaL_Reg myco__watch_functions[] = {{"watch", watch_start}, {"watch_more", watch_resume},
    {"watch_token", watch_resume_token}, {NULL, NULL}};
