/* The list of TLS listeners, shared by the host and its C modules. */
#include "base/tls_listeners.h"

#include "platform/thread.h"

struct listener_registry {
    myco_mutex mutex;
    struct myco_list listeners;
    unsigned generation; /* atomic */
};

static struct listener_registry local_registry = {
    .mutex = MYCO_MUTEX_INIT, .listeners = {&local_registry.listeners, &local_registry.listeners}};
static struct listener_registry *active_registry = &local_registry; /* atomic */

void *myco_tls_listeners_registry(void)
{
    return __atomic_load_n(&active_registry, __ATOMIC_ACQUIRE);
}

void myco_tls_listeners_use_registry(void *shared)
{
    if (shared)
        __atomic_store_n(&active_registry, (struct listener_registry *)shared, __ATOMIC_RELEASE);
}

void myco_tls_listener_add(struct myco_tls_listener *listener, struct myco_pem_files files)
{
    MYCO_DEFER_FORK();
    struct listener_registry *registry = myco_tls_listeners_registry();
    listener->files = files;
    myco_mutex_lock(&registry->mutex);
    myco_list_append(&registry->listeners, &listener->link);
    myco_mutex_unlock(&registry->mutex);
}

void myco_tls_listener_remove(struct myco_tls_listener *listener)
{
    MYCO_DEFER_FORK();
    struct listener_registry *registry = myco_tls_listeners_registry();
    if (!listener->files.certificate_path) return;
    myco_mutex_lock(&registry->mutex);
    myco_list_remove(&listener->link);
    myco_mutex_unlock(&registry->mutex);
    listener->files.certificate_path = NULL;
}

int myco_tls_listeners_check_pem_files(struct myco_err *err)
{
    MYCO_DEFER_FORK();
    struct listener_registry *registry = myco_tls_listeners_registry();
    int rc = 0;
    myco_mutex_lock(&registry->mutex);
    MYCO_LIST_EACH (link, &registry->listeners) {
        rc =
            myco_pem_files_check(&MYCO_CONTAINER(link, struct myco_tls_listener, link)->files, err);
        if (rc) break;
    }
    myco_mutex_unlock(&registry->mutex);
    return rc;
}

void myco_tls_listeners_reload(void)
{
    struct listener_registry *registry = myco_tls_listeners_registry();
    __atomic_add_fetch(&registry->generation, 1, __ATOMIC_RELEASE);
}

unsigned myco_tls_listeners_reload_count(void)
{
    struct listener_registry *registry = myco_tls_listeners_registry();
    return __atomic_load_n(&registry->generation, __ATOMIC_ACQUIRE);
}
