/* A program with an embedded node, which scripts/bench/cost runs under callgrind:
 *
 *     bench_cost DIRECTORY CONFIGURATION SIZE [OPTION=VALUE]…
 *
 * It runs the commands on its standard input, and acknowledges each with a line. */
#include <malloc.h>
#include <signal.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <valgrind/callgrind.h>

#include "../bench.h"
#include "c_operations.h"

/* A node under callgrind is too slow for the default lease and timeout. */
#define TIMEOUT_MS 60000

/* The option and the command "time" set a manual clock. The node's periodic work then depends on
 * that clock, and not on the speed of the machine. clock_gettime() and epoll_wait() below replace
 * those of the C library. */
static uint64_t manual_time_us; /* Atomic. 0 selects the system's clocks. */

static void set_manual_time(const char *ms)
{
    uint64_t us = strtoull(ms, NULL, 10) * 1000;
    if (us > __atomic_load_n(&manual_time_us, __ATOMIC_RELAXED))
        __atomic_store_n(&manual_time_us, us, __ATOMIC_RELAXED);
}

__attribute__((visibility("default"))) int clock_gettime(clockid_t clock, struct timespec *now)
{
    if (!__atomic_load_n(&manual_time_us, __ATOMIC_RELAXED))
        return (int)syscall(SYS_clock_gettime, clock, now);
    /* Each reading takes a microsecond, because some threads spin for a short time. */
    uint64_t us = __atomic_add_fetch(&manual_time_us, 1, __ATOMIC_RELAXED);
    *now = (struct timespec){(time_t)(us / 1000000), (long)(us % 1000000) * 1000};
    return 0;
}

__attribute__((visibility("default"))) int epoll_wait(
    int epoll, struct epoll_event *events, int count, int timeout_ms)
{
    if (timeout_ms > 0 && __atomic_load_n(&manual_time_us, __ATOMIC_RELAXED)) timeout_ms = -1;
    return epoll_pwait(epoll, events, count, timeout_ms, NULL);
}

static void on_log(
    int level, const char *subsystem, const char *message, const char *fields, void *data)
{
    (void)level, (void)data;
    fprintf(stderr, "%s: %s %s\n", subsystem, message, fields);
}

static void set_option(struct myco_options *options, const char *argument)
{
    const char *value = strchr(argument, '=') + 1;
    if (strstr(argument, "name=") == argument)
        options->name = value;
    else if (strstr(argument, "listen=") == argument)
        options->listen = value;
    else if (strstr(argument, "join=") == argument)
        options->join = value;
    else if (strstr(argument, "store=") == argument)
        options->store = value;
    else if (strstr(argument, "expect=") == argument)
        options->expect = (unsigned)strtoul(value, NULL, 10);
    else if (strstr(argument, "events_max=") == argument)
        options->events_max = (unsigned)strtoul(value, NULL, 10);
    else if (strstr(argument, "memory_max=") == argument)
        options->memory_max = strtoull(value, NULL, 10);
    else if (strstr(argument, "time=") == argument)
        set_manual_time(value);
    else
        fail(argument);
}

static struct myco *open_node(const char *directory, const char *configuration, char **arguments)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco_err err = {0};
    struct myco *node;
    char data[256];
    snprintf(data, sizeof data, "%s/data", directory);
    options.name = "cost";
    options.listen = "127.0.0.1:0";
    options.data = data;
    options.config = configuration;
    options.lease_ms = options.timeout_ms = TIMEOUT_MS;
    options.no_nap = 1;
    options.log = on_log;
    for (; *arguments; arguments++) set_option(&options, *arguments);
    if (myco_open(&node, &options, &err)) fail(err.message);
    /* The driver of a cluster uses the command "ready", because it may have to advance the time. */
    if (!options.expect && myco_wait_ready(node, TIMEOUT_MS, &err)) fail(err.message);
    return node;
}

static void acknowledge(void)
{
    if (write(STDOUT_FILENO, "\n", 1) != 1) fail("cannot write to the standard output");
}

static void print_heap_bytes(void)
{
    struct mallinfo2 heap = mallinfo2();
    dprintf(STDOUT_FILENO, "%zu\n", heap.uordblks + heap.hblkhd);
}

static void on_woken(const struct myco_result *result, void *data)
{
    (void)result, (void)data;
    acknowledge();
}

static void zero(const struct myco_result *result, void *data)
{
    (void)result, (void)data;
    CALLGRIND_ZERO_STATS;
    acknowledge();
}

static void dump(const struct myco_result *result, void *data)
{
    (void)result, (void)data;
    CALLGRIND_DUMP_STATS;
    acknowledge();
}

/* A sample begins and ends on the event loop, so that no timer callback is partly inside it. The
 * unknown topic makes the call itself cheap. */
static void run_on_loop(struct myco *node, myco_result_cb cb)
{
    if (myco_inspect_async(node, "", cb, NULL)) fail("cannot reach the event loop");
}

int main(int argc, char **argv)
{
    char line[64];
    if (argc < 4) fail("usage: bench_cost DIRECTORY CONFIGURATION SIZE [OPTION=VALUE]...");
    signal(SIGPIPE, SIG_IGN);
    struct myco *node = open_node(argv[1], argv[2], argv + 4);
    while (fgets(line, sizeof line, stdin)) {
        line[strcspn(line, "\n")] = '\0';
        if (strcmp(line, "zero") == 0) {
            run_on_loop(node, zero);
        } else if (strcmp(line, "dump") == 0) {
            run_on_loop(node, dump);
        } else if (strcmp(line, "open") == 0) {
            c_operations_open(node, (unsigned)strtoul(argv[3], NULL, 10));
            acknowledge();
        } else if (strcmp(line, "start") == 0) {
            CALLGRIND_START_INSTRUMENTATION;
            acknowledge();
        } else if (strcmp(line, "stop") == 0) {
            CALLGRIND_STOP_INSTRUMENTATION;
            acknowledge();
        } else if (strstr(line, "time ") == line) {
            set_manual_time(line + strlen("time "));
            run_on_loop(node, on_woken);
        } else if (strcmp(line, "ready") == 0) {
            dprintf(STDOUT_FILENO, "%s\n", myco_ready(node) ? "yes" : "no");
        } else if (strcmp(line, "heap") == 0) {
            print_heap_bytes();
        } else {
            c_operations_run(line);
            acknowledge();
        }
    }
    /* Closing takes time, and nothing advances a manual clock any more. */
    if (!__atomic_load_n(&manual_time_us, __ATOMIC_RELAXED)) myco_close(node);
    return 0;
}
