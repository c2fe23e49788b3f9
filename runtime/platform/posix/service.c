/* See service.h. systemd receives the state in datagrams on a Unix socket (a path or "@name"). */
#include "platform/service.h"

#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

/* Returns 0 or an errno value. */
static int send_datagram(const char *path, const char *text)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    size_t path_size = strlen(path);
    if (path_size == 0 || path_size >= sizeof address.sun_path) return ENAMETOOLONG;
    memcpy(address.sun_path, path, path_size);
    if (path[0] == '@') address.sun_path[0] = '\0';
    int fd = socket(AF_UNIX, SOCK_DGRAM, 0);
    if (fd < 0) return errno;
    fcntl(fd, F_SETFD, FD_CLOEXEC);
    socklen_t address_size = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + path_size);
    ssize_t bytes_sent =
        sendto(fd, text, strlen(text), MSG_DONTWAIT, (struct sockaddr *)&address, address_size);
    int error = bytes_sent < 0 ? errno : 0;
    close(fd);
    return error;
}

bool myco_os_service_notify(
    enum myco_os_service_state state, const char *status, char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    static const char *const assignments[] = {[MYCO_OS_SERVICE_RUNNING] = "",
        [MYCO_OS_SERVICE_READY] = "READY=1\n",
        [MYCO_OS_SERVICE_STOPPING] = "STOPPING=1\n"};
    char text[512];
    snprintf(text, sizeof text, "%sSTATUS=%s", assignments[state], status);
    const char *path = getenv("NOTIFY_SOCKET");
    int rc = path ? send_datagram(path, text) : 0;
    if (rc)
        snprintf(error, MYCO_OS_SERVICE_ERROR_MAX, "cannot notify systemd at NOTIFY_SOCKET=%s: %s",
            path, strerror(rc));
    return rc == 0;
}

static bool refuse(char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    snprintf(error, MYCO_OS_SERVICE_ERROR_MAX,
        "Windows services do not exist on this system: use systemd or launchd");
    return false;
}

bool myco_os_service_run(
    const char *log_path, int (*run)(void *data), void *data, char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    (void)log_path, (void)run, (void)data;
    return refuse(error);
}

bool myco_os_service_create_directory(
    const char *name, const char *path, char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    (void)name, (void)path;
    return refuse(error);
}

bool myco_os_service_install(const char *name, const char *description, const char *command_line,
    char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    (void)name, (void)description, (void)command_line;
    return refuse(error);
}

bool myco_os_service_start(const char *name, char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    (void)name;
    return refuse(error);
}

bool myco_os_service_remove(const char *name, char error[MYCO_OS_SERVICE_ERROR_MAX])
{
    (void)name;
    return refuse(error);
}
