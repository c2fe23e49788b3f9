/* Policies that fail when they are asked for real. Their examples held, or they would not have been
 * agreed on; but one that raises, overruns a limit or answers nonsense in this cluster is of no use
 * to it. So whoever asked it has the cluster go back to the one before: a compare-and-set, since
 * others ask it, too. Until that is applied, what was decided before stays, or the built-in rule
 * holds. Entry processors are left out: they may well raise because of what they are given.
 * A placement policy that fails closed is not rolled back either. Its failure is only reported.
 *
 *     asked, EPOLICY ──→ failures[kind] ──tick──→ POLICY_BACK ──→ on_policy() of all nodes */
#include <string.h>

#include "base/err.h"
#include "base/mem.h"
#include "core/inspect/event_log.h"
#include "core/inspect/inspect_internal.h"
#include "core/internal.h"
#include "core/member/member.h"

#define AGAIN_MS   300 /* as long as it is in force */
#define ANSWER_MS  300
#define MANY       32    /* members: from there on not all tell at once */
#define SPREAD_MAX 400   /* ms */
#define REPORT_MS  60000 /* Between two events about a policy that fails closed. */

struct failure {
    uint64_t version; /* 0: none */
    char *reason;     /* owned */
};

struct core_policy {
    struct myco_core *core;
    struct myco_policy_port given; /* by the host */
    struct myco_timer timer;
    struct failure failures[MYCO_POLICY_KIND_COUNT];
    bool placement_stale; /* The active placement policy could not be loaded on this node. */
    uint64_t report_at_ms;
};

static void forget(struct failure *failure)
{
    myco_free(failure->reason);
    *failure = (struct failure){0};
}

static void report_closed(
    struct core_policy *policy, const struct myco_policy_version *version, const char *reason)
{
    struct myco_core *core = policy->core;
    if (myco_now_ms(core->env) < policy->report_at_ms) return;
    policy->report_at_ms = myco_now_ms(core->env) + REPORT_MS;
    struct chronicle_note note = chronicle_note(MYCO_EVENT_POLICY_FAILED, "placement");
    chronicle_number(&note, "version", version->version);
    chronicle_number(&note, "failed", version->version);
    chronicle_field(&note, "name", version->name);
    chronicle_field(&note, "node", core->name);
    chronicle_tell(core->look->chronicle, &note,
        "placement policy: version %llu failed on %s, and is not rolled back because it sets "
        "fail_closed. The affected shards are not placed or moved until it succeeds or is "
        "replaced: %s",
        (unsigned long long)version->version, core->name, reason);
}

static void failed(struct core_policy *policy, int kind, const char *reason)
{
    struct myco_core *core = policy->core;
    struct failure *failure = &policy->failures[kind];
    const struct myco_policy_version *version = myco_state_policy(core->state, kind);
    if (!version || kind == MYCO_POLICY_PROCESSOR || failure->version == version->version) return;
    if (kind == MYCO_POLICY_PLACEMENT && core->member->placement.fail_closed) {
        report_closed(policy, version, reason);
        return;
    }
    forget(failure);
    failure->version = version->version;
    failure->reason = myco_strdup(reason);
    uint32_t members = core->state->members.count;
    uint64_t spread = members < SPREAD_MAX ? members : SPREAD_MAX;
    if (!myco_timer_active(&policy->timer))
        myco_timer_start(
            &policy->timer, members > MANY ? myco_random_below(core->env, spread) : 0, AGAIN_MS);
}

static void tick(void *data)
{
    struct core_policy *policy = data;
    struct myco_core *core = policy->core;
    bool left = false;
    for (int kind = 0; kind < MYCO_POLICY_KIND_COUNT; kind++) {
        struct failure *failure = &policy->failures[kind];
        const struct myco_policy_version *version = myco_state_policy(core->state, kind);
        if (!version || failure->version != version->version) {
            forget(failure);
            continue;
        }
        left = true;
        if (!core->joined || !myco_state_feature(core->state, MYCO_FEATURE_POLICY_HISTORY))
            continue;
        struct myco_buf body = {0};
        myco_command_policy_back(&body, kind, MYCO_POLICY_BEFORE, version->version, core->name,
            core->env->ops->wall_ms(core->env), failure->reason);
        myco_core_submit(core, MYCO_COMMAND_POLICY_BACK, &body, ANSWER_MS, NULL, NULL);
    }
    if (!left) myco_timer_stop(&policy->timer);
}

/* ── the port that the core and its council ask ── */

static int set(
    int kind, const char *name, struct myco_slice source, struct myco_err *err, void *data)
{
    struct core_policy *policy = data;
    int status = 0;
    if (kind == MYCO_POLICY_PLACEMENT) {
        struct myco_policy_traits *traits = &policy->core->member->placement;
        *traits = (struct myco_policy_traits){0};
        policy->report_at_ms = 0;
        if (source.size && policy->given.traits)
            status = policy->given.traits(name, source, traits, err);
    }
    if (status == 0) status = policy->given.set(kind, name, source, err, policy->given.data);
    if (kind == MYCO_POLICY_PLACEMENT) policy->placement_stale = status != 0;
    if (status == MYCO_EPOLICY) failed(policy, kind, err->message);
    return status;
}

static int check(
    int kind, const char *name, struct myco_slice source, struct myco_err *err, void *data)
{
    struct core_policy *policy = data;
    return policy->given.check(kind, name, source, err, policy->given.data);
}

/* The previous policy must not answer in the place of one that fails closed. */
static int reload_placement(struct core_policy *policy, struct myco_err *err)
{
    const struct myco_policy_version *version =
        myco_state_policy(policy->core->state, MYCO_POLICY_PLACEMENT);
    if (!policy->placement_stale || !version || !policy->core->member->placement.fail_closed)
        return 0;
    int status = policy->given.set(MYCO_POLICY_PLACEMENT, version->name,
        myco_bytes(version->source, version->source_size), err, policy->given.data);
    policy->placement_stale = status != 0;
    return status;
}

static int ask(
    int kind, struct myco_slice world, struct myco_buf *answer, struct myco_err *err, void *data)
{
    struct core_policy *policy = data;
    int status = kind == MYCO_POLICY_PLACEMENT ? reload_placement(policy, err) : 0;
    if (status == 0) status = policy->given.ask(kind, world, answer, err, policy->given.data);
    if (status == MYCO_EPOLICY) failed(policy, kind, err->message);
    return status;
}

/* A policy that could not be loaded is left to ask(), which reloads it or reports the failure. */
static int start(int kind, struct myco_slice world, void *data)
{
    struct core_policy *policy = data;
    bool must_reload = policy->placement_stale && policy->core->member->placement.fail_closed;
    if (!policy->given.start || must_reload) return MYCO_ENOTSUP;
    return policy->given.start(kind, world, policy->given.data);
}

static int finish(int kind, struct myco_buf *answer, struct myco_err *err, void *data)
{
    struct core_policy *policy = data;
    int status = policy->given.finish(kind, answer, err, policy->given.data);
    if (status == MYCO_EPOLICY) failed(policy, kind, err->message);
    return status;
}

int myco_core_ask_policy(struct myco_core *core, const char *kind, struct myco_slice world,
    struct myco_buf *answer, struct myco_err *err)
{
    const struct myco_policy_port *policy = &core->options.policy;
    if (!policy->ask)
        return myco_err(
            err, MYCO_ENOTSUP, "cannot evaluate the policy: this node runs without Lua");
    return policy->ask(
        myco_policy_kind_from_name(myco_str(kind)), world, answer, err, policy->data);
}

void core_policy_open(struct myco_core *core)
{
    struct core_policy *policy = myco_alloc(sizeof *policy);
    *policy = (struct core_policy){.core = core, .given = core->options.policy};
    myco_timer_init(&policy->timer, core->env, tick, policy);
    core->member->policy = policy;
    if (policy->given.ask)
        core->options.policy =
            (struct myco_policy_port){set, check, ask, policy, .start = start, .finish = finish};
}

void core_policy_close(struct myco_core *core)
{
    if (!core->member->policy) return;
    myco_timer_stop(&core->member->policy->timer);
    for (int kind = 0; kind < MYCO_POLICY_KIND_COUNT; kind++)
        forget(&core->member->policy->failures[kind]);
    myco_free(core->member->policy);
}
