/* The public functions for service registration and discovery. */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "core/bus/service_registration.h"
#include "node/api/blocking.h"

struct myco_service {
    struct node_handle handle;
    struct core_service *service; /* Used only on the loop */
    const char *name;             /* Like `options`, valid only during creation */
    const struct myco_service_options *options;
    bool is_healthy;
};

static int start_advertising(struct myco *node, void *arg)
{
    struct myco_service *service = arg;
    service->service = core_service_new(node->core, service->name, service->options);
    node_handle_register(&service->handle, node);
    return 0;
}

int myco_advertise(struct myco *node, const char *name,
    const struct myco_service_options *user_options, struct myco_service **service_out,
    struct myco_err *err)
{
    struct myco_service_options options;
    int rc = NODE_COPY_OPTIONS(options, myco_service_options, user_options, err);
    if (!rc) rc = core_service_check(name, &options, err);
    if (rc) return rc;
    struct myco_service *service = myco_alloc(sizeof *service);
    service->name = name;
    service->options = &options;
    rc = node_call(node, start_advertising, service);
    if (rc) {
        myco_free(service);
        return myco_err(err, rc, "service %s: %s", name, myco_strerror(rc));
    }
    *service_out = service;
    return 0;
}

static int update_health(struct myco *node, void *arg)
{
    struct myco_service *service = arg;
    (void)node;
    core_service_set_healthy(
        service->service, __atomic_load_n(&service->is_healthy, __ATOMIC_RELAXED));
    return 0;
}

int myco_service_health(struct myco_service *service, bool healthy)
{
    __atomic_store_n(&service->is_healthy, healthy, __ATOMIC_SEQ_CST);
    return node_call(service->handle.node, update_health, service);
}

static int withdraw_service(struct myco *node, void *arg)
{
    struct myco_service *service = arg;
    (void)node;
    core_service_free(service->service);
    node_handle_free(&service->handle);
    return 0;
}

void myco_withdraw(struct myco_service *service)
{
    if (service) node_call_teardown(service->handle.node, withdraw_service, service);
}

struct myco_service_watch {
    struct node_handle handle;
    struct core_service_watch *watch; /* Used only on the loop */
    const char *name, *tag;           /* Valid only during creation */
    myco_result_cb cb;
    void *data;
};

static int start_service_watch(struct myco *node, void *arg)
{
    struct myco_service_watch *watch = arg;
    watch->watch = core_service_watch(node->core, watch->name, watch->tag, watch->cb, watch->data);
    return 0;
}

int myco_service_watch(struct myco *node, const char *name, const char *tag, myco_result_cb cb,
    void *data, struct myco_service_watch **watch_out, struct myco_err *err)
{
    NODE_REQUIRE(cb, err);
    struct myco_service_watch initial = {
        .name = name ? name : "", .tag = tag ? tag : "", .cb = cb, .data = data};
    if (strlen(initial.name) > MYCO_STATE_NAME_MAX || strlen(initial.tag) > CORE_SERVICE_TAGS_MAX)
        return myco_err(err, MYCO_EINVAL, "cannot start the service watch: the %s is too long",
            strlen(initial.name) > MYCO_STATE_NAME_MAX ? "name" : "tag");
    struct myco_service_watch *watch = myco_alloc(sizeof *watch);
    *watch = initial;
    *watch_out = watch;
    int rc = node_handle_start(&watch->handle, node, start_service_watch, watch);
    if (rc == 0) return 0;
    *watch_out = NULL;
    return myco_err(err, rc, "service watch: %s", node_strerror(node, rc));
}

static int stop_service_watch(struct myco *node, void *arg)
{
    struct myco_service_watch *watch = arg;
    (void)node;
    core_service_unwatch(watch->watch);
    node_handle_free(&watch->handle);
    return 0;
}

void myco_service_unwatch(struct myco_service_watch *watch)
{
    if (watch) node_call_teardown(watch->handle.node, stop_service_watch, watch);
}

struct lookup_request {
    struct node_request base;
    const char *name, *tag;
    unsigned timeout_ms;
};

static void begin_service_lookup(struct myco *node, struct node_request *base)
{
    const struct lookup_request *request = MYCO_CONTAINER(base, struct lookup_request, base);
    core_services_lookup(
        node->core, request->name, request->tag, request->timeout_ms, base->cb, base->data);
}

int myco_lookup_async(struct myco *node, const char *name, const char *tag, unsigned timeout_ms,
    myco_result_cb cb, void *data)
{
    struct lookup_request request = {{.begin = begin_service_lookup, .cb = cb, .data = data},
        name ? name : "", tag ? tag : "", timeout_ms};
    if (strlen(request.name) > MYCO_STATE_NAME_MAX || strlen(request.tag) > CORE_SERVICE_TAGS_MAX)
        return node_fail(MYCO_EINVAL, "the service name or tag is too long");
    return NODE_SUBMIT(node, &request, .strings = {&request.name, &request.tag});
}

int myco_lookup(struct myco *node, const char *name, const char *tag, struct myco_value *value,
    struct myco_err *err)
{
    struct node_blocking_call call = {node, err, .value = value};
    return NODE_BLOCK(&call, myco_lookup_async, node, name, tag, 0);
}
