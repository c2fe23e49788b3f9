/* Tests hosts whose standard descriptors are closed, or that have too few free descriptors. Each
 * host runs in a child process, because a bug here can abort the process. Also tests that an
 * opening node keeps the free port that it has chosen. */
#include <fcntl.h>
#include <netinet/in.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "api_kit.h"
#include "base/descriptors.h"
#include "net/certificate_kit.h"

enum { OPENED, REFUSED, WRONG };

static int open_and_close(const char *name, bool wait)
{
    struct myco_options options;
    struct myco_err err;
    struct myco *node;
    char path[160];
    kit_options(&options, name, path);
    options.no_lua = !wait;
    int rc = myco_open(&node, &options, &err);
    if (rc == MYCO_EMFILE && strcasestr(err.message, "too many open files")) return REFUSED;
    if (rc == 0 && wait) rc = myco_wait_ready(node, KIT_WAIT_MS, &err);
    if (rc) {
        note("%s (%s)", err.message, myco_errname(rc));
        fflush(stdout);
        return WRONG;
    }
    myco_close(node);
    return OPENED;
}

static int without_standard_descriptors(int mask)
{
    for (int fd = 0; fd <= STDERR_FILENO; fd++)
        if (mask & 1 << fd) close(fd);
    return open_and_close("closed", true);
}

static int with_free_descriptors(int count)
{
    char name[32];
    int last = STDERR_FILENO;
    snprintf(name, sizeof name, "limit-%d", count);
    if (setrlimit(RLIMIT_NOFILE, &(struct rlimit){128, 128})) return WRONG;
    for (int fd; (fd = open("/dev/null", O_RDONLY)) >= 0;) last = fd;
    for (int i = 0; i < count; i++) close(last - i);
    return open_and_close(name, false);
}

static int in_child(int (*host)(int), int argument)
{
    int status;
    pid_t child = fork();
    if (child == 0) _exit(host(argument));
    if (child < 0 || waitpid(child, &status, 0) < 0) bail_out("cannot run a child process");
    return WIFEXITED(status) ? WEXITSTATUS(status) : -WTERMSIG(status);
}

/* Counts the UDP sockets of this process whose port is free for TCP. */
static int count_unreserved_ports(void)
{
    int count = 0;
    for (int fd = STDERR_FILENO + 1; fd < 128; fd++) {
        struct sockaddr_in address;
        int type;
        if (getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &(socklen_t){sizeof type}) ||
            getsockname(fd, (struct sockaddr *)&address, &(socklen_t){sizeof address}) ||
            type != SOCK_DGRAM || address.sin_family != AF_INET)
            continue;
        int rival = socket(AF_INET, SOCK_STREAM, 0);
        count += bind(rival, (struct sockaddr *)&address, sizeof address) == 0;
        close(rival);
    }
    return count;
}

static void on_log(
    int level, const char *subsystem, const char *message, const char *fields, void *count)
{
    (void)level, (void)subsystem, (void)fields;
    if (strstr(message, "failed validation")) *(int *)count = count_unreserved_ports();
}

/* Would catch a port that any outgoing connection can take while the certificates load. A
 * certificate for another name makes the node log at that point. */
static void test_free_port(void)
{
    struct myco_options options;
    struct kit_ca ca;
    char data[160], tls[160];
    int unreserved_count = -1;
    kit_ca_open(&ca);
    kit_install_new("tls", &ca, "other");
    kit_options(&options, "port", data);
    options.tls = kit_path("tls", tls);
    options.log = on_log;
    options.log_data = &unreserved_count;
    options.log_level = 4;
    myco_close(kit_open(&options));
    is_int(unreserved_count, 0, "a node keeps its free TCP port until it listens there");
    kit_ca_close(&ca);
}

int main(void)
{
    kit_folder();
    is_int(in_child(without_standard_descriptors, 1), OPENED,
        "a node opens if standard input is closed");
    is_int(in_child(without_standard_descriptors, 7), OPENED,
        "a node opens if all standard descriptors are closed");
    int count = 0, outcome;
    while ((outcome = in_child(with_free_descriptors, count)) == REFUSED && count < 64) count++;
    ok(count > 8, "with fewer than %d free descriptors, the error names the cause", count);
    is_int(outcome, OPENED, "a node opens with enough free descriptors");
    test_free_port();

    if (setrlimit(RLIMIT_NOFILE, &(struct rlimit){128, 128})) bail_out("cannot set the limit");
    ok(myco_connection_pool_may_keep_fd(63, 7),
        "the connection pool may grow while it uses few descriptors");
    ok(!myco_connection_pool_may_keep_fd(63, 8),
        "the connection pool uses at most 1/16 of the descriptor limit");
    ok(!myco_connection_pool_may_keep_fd(64, 7),
        "the connection pool stops growing once half of all descriptors are in use");
    return plan_done();
}
