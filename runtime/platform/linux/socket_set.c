/* socket_set.h on epoll. */
#include "platform/socket_set.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>

struct myco_os_socket_set {
    int epoll_fd;
};

int myco_os_socket_set_new(struct myco_os_socket_set **out)
{
    int epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    if (epoll_fd < 0) return -errno;
    if ((*out = malloc(sizeof **out)) == NULL) {
        close(epoll_fd);
        return -ENOMEM;
    }
    (*out)->epoll_fd = epoll_fd;
    return 0;
}

void myco_os_socket_set_free(struct myco_os_socket_set *set)
{
    close(set->epoll_fd);
    free(set);
}

myco_socket_t myco_os_socket_set_descriptor(const struct myco_os_socket_set *set)
{
    return set->epoll_fd;
}

int myco_os_socket_set_watch(struct myco_os_socket_set *set, myco_socket_t socket, int events)
{
    struct epoll_event event = {.data.fd = socket};
    if (events == 0) {
        epoll_ctl(set->epoll_fd, EPOLL_CTL_DEL, socket, NULL); /* Closing may have removed it. */
        return 0;
    }
    if (events & MYCO_OS_READABLE) event.events |= EPOLLIN;
    if (events & MYCO_OS_WRITABLE) event.events |= EPOLLOUT;
    int rc = epoll_ctl(set->epoll_fd, EPOLL_CTL_MOD, socket, &event);
    if (rc && errno == ENOENT) rc = epoll_ctl(set->epoll_fd, EPOLL_CTL_ADD, socket, &event);
    return rc ? -errno : 0;
}

size_t myco_os_socket_set_collect(
    struct myco_os_socket_set *set, struct myco_os_socket_event ready[MYCO_OS_SOCKET_SET_MAX])
{
    struct epoll_event found[MYCO_OS_SOCKET_SET_MAX];
    int count = epoll_wait(set->epoll_fd, found, MYCO_OS_SOCKET_SET_MAX, 0);
    for (int i = 0; i < count; i++) {
        ready[i] = (struct myco_os_socket_event){.socket = found[i].data.fd};
        if (found[i].events & ~EPOLLOUT) ready[i].events |= MYCO_OS_READABLE;
        if (found[i].events & EPOLLOUT) ready[i].events |= MYCO_OS_WRITABLE;
    }
    return count > 0 ? (size_t)count : 0;
}
