/* Round trips through the transport against raw libuv, in turn and in one run: what framing, lanes
 * and the dirty list cost. Two threads, one loop each, on loopback; 128 bytes there and back.
 *
 *     bench_transport [ROUNDS [ROUND-TRIPS]]
 *
 * Prints the p50 of each round, the medians, and their ratio: the ratio is what counts. */
#include <sys/resource.h>

#include "net/net.h"
#include "pingpong.h"

#define ROUNDS_MAX 99

enum kind { RAW, OURS, KINDS };

static double cpu_us(void)
{
    struct rusage usage;
    getrusage(RUSAGE_SELF, &usage);
    return (double)(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1e6 +
           (double)(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec);
}

/* ── The echoing side, on its own thread ────────────────────────────────────────────────────── */

static struct {
    uv_loop_t loop;
    struct myco_net *net;
    struct myco_addr addr;
    struct myco_metrics metrics;
    uv_async_t stop;
} echo;

static void on_echo_message(uint64_t peer, uint8_t type, struct myco_slice payload, void *data)
{
    struct myco_transport *transport = myco_net_transport(echo.net);
    struct myco_buf out = {0};
    (void)data;
    myco_buf_bytes(&out, payload.data, payload.size);
    transport->ops->send(transport, peer, MYCO_LANE_DATA, type, &out);
}

static void on_any_down(uint64_t peer, bool was_up, enum myco_down_reason reason, void *data)
{
    (void)peer, (void)was_up, (void)reason, (void)data;
}

static void on_any_drain(uint64_t peer, enum myco_lane lane, void *data)
{
    (void)peer, (void)lane, (void)data;
}

static void on_echo_up(
    uint64_t peer, uint64_t generation, struct myco_features features, void *data)
{
    (void)peer, (void)generation, (void)features, (void)data;
}

static void on_stop(uv_async_t *async)
{
    myco_net_close(echo.net, NULL, NULL);
    uv_close((uv_handle_t *)async, NULL);
}

static void run_echo(void *data)
{
    (void)data;
    uv_run(&echo.loop, UV_RUN_DEFAULT);
}

static struct myco_net *open_net(uv_loop_t *loop, uint64_t id, struct myco_metrics *metrics,
    const struct myco_transport_events *events, struct myco_addr *addr)
{
    struct myco_net_options options = {.loop = loop,
        .id = id,
        .generation = 1,
        .name = "bench",
        .listen = {.ip = {127, 0, 0, 1}, .family = 4},
        .metrics = metrics};
    struct myco_net *net;
    struct myco_err err;
    if (myco_net_open(&options, events, &net, addr, &err) != 0) fail(err.message);
    return net;
}

static void open_echo(void)
{
    static const struct myco_transport_events events = {.on_up = on_echo_up,
        .on_down = on_any_down,
        .on_message = on_echo_message,
        .on_drain = on_any_drain};
    uv_loop_init(&echo.loop);
    uv_async_init(&echo.loop, &echo.stop, on_stop);
    echo.net = open_net(&echo.loop, 2, &echo.metrics, &events, &echo.addr);
}

/* ── The asking side ────────────────────────────────────────────────────────────────────────── */

static struct {
    uv_loop_t loop;
    struct myco_net *net;
    struct myco_metrics metrics;
    bool up;
    uint32_t *samples, count, wanted;
    uint64_t asked_ns;
} ask;

static void ask_ours(void)
{
    struct myco_transport *transport = myco_net_transport(ask.net);
    static const char payload[PINGPONG_SIZE];
    struct myco_buf out = {0};
    ask.asked_ns = now_ns();
    myco_buf_bytes(&out, payload, PINGPONG_SIZE);
    if (transport->ops->send(transport, 2, MYCO_LANE_DATA, 1, &out) != 0) fail("send");
}

static void on_ask_message(uint64_t peer, uint8_t type, struct myco_slice bytes, void *data)
{
    (void)peer, (void)type, (void)bytes, (void)data;
    ask.samples[ask.count++] = (uint32_t)(now_ns() - ask.asked_ns);
    if (ask.count < ask.wanted) ask_ours();
}

static void on_ask_up(uint64_t peer, uint64_t generation, struct myco_features features, void *data)
{
    (void)peer, (void)generation, (void)features, (void)data;
    ask.up = true;
}

static void open_ask(void)
{
    static const struct myco_transport_events events = {.on_up = on_ask_up,
        .on_down = on_any_down,
        .on_message = on_ask_message,
        .on_drain = on_any_drain};
    struct myco_addr addr;
    uv_loop_init(&ask.loop);
    ask.net = open_net(&ask.loop, 1, &ask.metrics, &events, &addr);
    struct myco_transport *transport = myco_net_transport(ask.net);
    struct myco_transport *other = myco_net_transport(echo.net); /* its thread does not run yet */
    transport->ops->link(transport, 2, &echo.addr);
    other->ops->link(other, 1, &addr);
}

/* ── Rounds ─────────────────────────────────────────────────────────────────────────────────── */

/* The p50 of one round in µs; *cpu: of both threads, per round trip. */
static double run_round(enum kind kind, uint32_t count, double *cpu)
{
    double before = cpu_us(), raw = kind == RAW ? pingpong_run(ask.samples, count) : 0;
    ask.count = 0;
    ask.wanted = kind == RAW ? 0 : count;
    if (kind == OURS) ask_ours();
    while (ask.count < ask.wanted) uv_run(&ask.loop, UV_RUN_ONCE);
    *cpu = (cpu_us() - before) / count;
    return kind == RAW ? raw : p50_us(ask.samples, count);
}

static void run_rounds(unsigned rounds, uint32_t count)
{
    static double p50[KINDS][ROUNDS_MAX], cpu[KINDS][ROUNDS_MAX];
    static double ratio[ROUNDS_MAX], cpu_ratio[ROUNDS_MAX];
    double warm;
    run_round(RAW, count / 4, &warm);
    run_round(OURS, count / 4, &warm);
    for (unsigned i = 0; i < rounds; i++) {
        for (int k = 0; k < KINDS; k++) {
            enum kind kind = (enum kind)((unsigned)k ^ (i & 1)); /* who goes first, in turn */
            p50[kind][i] = run_round(kind, count, &cpu[kind][i]);
        }
        ratio[i] = p50[OURS][i] / p50[RAW][i];
        cpu_ratio[i] = cpu[OURS][i] / cpu[RAW][i];
        printf("round %u  raw %.1f µs  transport %.1f µs\n", i + 1, p50[RAW][i], p50[OURS][i]);
    }
    printf("ping-pong p50     raw %.1f µs  transport %.1f µs  ratio %.2f\n",
        median(p50[RAW], rounds), median(p50[OURS], rounds), median(ratio, rounds));
    printf("CPU a round trip  raw %.1f µs  transport %.1f µs  ratio %.2f\n",
        median(cpu[RAW], rounds), median(cpu[OURS], rounds), median(cpu_ratio, rounds));
}

int main(int argc, char **argv)
{
    unsigned rounds = argc > 1 ? (unsigned)strtoul(argv[1], NULL, 10) : 7;
    uint32_t count = argc > 2 ? (uint32_t)strtoul(argv[2], NULL, 10) : 20000;
    if (rounds == 0 || rounds > ROUNDS_MAX || count < 100)
        fail("[ROUNDS 1…99 [ROUND-TRIPS ≥ 100]]");
    ask.samples = calloc(count, sizeof *ask.samples);
    if (ask.samples == NULL) fail("no memory");

    uv_thread_t thread;
    open_echo();
    open_ask();
    uv_thread_create(&thread, run_echo, NULL);
    pingpong_open();
    while (!ask.up) uv_run(&ask.loop, UV_RUN_ONCE);
    run_rounds(rounds, count);

    pingpong_close();
    myco_net_close(ask.net, NULL, NULL);
    uv_run(&ask.loop, UV_RUN_DEFAULT);
    uv_async_send(&echo.stop);
    uv_thread_join(&thread);
    free(ask.samples);
    return 0;
}
