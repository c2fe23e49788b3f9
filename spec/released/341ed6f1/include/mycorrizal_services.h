/* Hypha's services: what the instances offer, known to all of them. A part of <mycorrizal.h>, which
 * includes it: the same rules hold. */
#include <mycorrizal.h> /* includes this one at its place */

#ifndef MYCORRIZAL_SERVICES_H
#define MYCORRIZAL_SERVICES_H

#ifdef __cplusplus
extern "C" {
#endif

struct myco_service; /* a handle; goes with its node, or with myco_withdraw() */

/* What others get to know. Texts are copied; NULL: "". */
struct myco_service_options {
    size_t size;         /* sizeof(struct myco_service_options) */
    const char *address; /* where it is reached: "10.0.0.5:8080", a URL, …; at most 255 bytes */
    const char *version; /* at most 63 bytes */
    const char *tags;    /* "eu,blue", at most 255 bytes */
};
#define MYCO_SERVICE_OPTIONS_INIT MYCO_SIZED(struct myco_service_options)

/* Offers a service under a name (1 to 63 printable characters without spaces or '/'), until it is
 * withdrawn or the node is gone. All nodes find it within a moment, and within 3 s after whatever
 * failed. EINVAL (the message says what is wrong), ECLOSED. Any thread; does not wait. */
MYCO_API int myco_advertise(struct myco *node, const char *name,
    const struct myco_service_options *options, struct myco_service **service,
    struct myco_err *err);
/* One that is not well is not found until it is again. Any thread. */
MYCO_API int myco_service_health(struct myco_service *service, bool well);
/* Takes the handle. Any thread. */
MYCO_API void myco_withdraw(struct myco_service *service);

/* Who offers `name` (NULL: any service) with this tag (NULL: any): MessagePack, an array of {name,
 * node, id = of the node, address, version, tags = [text]}. Only what is well, and of nodes that
 * are believed alive; empty when there is none. Of several the first is another each time, so
 * whoever takes it spreads the load: each node as often as the policy `queue` gives it weight,
 * asked with the service's name; by default all the same. At most 10,000. */
MYCO_API int myco_lookup_async(struct myco *node, const char *name, const char *tag,
    unsigned timeout_ms, myco_result_cb cb, void *data);
/* Waits; *value is given. Not from a callback: EBUSY. */
MYCO_API int myco_lookup(struct myco *node, const char *name, const char *tag,
    struct myco_value *value, struct myco_err *err);

struct myco_service_watch; /* a handle; goes with its node, or with myco_service_unwatch() */

/* Calls back on the loop with who offers it, as myco_lookup() says, but in a fixed order: soon, and
 * each time that this has changed, at once when a node came or went, else within a second. EINVAL:
 * name or tag is too long; ECLOSED. Any thread; does not wait for an answer. */
MYCO_API int myco_service_watch(struct myco *node, const char *name, const char *tag,
    myco_result_cb cb, void *data, struct myco_service_watch **watch, struct myco_err *err);
/* Takes the watch; no callback begins after it returned. Any thread, the callback too. */
MYCO_API void myco_service_unwatch(struct myco_service_watch *watch);

#ifdef __cplusplus
}
#endif

#endif
