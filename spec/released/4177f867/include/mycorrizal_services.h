/* Service discovery: a node advertises services, and every node can look them up. This header is
 * included by mycorrizal.h. The rules in mycorrizal.h for threads, errors and ownership also apply
 * here. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_SERVICES_H
#define MYCORRIZAL_SERVICES_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Service discovery ───────────────────────────────────────────────────────────────────────── */

/* An opaque handle for an advertised service. It is freed by myco_withdraw(), or when the node
 * closes. */
struct myco_service;

/* Details about a service, which other nodes receive when they look the service up. The strings are
 * copied. A NULL string is treated as "". */
struct myco_service_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Address of the service, such as "10.0.0.5:8080" or a URL. At most 255 bytes. */
    const char *address;
    /* Version of the service. At most 63 bytes. */
    const char *version;
    /* Comma-separated tags, such as "eu,blue". At most 255 bytes. */
    const char *tags;
};

/* Initialiser for `struct myco_service_options`. It sets the `size` field, and gives every option
 * its default. */
#define MYCO_SERVICE_OPTIONS_INIT MYCO_SIZED(struct myco_service_options)

/* Advertises a service until it is withdrawn or the node stops. `name` has 1 to 63 printable
 * characters, without spaces or slashes. Other nodes normally see the service almost immediately.
 * After a node or network failure, other nodes can take up to 3 s to see the service.
 *
 * Fails with MYCO_EINVAL if an argument is invalid, and with MYCO_ECLOSED if the node is closed.
 * Does not wait for other nodes. May be called from any thread. */
MYCO_API int myco_advertise(struct myco *node, const char *name,
    const struct myco_service_options *options, struct myco_service **service,
    struct myco_err *err);

/* Marks a service as healthy or unhealthy. Lookups omit a service while it is unhealthy. May be
 * called from any thread. */
MYCO_API int myco_service_health(struct myco_service *service, bool healthy);

/* Stops advertising a service, and frees the handle. May be called from any thread. */
MYCO_API void myco_withdraw(struct myco_service *service);

/* Asynchronous form of myco_lookup(). The array is in `result->value`. If `timeout_ms` is 0, the
 * node's default timeout applies. May be called from any thread. The callback runs once on the
 * event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_lookup_async(struct myco *node, const char *name, const char *tag,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Lists the instances of the service `name` that have the tag `tag`. If `name` or `tag` is NULL,
 * any name or tag matches. The result is a MessagePack array. Each entry has the instance's `name`,
 * `address`, `version` and `tags`, and the name (`node`) and `id` of its node. The array contains
 * only healthy instances on nodes that are considered alive. It has at most 10,000 entries, and may
 * be empty.
 *
 * Successive calls rotate the order of the instances. If you always use the first entry, your
 * requests are therefore spread across the instances. To send more requests to some nodes than to
 * others, use a policy of the kind `queue` to give each node a weight. The lookup passes the
 * service's name to that policy, and lists nodes with higher weights first more often. By default,
 * all weights are equal. The caller must release `*value` with myco_value_release(). This function
 * blocks. If you call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_lookup(struct myco *node, const char *name, const char *tag,
    struct myco_value *value, struct myco_err *err);

/* An opaque handle for a service watch. It is freed by myco_service_unwatch(), or when the node
 * closes. */
struct myco_service_watch;

/* Watches the instances of a service. `cb` receives the same array as myco_lookup(), but in a
 * stable order. `cb` runs on the event-loop thread, once at the start and then after each change.
 * When a node joins or leaves, the watch reports the change immediately. Any other change to the
 * service's instances is reported within a second.
 *
 * Fails with MYCO_EINVAL if `name` or `tag` is too long, and with MYCO_ECLOSED if the node is
 * closed. Does not wait for the first result. May be called from any thread. */
MYCO_API int myco_service_watch(struct myco *node, const char *name, const char *tag,
    myco_result_cb cb, void *data, struct myco_service_watch **watch, struct myco_err *err);

/* Stops a service watch and frees it. No callback starts after this function returns. May be called
 * from any thread, and from the watch's callback. */
MYCO_API void myco_service_unwatch(struct myco_service_watch *watch);

#ifdef __cplusplus
}
#endif

#endif
