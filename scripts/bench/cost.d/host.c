/* A program with an embedded node, which scripts/bench/cost runs under callgrind:
 *
 *     bench_cost DIRECTORY CONFIGURATION SIZE [OPTION=VALUE]…
 *
 * It runs the commands on its standard input, and acknowledges each with a line. */
#include <malloc.h>
#include <signal.h>
#include <string.h>
#include <valgrind/callgrind.h>

#include "../bench.h"
#include "c_operations.h"

/* A node under callgrind is too slow for the default lease and timeout. */
#define TIMEOUT_MS 60000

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
    if (myco_open(&node, &options, &err) || myco_wait_ready(node, TIMEOUT_MS, &err))
        fail(err.message);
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
        } else if (strcmp(line, "heap") == 0) {
            print_heap_bytes();
        } else {
            c_operations_run(line);
            acknowledge();
        }
    }
    myco_close(node);
    return 0;
}
