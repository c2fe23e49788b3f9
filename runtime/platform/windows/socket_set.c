/* socket_set.h on WSAEventSelect(). All sockets signal one event, for which the system's thread
 * pool waits. The event only reports changes, so select() decides whether a socket is ready, both
 * after the event and in each of the owner's calls.
 *
 * FD_WRITE is promised only after a send has failed with WSAEWOULDBLOCK, but a library also waits
 * after a successful send that filled the buffer. So a timer repeats the check for such sockets. */
#include "platform/socket_set.h"

#include <stdlib.h>

#include "platform/socket_private.h"
#include "platform/wakeup.h"

#define WRITE_CHECK_MS 10

_Static_assert(MYCO_OS_SOCKET_SET_MAX <= FD_SETSIZE, "select() must be able to take a whole set");

struct myco_os_socket_set {
    struct myco_os_wakeup ready;
    HANDLE event, wait;
    TP_TIMER *write_timer;
    SRWLOCK lock; /* Guards the fields below, and the setting of `ready`. */
    fd_set all, readers, writers;
    bool is_reported;
};

static fd_set *null_if_empty(fd_set *sockets)
{
    return sockets->fd_count ? sockets : NULL;
}

/* Stores the sockets that are ready. A failed connect is reported only among the exceptions. */
static size_t find_ready(const struct myco_os_socket_set *set, struct myco_os_socket_event *ready)
{
    fd_set readable = set->readers, writable = set->writers, failed = set->all;
    size_t count = 0;
    if (failed.fd_count == 0 || select(0, null_if_empty(&readable), null_if_empty(&writable),
                                    &failed, &(struct timeval){0}) <= 0)
        return 0;
    for (u_int i = 0; i < set->all.fd_count; i++) {
        SOCKET socket = set->all.fd_array[i];
        int events = FD_ISSET(socket, &writable) ? MYCO_OS_WRITABLE : 0;
        if (FD_ISSET(socket, &readable) || FD_ISSET(socket, &failed)) events |= MYCO_OS_READABLE;
        if (events) ready[count++] = (struct myco_os_socket_event){(myco_socket_t)socket, events};
    }
    return count;
}

/* Discards the recorded changes. While one remains, Wine sets the event again at each select(). */
static void acknowledge_changes(const struct myco_os_socket_set *set)
{
    WSANETWORKEVENTS changes;
    for (u_int i = 0; i < set->all.fd_count; i++)
        WSAEnumNetworkEvents(set->all.fd_array[i], NULL, &changes);
}

/* Makes `ready` show whether a socket is ready, and returns what find_ready() does. */
static size_t update(struct myco_os_socket_set *set, struct myco_os_socket_event *ready)
{
    size_t count = find_ready(set, ready);
    if (count == 0) myco_os_wakeup_clear(&set->ready);
    if (count > 0 && !set->is_reported) myco_os_wakeup_signal(&set->ready);
    set->is_reported = count > 0;
    if (count == 0 && set->writers.fd_count > 0) {
        FILETIME delay = {(DWORD)(-10000 * WRITE_CHECK_MS), MAXDWORD}; /* Negative, in 100 ns. */
        SetThreadpoolTimer(set->write_timer, &delay, 0, 0);
    }
    return count;
}

/* An empty send usually re-enables FD_WRITE, which is then faster than the timer. */
static size_t rearm_and_update(struct myco_os_socket_set *set, struct myco_os_socket_event *ready)
{
    for (u_int i = 0; i < set->writers.fd_count; i++) send(set->writers.fd_array[i], "", 0, 0);
    return update(set, ready);
}

size_t myco_os_socket_set_collect(
    struct myco_os_socket_set *set, struct myco_os_socket_event ready[MYCO_OS_SOCKET_SET_MAX])
{
    AcquireSRWLockExclusive(&set->lock);
    size_t count = rearm_and_update(set, ready);
    ReleaseSRWLockExclusive(&set->lock);
    return count;
}

static void CALLBACK on_event(void *data, BOOLEAN timed_out)
{
    struct myco_os_socket_set *set = data;
    struct myco_os_socket_event ready[MYCO_OS_SOCKET_SET_MAX];
    (void)timed_out;
    AcquireSRWLockExclusive(&set->lock);
    acknowledge_changes(set);
    update(set, ready);
    ReleaseSRWLockExclusive(&set->lock);
}

static void CALLBACK on_write_timer(TP_CALLBACK_INSTANCE *instance, void *data, TP_TIMER *timer)
{
    const struct myco_os_socket_set *set = data;
    (void)instance, (void)timer;
    SetEvent(set->event);
}

int myco_os_socket_set_new(struct myco_os_socket_set **out)
{
    struct myco_os_socket_set *set = calloc(1, sizeof *set);
    if (set == NULL) return UV_ENOMEM;
    InitializeSRWLock(&set->lock);
    int rc = myco_os_wakeup_open(&set->ready);
    if (rc == 0) {
        set->event = CreateEventW(NULL, FALSE, FALSE, NULL);
        if (set->event) set->write_timer = CreateThreadpoolTimer(on_write_timer, set, NULL);
        if (set->write_timer && RegisterWaitForSingleObject(&set->wait, set->event, on_event, set,
                                    INFINITE, WT_EXECUTEINWAITTHREAD)) {
            *out = set;
            return 0;
        }
        rc = uv_translate_sys_error((int)GetLastError());
        if (set->write_timer) CloseThreadpoolTimer(set->write_timer);
        if (set->event) CloseHandle(set->event);
        myco_os_wakeup_close(&set->ready);
    }
    free(set);
    return rc;
}

void myco_os_socket_set_free(struct myco_os_socket_set *set)
{
    UnregisterWaitEx(set->wait, INVALID_HANDLE_VALUE); /* Waits for a running on_event(). */
    SetThreadpoolTimer(set->write_timer, NULL, 0, 0);
    WaitForThreadpoolTimerCallbacks(set->write_timer, TRUE);
    CloseThreadpoolTimer(set->write_timer);
    CloseHandle(set->event);
    myco_os_wakeup_close(&set->ready);
    free(set);
}

myco_socket_t myco_os_socket_set_descriptor(const struct myco_os_socket_set *set)
{
    return set->ready.reader;
}

static void set_membership(fd_set *sockets, SOCKET socket, bool is_member)
{
    if (is_member)
        FD_SET(socket, sockets);
    else
        FD_CLR(socket, sockets);
}

/* A removed socket stays associated with the event, because its handle may have been closed and
 * reused. At worst, it causes a needless update(). */
int myco_os_socket_set_watch(struct myco_os_socket_set *set, myco_socket_t socket, int events)
{
    struct myco_os_socket_event ready[MYCO_OS_SOCKET_SET_MAX];
    if (events && set->all.fd_count == MYCO_OS_SOCKET_SET_MAX && !FD_ISSET(socket, &set->all))
        return UV_ENOBUFS;
    if (events && WSAEventSelect(socket, set->event, FD_READ | FD_WRITE | FD_CONNECT | FD_CLOSE))
        return myco__os_socket_error();
    AcquireSRWLockExclusive(&set->lock);
    set_membership(&set->all, socket, events);
    set_membership(&set->readers, socket, events & MYCO_OS_READABLE);
    set_membership(&set->writers, socket, events & MYCO_OS_WRITABLE);
    rearm_and_update(set, ready);
    ReleaseSRWLockExclusive(&set->lock);
    return 0;
}
