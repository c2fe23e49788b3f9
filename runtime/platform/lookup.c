/* See lookup.h. */
#include "platform/lookup.h"

#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include "platform/race_detector.h"
#include "platform/thread.h"

#define THREADS_MAX 32

struct myco_os_lookup {
    unsigned refcount; /* Atomic: one for the owner, and one for the thread. */
    int result;        /* Atomic. */
    int family;
    struct myco_addr addrs[MYCO_OS_LOOKUP_ADDRESSES_MAX];
    char host[];
};

static unsigned thread_count; /* Atomic. */

void myco_os_lookup_release(struct myco_os_lookup *lookup)
{
    if (lookup && MYCO_DROP_REFERENCE(&lookup->refcount)) free(lookup);
}

static void *run_lookup(void *data)
{
    struct myco_os_lookup *lookup = data;
    int result =
        myco_os_resolve(lookup->host, lookup->family, lookup->addrs, MYCO_OS_LOOKUP_ADDRESSES_MAX);
    myco_race_release(lookup);
    __atomic_store_n(&lookup->result, result, __ATOMIC_RELEASE);
    myco_os_lookup_release(lookup);
    __atomic_sub_fetch(&thread_count, 1, __ATOMIC_RELAXED);
    return NULL;
}

int myco_os_lookup_start(const char *host, int family, struct myco_os_lookup **lookup_out)
{
    size_t host_size = strlen(host) + 1;
    struct myco_os_lookup *lookup = calloc(1, sizeof *lookup + host_size);
    if (!lookup) return UV_ENOMEM;
    lookup->refcount = 2;
    lookup->result = UV_EBUSY;
    lookup->family = family;
    memcpy(lookup->host, host, host_size);
    bool is_busy = __atomic_add_fetch(&thread_count, 1, __ATOMIC_RELAXED) > THREADS_MAX;
    if (is_busy || myco_thread_start(NULL, run_lookup, lookup)) {
        __atomic_sub_fetch(&thread_count, 1, __ATOMIC_RELAXED);
        free(lookup);
        return is_busy ? UV_EBUSY : UV_EAGAIN;
    }
    *lookup_out = lookup;
    return 0;
}

int myco_os_lookup_poll(const struct myco_os_lookup *lookup, const struct myco_addr **addrs)
{
    *addrs = lookup->addrs;
    int result = __atomic_load_n(&lookup->result, __ATOMIC_ACQUIRE);
    myco_race_acquire(lookup);
    return result;
}
