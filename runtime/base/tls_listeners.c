/* The list of TLS listeners, shared by the host and its C modules. */
#include "base/tls_listeners.h"

#include <pthread.h>

struct listeners {
    pthread_mutex_t mutex;
    struct myco_list all;
    unsigned generation; /* atomic */
};

static struct listeners own = {.mutex = PTHREAD_MUTEX_INITIALIZER, .all = {&own.all, &own.all}};
static struct listeners *active = &own; /* atomic */

void *myco_tls_listeners_shared(void)
{
    return __atomic_load_n(&active, __ATOMIC_ACQUIRE);
}

void myco_tls_listeners_share(void *shared)
{
    if (shared) __atomic_store_n(&active, (struct listeners *)shared, __ATOMIC_RELEASE);
}

void myco_tls_listener_add(struct myco_tls_listener *listener, struct myco_secure_files files)
{
    struct listeners *listeners = myco_tls_listeners_shared();
    listener->files = files;
    pthread_mutex_lock(&listeners->mutex);
    myco_list_append(&listeners->all, &listener->link);
    pthread_mutex_unlock(&listeners->mutex);
}

void myco_tls_listener_remove(struct myco_tls_listener *listener)
{
    struct listeners *listeners = myco_tls_listeners_shared();
    if (!listener->files.certificate) return;
    pthread_mutex_lock(&listeners->mutex);
    myco_list_remove(&listener->link);
    pthread_mutex_unlock(&listeners->mutex);
    listener->files.certificate = NULL;
}

int myco_tls_listeners_check(struct myco_err *err)
{
    struct listeners *listeners = myco_tls_listeners_shared();
    int rc = 0;
    pthread_mutex_lock(&listeners->mutex);
    MYCO_LIST_EACH (link, &listeners->all) {
        rc = myco_secure_check(&MYCO_CONTAINER(link, struct myco_tls_listener, link)->files, err);
        if (rc) break;
    }
    pthread_mutex_unlock(&listeners->mutex);
    return rc;
}

void myco_tls_listeners_reload(void)
{
    struct listeners *listeners = myco_tls_listeners_shared();
    __atomic_add_fetch(&listeners->generation, 1, __ATOMIC_RELEASE);
}

unsigned myco_tls_listeners_generation(void)
{
    struct listeners *listeners = myco_tls_listeners_shared();
    return __atomic_load_n(&listeners->generation, __ATOMIC_ACQUIRE);
}
