/* Long Redis runs on three simulated nodes. Catches a transaction that takes one event-loop iteration, is
 * interleaved with another write, or leaves a part of itself behind when the primary crashes. */
#include "base/resp.h"
#include "core/hypha/copies.h"
#include "core_kit.h"
#include "mycorrizal_redis.h"

#define INCR     "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n"
#define COMMANDS 50000

static struct core_trio trio;
static uint64_t septum;

struct answer {
    unsigned calls;
    int status;
    uint64_t version;
    long number;
};

static void on_answer(const struct myco_result *result, void *data)
{
    struct answer *answer = data;
    const char *text = result->value.data;
    long number = result->value.size && *text == ':' ? strtol(text + 1, NULL, 10) : -1;
    *answer = (struct answer){answer->calls + 1, result->status, result->version, number};
}

static bool is_answered(void *data)
{
    return ((struct answer *)data)->calls > 0;
}

static bool is_locked(void *core)
{
    return myco_hypha_locked(core_hypha_find(core, septum, 0)->hypha);
}

static long increment(struct myco_core *core)
{
    struct answer answer = {0};
    myco_core_redis(core, septum, myco_str(INCR), 0, 20000, on_answer, &answer);
    if (!myco_sim_run_until(trio.sim, is_answered, &answer, 30000)) bail_out("no answer");
    return answer.number;
}

static void start_transaction(struct myco_core *core, struct answer *answer)
{
    struct myco_buf commands = {0};
    for (unsigned i = 0; i < COMMANDS; i++) myco_buf_bytes(&commands, INCR, sizeof INCR - 1);
    myco_core_redis(
        core, septum, myco_buf_as_slice(&commands), MYCO_REDIS_ATOMIC, 5000, on_answer, answer);
    myco_buf_free(&commands);
}

int main(void)
{
    struct answer made = {0}, whole = {0}, lost = {0};
    core_trio_start(&trio, 7);
    if (!myco_sim_run_until(trio.sim, core_trio_ready, &trio, 20000)) bail_out("no cluster");
    myco_core_septum(trio.nodes[0].core, "db", "kind=durable types=yes hyphae=1 replicas=2", 5000,
        on_answer, &made);
    if (!myco_sim_run_until(trio.sim, is_answered, &made, 20000) || made.status)
        bail_out("no septum");
    septum = made.version;
    myco_sim_run(trio.sim, 1500);
    int host = core_trio_primary(&trio, septum);
    if (host < 0) bail_out("no primary");
    struct myco_core *primary = trio.nodes[host].core,
                     *other = trio.nodes[(host + 1) % CORE_TRIO].core;

    start_transaction(primary, &whole);
    ok(is_locked(primary), "a large transaction becomes a long run");
    is_int(increment(primary), COMMANDS + 1, "another write waits for all of it");
    ok(whole.calls == 1 && !whole.status, "it is answered once");

    start_transaction(other, &lost);
    ok(myco_sim_run_until(trio.sim, is_locked, primary, 5000), "also through another node");
    myco_sim_crash(trio.sim, (unsigned)host, MYCO_SIM_POWER);
    myco_sim_run(trio.sim, 10000);
    is_int(lost.status, MYCO_EUNKNOWN, "its caller learns that the primary crashed");
    is_int(increment(other), COMMANDS + 2, "and none of it was applied");
    myco_sim_free(trio.sim);
    return plan_done();
}
