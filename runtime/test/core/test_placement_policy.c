/* Lua placement policies on three simulated nodes. */
#include "core_kit.h"
#include "sandbox/policies.h"

#define LIMIT_MS 30000

static struct core_trio trio;
static struct myco_policies *policies;
static struct myco_policy_port lua_port;
static unsigned evaluations;

static int count_ask(
    int kind, struct myco_slice world, struct myco_buf *answer, struct myco_err *err, void *data)
{
    evaluations += kind == MYCO_POLICY_PLACEMENT;
    return lua_port.ask(kind, world, answer, err, data);
}

static void await(bool (*met)(void *data), void *data, const char *what)
{
    if (!myco_sim_run_until(trio.sim, met, data, LIMIT_MS)) bail_out("timed out: %s", what);
}

static void start_cluster(void)
{
    struct myco_err err = {0};
    if (myco_policies_new(POLICY_DIR, NULL, &policies, &err)) bail_out("%s", err.message);
    lua_port = myco_policies_port(policies);
    trio = (struct core_trio){.policy = lua_port};
    trio.policy.ask = count_ask;
    core_trio_start(&trio, 7);
    await(core_trio_ready, &trio, "the cluster");
}

static void stop_cluster(void)
{
    myco_sim_free(trio.sim);
    myco_policies_free(policies);
}

static struct myco_core *first(void)
{
    return trio.nodes[0].core;
}

static void apply(const char *source)
{
    struct myco_buf body = {0};
    myco_command_policy(&body, MYCO_POLICY_PLACEMENT, "test", myco_str(source), "test", 0);
    myco_core_submit(first(), MYCO_COMMAND_POLICY, &body, 5000, NULL, NULL);
    myco_sim_run(trio.sim, 1000);
}

static void ignore(const struct myco_result *result, void *data)
{
    (void)result, (void)data;
}

static const struct myco_septum_record *find(const char *name)
{
    for (uint32_t i = 0; i < first()->state->septum_count; i++)
        if (strcmp(first()->state->septa[i]->name, name) == 0) return first()->state->septa[i];
    bail_out("the septum %s does not exist", name);
    return NULL;
}

static void create(const char *name, const char *spec)
{
    myco_core_septum(first(), name, spec, 1000, ignore, NULL);
    myco_sim_run(trio.sim, 2000);
}

static unsigned copies_on(const char *name, unsigned host)
{
    const struct myco_septum_record *septum = find(name);
    unsigned count = 0;
    for (uint32_t h = 0; h < septum->options.hyphae; h++)
        count += myco_set_has(&septum->hyphae[h].set, trio.nodes[host].identity.id, 0);
    return count;
}

static bool is_only_on_n2(const char *name)
{
    return copies_on(name, 0) + copies_on(name, 1) == 0 && copies_on(name, 2) == 4;
}

/* Allows only n2. The arguments are more fields, and what the function does without n2. */
#define ONLY_N2(fields, otherwise)                                                                 \
    "return { kind = 'placement', doc = 'Only n2.', " fields " place = function(world)\n"          \
    "  local allowed = {}\n"                                                                       \
    "  for _, m in ipairs(world.members) do if m.name == 'n2' then allowed[1] = m end end\n"       \
    "  if not allowed[1] then " otherwise " end\n"                                                 \
    "  return rendezvous(world, allowed, world.copies) end,\n"                                     \
    "  examples = { { given = { septum = 's', hyphae = 1, copies = 1,\n"                           \
    "    members = { { id = 'a', name = 'n2' } } }, expect = { { 'a' } } } } }"

static bool n1_is_ready(void *data)
{
    (void)data;
    return myco_core_ready(trio.nodes[1].core);
}

static void test_residency(const char *what, const char *source, unsigned evaluations_max)
{
    start_cluster();
    apply(source);
    create("old", "kind=durable hyphae=4");
    create("cache", "kind=cache hyphae=4");
    ok(is_only_on_n2("old"), "%s: the policy is in force", what);
    myco_sim_crash(trio.sim, 2, MYCO_SIM_KILL);
    myco_sim_run(trio.sim, 10000);
    create("new", "kind=durable hyphae=4");
    ok(copies_on("new", 0) + copies_on("new", 1) + copies_on("cache", 0) + copies_on("cache", 1) ==
            0,
        "%s: new and lost shards stay unplaced while the allowed node is down", what);
    evaluations = 0;
    myco_sim_run(trio.sim, 10000);
    ok(evaluations <= evaluations_max, "%s: %u evaluations in 10 s", what, evaluations);
    myco_sim_crash(trio.sim, 1, MYCO_SIM_KILL);
    myco_sim_start(trio.sim, 1);
    ok(myco_sim_run_until(trio.sim, n1_is_ready, NULL, LIMIT_MS),
        "%s: another node can restart and become ready", what);
    myco_sim_start(trio.sim, 2);
    await(core_trio_ready, &trio, "the allowed node");
    myco_sim_run(trio.sim, 5000);
    ok(is_only_on_n2("old") && is_only_on_n2("new") && is_only_on_n2("cache"),
        "%s: all shards are on the allowed node after its return", what);
    const struct myco_policy_version *active =
        myco_state_policy(first()->state, MYCO_POLICY_PLACEMENT);
    ok(active && active->version == 1, "%s: the policy was not rolled back", what);
    stop_cluster();
}

int main(void)
{
    test_residency("empty lists", ONLY_N2("", ""), 0);
    test_residency("fail_closed", ONLY_N2("fail_closed = true,", "error('n2 is down')"), 12);
    return plan_done();
}
