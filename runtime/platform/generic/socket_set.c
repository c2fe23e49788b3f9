/* socket_set.h on poll(). A thread polls the sockets, signals `ready` when one is ready, and then
 * sleeps until the owner's next call. */
#include "platform/socket_set.h"

#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include "platform/wakeup.h"

struct myco_os_socket_set {
    struct myco_os_wakeup ready, changed;
    uv_thread_t thread;
    uv_mutex_t lock; /* Guards the fields below, and the setting of `ready`. */
    struct pollfd sockets[MYCO_OS_SOCKET_SET_MAX];
    nfds_t count;
    bool is_reported, is_closing;
};

static void watch_sockets(void *data)
{
    struct myco_os_socket_set *set = data;
    struct pollfd entries[1 + MYCO_OS_SOCKET_SET_MAX] = {{set->changed.reader, POLLIN, 0}};
    uv_mutex_lock(&set->lock);
    while (!set->is_closing) {
        nfds_t count = set->is_reported ? 0 : set->count;
        memcpy(entries + 1, set->sockets, count * sizeof *entries);
        uv_mutex_unlock(&set->lock);
        int ready_count = poll(entries, 1 + count, -1);
        uv_mutex_lock(&set->lock);
        /* After a change, the result is about an earlier state of the sockets. */
        if (myco_os_wakeup_clear(&set->changed) || ready_count <= 0) continue;
        set->is_reported = true;
        myco_os_wakeup_signal(&set->ready);
    }
    uv_mutex_unlock(&set->lock);
}

/* The thread must not receive the host's signals. */
static int start_thread(struct myco_os_socket_set *set)
{
    sigset_t all, previous;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    int rc = uv_thread_create(&set->thread, watch_sockets, set);
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
    return rc;
}

int myco_os_socket_set_new(struct myco_os_socket_set **out)
{
    struct myco_os_socket_set *set = calloc(1, sizeof *set);
    if (set == NULL) return UV_ENOMEM;
    int rc = uv_mutex_init(&set->lock);
    if (rc) goto free_set;
    if ((rc = myco_os_wakeup_open(&set->ready))) goto destroy_lock;
    if ((rc = myco_os_wakeup_open(&set->changed))) goto close_ready;
    if ((rc = start_thread(set))) goto close_changed;
    *out = set;
    return 0;

close_changed:
    myco_os_wakeup_close(&set->changed);
close_ready:
    myco_os_wakeup_close(&set->ready);
destroy_lock:
    uv_mutex_destroy(&set->lock);
free_set:
    free(set);
    return rc;
}

/* Makes the thread start again from the current state of the set. */
static void restart_and_unlock(struct myco_os_socket_set *set)
{
    if (set->is_reported) myco_os_wakeup_clear(&set->ready);
    set->is_reported = false;
    myco_os_wakeup_signal(&set->changed);
    uv_mutex_unlock(&set->lock);
}

void myco_os_socket_set_free(struct myco_os_socket_set *set)
{
    uv_mutex_lock(&set->lock);
    set->is_closing = true;
    restart_and_unlock(set);
    uv_thread_join(&set->thread);
    myco_os_wakeup_close(&set->changed);
    myco_os_wakeup_close(&set->ready);
    uv_mutex_destroy(&set->lock);
    free(set);
}

myco_socket_t myco_os_socket_set_descriptor(const struct myco_os_socket_set *set)
{
    return set->ready.reader;
}

int myco_os_socket_set_watch(struct myco_os_socket_set *set, myco_socket_t socket, int events)
{
    struct pollfd entry = {.fd = socket};
    if (events & MYCO_OS_READABLE) entry.events |= POLLIN;
    if (events & MYCO_OS_WRITABLE) entry.events |= POLLOUT;
    nfds_t i = 0;
    while (i < set->count && set->sockets[i].fd != socket) i++;
    if (events && i == MYCO_OS_SOCKET_SET_MAX) return UV_ENOBUFS;
    uv_mutex_lock(&set->lock);
    if (events) {
        set->sockets[i] = entry;
        set->count += i == set->count;
    } else if (i < set->count) {
        set->sockets[i] = set->sockets[--set->count];
    }
    restart_and_unlock(set);
    return 0;
}

size_t myco_os_socket_set_collect(
    struct myco_os_socket_set *set, struct myco_os_socket_event ready[MYCO_OS_SOCKET_SET_MAX])
{
    size_t count = 0;
    uv_mutex_lock(&set->lock);
    bool has_events = poll(set->sockets, set->count, 0) > 0;
    for (nfds_t i = 0; has_events && i < set->count; i++) {
        int found = set->sockets[i].revents;
        int events =
            (found & ~POLLOUT ? MYCO_OS_READABLE : 0) | (found & POLLOUT ? MYCO_OS_WRITABLE : 0);
        if (events) ready[count++] = (struct myco_os_socket_event){set->sockets[i].fd, events};
    }
    restart_and_unlock(set);
    return count;
}
