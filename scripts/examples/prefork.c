/* A pre-forking HTTP server whose six workers are client nodes. They share one visit counter.
 *
 *     cc prefork.c $(pkg-config --cflags --libs mycorrizal) -o prefork
 *     ./prefork 8000 127.0.0.1:7101 &
 *
 * The arguments are the HTTP port and the address of a member. SIGHUP replaces the workers without
 * refusing a request, and SIGTERM stops the server. The master process opens no node, because a
 * node cannot be used across fork(). */
#include <arpa/inet.h>
#include <fcntl.h>
#include <mycorrizal.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#define WORKERS 6

/* The workers that were started together. They stop when the master closes `stop`. */
struct pool {
    pid_t pids[WORKERS];
    int stop;
};

static void die(const char *call)
{
    perror(call);
    exit(1);
}

static void respond(int connection, struct myco_septum *visits)
{
    char request[4096];
    struct myco_err err;
    int64_t count;
    struct pollfd readable = {.fd = connection, .events = POLLIN};
    if (poll(&readable, 1, 5000) != 1 || read(connection, request, sizeof request) <= 0) return;
    if (myco_incr(visits, myco_str("all"), 1, &count, &err))
        dprintf(connection, "HTTP/1.0 503 Service Unavailable\r\n\r\n%s\n", err.message);
    else
        dprintf(connection, "HTTP/1.0 200 OK\r\n\r\nvisit %lld\n", (long long)count);
}

static void serve(int listener, int stop, struct myco_septum *visits)
{
    struct pollfd events[] = {{.fd = stop, .events = POLLIN}, {.fd = listener, .events = POLLIN}};
    while (poll(events, 2, -1) > 0 && !events[0].revents) {
        int connection = accept(listener, NULL, NULL);
        if (connection < 0) continue; /* Another worker was faster. */
        respond(connection, visits);
        close(connection);
    }
}

/* Writes one byte to `ready` once it can serve. Returns the exit status. */
static int run_worker(const char *join, int listener, int ready, int stop)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco *node;
    struct myco_septum *visits;
    struct myco_err err;
    options.client = 1;
    options.name = "worker";
    options.join = join;
    if (myco_open(&node, &options, &err)) return myco_perror(&err);
    int rc = myco_wait_ready(node, 10000, &err);
    if (rc == 0) rc = myco_septum(node, "visits", "kind=durable", &visits, &err);
    bool is_ready = rc == 0 && write(ready, "", 1) == 1;
    close(ready);
    if (is_ready) serve(listener, stop, visits);
    myco_close(node);
    return rc ? myco_perror(&err) : 0;
}

static void stop_pool(const struct pool *pool)
{
    close(pool->stop);
    for (int i = 0; i < WORKERS; i++) waitpid(pool->pids[i], NULL, 0);
}

/* Starts the workers, and returns whether all became ready. If not, it stops them again. */
static bool start_pool(struct pool *pool, const struct pool *old, const char *join, int listener)
{
    int ready[2], stop[2], ready_count = 0;
    if (pipe(ready) || pipe(stop)) die("pipe");
    for (int i = 0; i < WORKERS; i++) {
        if ((pool->pids[i] = fork()) < 0) die("fork");
        if (pool->pids[i] > 0) continue;
        close(stop[1]);
        if (old) close(old->stop);
        _exit(run_worker(join, listener, ready[1], stop[0]));
    }
    close(ready[1]);
    close(stop[0]);
    pool->stop = stop[1];
    for (char byte; read(ready[0], &byte, 1) == 1;) ready_count++;
    close(ready[0]);
    if (ready_count < WORKERS) stop_pool(pool);
    return ready_count == WORKERS;
}

static int listen_on(int port)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons((uint16_t)port)};
    int listener = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    if (listener < 0 || setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) ||
        bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 128) ||
        fcntl(listener, F_SETFL, O_NONBLOCK))
        die("listen");
    return listener;
}

int main(int argc, char **argv)
{
    struct pool pool, next;
    sigset_t signals;
    if (argc != 3) {
        fprintf(stderr, "usage: prefork PORT MEMBER\n");
        return 2;
    }
    signal(SIGPIPE, SIG_IGN);
    sigemptyset(&signals);
    sigaddset(&signals, SIGHUP);
    sigaddset(&signals, SIGTERM);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    int listener = listen_on(atoi(argv[1]));
    if (!start_pool(&pool, NULL, argv[2], listener)) return 1;
    dprintf(STDOUT_FILENO, "started\n");
    for (int number; sigwait(&signals, &number) == 0 && number == SIGHUP;) {
        if (!start_pool(&next, &pool, argv[2], listener)) continue; /* The old workers stay. */
        stop_pool(&pool);
        pool = next;
        dprintf(STDOUT_FILENO, "reloaded\n");
    }
    stop_pool(&pool);
    return 0;
}
