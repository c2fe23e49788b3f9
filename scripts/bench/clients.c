/* Measures the start and close of client nodes: see scripts/bench/clients. */
#include "node.h"

#define READY_GOAL_MS 100

static void run_client(const char *join, double *open_ms, double *ready_ms, double *close_ms)
{
    struct myco_options options = MYCO_OPTIONS_INIT;
    struct myco_err err = {0};
    struct myco *node;
    struct myco_septum *septum;
    options.client = 1;
    options.join = join;
    uint64_t start_ns = now_ns();
    if (myco_open(&node, &options, &err)) fail(err.message);
    *open_ms = (double)(now_ns() - start_ns) / 1e6;
    node_ready(node);
    *ready_ms = (double)(now_ns() - start_ns) / 1e6;
    if (myco_septum(node, "keys", "kind=durable", &septum, &err) ||
        myco_put(septum, myco_str("key"), myco_str("value"), NULL, NULL, &err))
        fail(err.message);
    start_ns = now_ns();
    myco_close(node);
    *close_ms = (double)(now_ns() - start_ns) / 1e6;
}

/* Prints the distribution, and returns its p99. */
static double report(const char *label, double *times_ms, size_t count)
{
    double median_ms = median(times_ms, count), p99_ms = times_ms[count * 99 / 100];
    printf("%s: median %.1f ms, p99 %.1f ms, maximum %.1f ms\n", label, median_ms, p99_ms,
        times_ms[count - 1]);
    return p99_ms;
}

int main(int argc, char **argv)
{
    size_t count = argc == 2 ? strtoul(argv[1], NULL, 10) : 0;
    if (!count) fail("usage: bench_clients STARTS");
    double *open_ms = calloc(3 * count, sizeof *open_ms);
    if (!open_ms) fail("out of memory");
    double *ready_ms = open_ms + count, *close_ms = ready_ms + count;
    struct myco *members[3] = {node_open("a", 3, NULL)};
    const char *join = myco_listen_address(members[0]);
    members[1] = node_open("b", 3, join);
    members[2] = node_open("c", 3, join);
    for (int i = 0; i < 3; i++) node_ready(members[i]);
    for (size_t i = 0; i < count; i++) run_client(join, &open_ms[i], &ready_ms[i], &close_ms[i]);
    report("open", open_ms, count);
    double p99_ms = report("open and ready", ready_ms, count);
    report("close", close_ms, count);
    goal("p99 of the time until a client node is ready", p99_ms, "ms", READY_GOAL_MS);
    for (int i = 0; i < 3; i++) myco_close(members[i]);
    free(open_ms);
    return p99_ms <= READY_GOAL_MS ? 0 : 3;
}
