/* Lua bindings for service registration and discovery. */
#include "bridge/bind/bind.h"

static void withdraw_service(struct myco__resource *resource)
{
    myco_withdraw(resource->handle);
}

/* advertise(node, name, address, version, tags): returns a resource for service_health(). */
static int service_advertise(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_service *service = NULL;
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__check_text(L, 2);
    struct myco_service_options options = {.size = sizeof options,
        .address = myco__opt_text(L, 3, NULL),
        .version = myco__opt_text(L, 4, NULL),
        .tags = myco__opt_text(L, 5, NULL)};
    struct myco__resource *resource = myco__resource_new(L, node, NULL, withdraw_service);
    int rc = myco_advertise(node, name, &options, &service, &err);
    return myco__resource_finish(L, resource, rc, service, &err);
}

/* service_health(service, is_healthy): sets the health of an advertised service. */
static int service_set_health(lua_State *L)
{
    struct myco__resource *resource = myco__check_resource(L, 1);
    if (resource && resource->release == withdraw_service)
        /* This fails only if the node has closed, which withdraws the service. */
        (void)myco_service_health(resource->handle, lua_toboolean(L, 2));
    return 0;
}

/* lookup(node, name or nil, tag or nil, timeout_ms, callback): yields instances in MessagePack. */
static int service_lookup(lua_State *L)
{
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__opt_text(L, 2, NULL), *tag = myco__opt_text(L, 3, NULL);
    unsigned timeout_ms = myco__optional_ms(L, 4, "timeout");
    MYCO_LUA_RETURN_ASYNC(
        L, 5, myco__on_bytes_result, myco_lookup_async, node, name, tag, timeout_ms);
}

static void on_instances_changed(const struct myco_result *result, void *data)
{
    myco__callback_invoke(data, myco__push_value_or_failure, result);
}

static void unwatch_services(struct myco__resource *resource)
{
    myco_service_unwatch(resource->handle);
}

/* service_watch(node, name or nil, tag or nil, function(instances)): returns a resource. The
 * instances are encoded as for lookup(). */
static int service_watch(lua_State *L)
{
    struct myco_err err = {0};
    struct myco_service_watch *watch = NULL;
    struct myco *node = myco__check_node(L, 1);
    const char *name = myco__opt_text(L, 2, NULL), *tag = myco__opt_text(L, 3, NULL);
    struct myco__resource *resource =
        myco__resource_new(L, node, myco__callback_new(L, 4), unwatch_services);
    int rc =
        myco_service_watch(node, name, tag, on_instances_changed, resource->callback, &watch, &err);
    return myco__resource_finish(L, resource, rc, watch, &err);
}

const luaL_Reg myco__service_functions[] = {{"advertise", service_advertise},
    {"service_health", service_set_health}, {"lookup", service_lookup},
    {"service_watch", service_watch}, {NULL, NULL}};
