/* Simulated clients of a septum with read=local or read=near, whose keys all nodes write and read in
 * every way. No get may be older than what its node has seen, or than a write of 5 s earlier.
 *
 * One key is rewritten, and its state is its version. The other is written once, deleted, and then
 * replaced by a key with the next number. Its state is 2 * number, plus 1 once it is deleted. */
#include <inttypes.h>
#include <string.h>

#include "base/mem.h"
#include "core/serve/batch_codec.h"
#include "core/serve/direct_reads.h"
#include "sim/world.h"

#define STEP_MS          4
#define STEPS_PER_CALL   12
#define TIMEOUT_MS       2000
#define STALENESS_MS_MAX 5000
#define REWRITTEN_KEY    "rewritten"

enum shared_key { REWRITTEN, DELETED, KEY_COUNT };

struct acknowledged_write {
    uint64_t version, time_ms;
};

struct sim_shared_keys {
    struct sim_world *world;
    struct sim_septum septum;
    struct myco_buf writes; /* The acknowledged writes of REWRITTEN. */
    size_t old_write_count; /* Those of them that every get must see by now. */
    uint64_t number, last_tried_number;
    unsigned in_flight;
    bool has_started, is_stopped, needs_new_key;
    struct observer {
        struct sim_shared_keys *workload;
        struct sim_node *node;
        uint64_t seen[KEY_COUNT];
        unsigned watch_start_count; /* The node's process that has a watch. */
        bool is_waiting;
    } observers[SIM_NODES_MAX];
};

struct call {
    struct observer *observer;
    enum shared_key key;
    uint64_t number, state_min;
    char name[32];
};

static uint64_t oldest_allowed_version(struct sim_shared_keys *workload)
{
    const struct acknowledged_write *writes = (void *)workload->writes.data;
    size_t count = workload->writes.size / sizeof *writes, *old = &workload->old_write_count;
    uint64_t now_ms = myco_sim_now_ms(workload->world->sim);
    while (*old < count && writes[*old].time_ms + STALENESS_MS_MAX < now_ms) ++*old;
    return *old ? writes[*old - 1].version : 0;
}

static struct call describe_call(struct observer *observer, enum shared_key key, uint64_t number)
{
    struct call call = {observer, key, number, observer->seen[key], REWRITTEN_KEY};
    if (key == DELETED) snprintf(call.name, sizeof call.name, "deleted.%" PRIu64 ".", number);
    return call;
}

/* A `version` of 0 means that the key is absent. */
static uint64_t record_state(const struct call *call, uint64_t version)
{
    uint64_t state = call->key == REWRITTEN ? version : 2 * call->number + !version;
    if (state > call->observer->seen[call->key]) call->observer->seen[call->key] = state;
    return state;
}

static void check_get(const struct call *call, uint64_t version)
{
    /* A replica may not have the key's creation yet. */
    if (call->key == DELETED && !version && call->state_min < 2 * call->number) return;
    uint64_t state = record_state(call, version);
    if (state < call->state_min)
        sim_fail(call->observer->workload->world,
            "n%u went back in time: a get of %s returned state %" PRIu64 " after %" PRIu64,
            call->observer->node->host + 1, call->name, state, call->state_min);
}

static void get_directly(struct observer *observer, enum shared_key key)
{
    struct sim_shared_keys *workload = observer->workload;
    struct myco_core *core = observer->node->core;
    struct core_gates *gates = core ? core_gates_of(core, workload->septum.id) : NULL;
    struct call call = describe_call(observer, key, workload->number);
    struct myco_value value = {0};
    if (!gates || workload->is_stopped || !workload->number) return;
    int status = core_reads_get(gates, myco_str(call.name), &value);
    if (status && status != MYCO_ENOTFOUND) return;
    uint64_t version = status ? 0 : value.version;
    if (!status) myco_value_release(&value);
    check_get(&call, version);
    if (key == REWRITTEN && version < oldest_allowed_version(workload))
        sim_fail(workload->world, "n%u read version %" PRIu64 " of %s, replaced over 5 s earlier",
            observer->node->host + 1, version, call.name);
}

/* ── Results ── */

static void end_call(struct call *call)
{
    call->observer->is_waiting = false;
    call->observer->workload->in_flight--;
    get_directly(call->observer, call->key);
    myco_free(call);
}

static void on_get(const struct myco_result *result, void *call)
{
    if (!result->status || result->status == MYCO_ENOTFOUND)
        check_get(call, result->status ? 0 : result->version);
    end_call(call);
}

static void on_listed_get(const struct myco_result *results, size_t count, void *call)
{
    on_get(&results[count - 1], call);
}

static void on_page(const struct myco_page *page, void *call)
{
    /* An empty page proves that the key is absent only if it is the last page. */
    if (!page->status && (page->count || !page->cursor.size))
        record_state(call, page->count ? page->items[0].version : 0);
    end_call(call);
}

static void on_counted(const struct myco_result *result, void *call)
{
    if (!result->status && !result->count) record_state(call, 0);
    end_call(call);
}

static void on_put(const struct myco_result *result, void *data)
{
    struct call *call = data;
    struct sim_shared_keys *workload = call->observer->workload;
    struct acknowledged_write write = {result->version, myco_sim_now_ms(workload->world->sim)};
    if (!result->status && call->key == REWRITTEN)
        myco_buf_bytes(&workload->writes, &write, sizeof write);
    if (!result->status && call->key == DELETED && call->number > workload->number) {
        workload->number = call->number;
        workload->needs_new_key = false;
    }
    if (!result->status || result->status == MYCO_ECONFLICT) record_state(call, result->version);
    end_call(call);
}

static void on_deleted(const struct myco_result *result, void *data)
{
    struct call *call = data;
    if (!result->status || result->status == MYCO_ENOTFOUND) record_state(call, 0);
    if (result->status == MYCO_ENOTFOUND) call->observer->workload->needs_new_key = true;
    end_call(call);
}

static bool on_events(const struct myco_watch_page *page, void *data)
{
    struct call call = describe_call(data, REWRITTEN, 0);
    for (size_t i = 0; i < page->count; i++) record_state(&call, page->events[i].version);
    get_directly(data, REWRITTEN);
    return true;
}

/* ── Calls ── */

static void get_in_list(struct myco_core *core, uint64_t septum, struct call *call, bool commits)
{
    const struct myco_change get = {.kind = MYCO_CHANGE_GET, .key = myco_str(call->name)};
    struct myco_buf list = {0};
    core_change_list_encode(&(const struct myco_change *){&get}, 1, &list);
    (commits ? myco_core_commit : myco_core_write_batch)(
        core, septum, myco_buf_as_slice(&list), TIMEOUT_MS, NULL, on_listed_get, call);
    myco_buf_free(&list);
}

static void make_random_call(struct observer *observer)
{
    enum { WRITE, FAILED_PUT, SCAN, COUNT, BATCH, TRANSACTION, CHOICES = 12 };
    struct sim_shared_keys *workload = observer->workload;
    struct myco_core *core = observer->node->core;
    uint64_t septum = workload->septum.id, choice = sim_random_below(workload->world, CHOICES);
    enum shared_key key = (enum shared_key)sim_random_below(workload->world, KEY_COUNT);
    bool creates =
        key == DELETED && workload->needs_new_key && (choice == WRITE || !workload->number);
    struct call *call = myco_alloc(sizeof *call);
    *call =
        describe_call(observer, key, creates ? ++workload->last_tried_number : workload->number);
    struct myco_slice name = myco_str(call->name);
    struct myco_put_options put = {.timeout_ms = TIMEOUT_MS};
    observer->is_waiting = true;
    workload->in_flight++;
    if (creates || (key == REWRITTEN && choice <= FAILED_PUT)) {
        put.if_absent = choice == FAILED_PUT;
        myco_core_put(core, septum, name, name, &put, on_put, call);
    } else if (choice <= FAILED_PUT) {
        myco_core_del(core, septum, name, &put, on_deleted, call);
    } else if (choice == SCAN) {
        struct myco_scan_options scan = {.prefix = name, .timeout_ms = TIMEOUT_MS};
        myco_core_scan(core, septum, &scan, on_page, call);
    } else if (choice == COUNT) {
        myco_core_count_keys(core, septum, name, TIMEOUT_MS, on_counted, call);
    } else if (choice <= TRANSACTION) {
        get_in_list(core, septum, call, choice == TRANSACTION);
    } else {
        myco_core_get(core, septum, name, TIMEOUT_MS, on_get, call);
    }
}

/* Only some nodes watch, because events would hide the faults of other results. */
static void start_watch(struct observer *observer)
{
    const struct sim_node *node = observer->node;
    if (node->host % 2 == 0 || observer->watch_start_count == node->start_count) return;
    if (myco_core_watch(node->core, observer->workload->septum.id, myco_str(REWRITTEN_KEY),
            myco_str(""), on_events, observer, NULL))
        observer->watch_start_count = node->start_count;
}

static void run_step(void *data)
{
    struct sim_shared_keys *workload = data;
    struct sim_world *world = workload->world;
    const char *spec = world->options.seed % 4 < 2 ? "kind=durable hyphae=2 replicas=1 read=near"
                                                   : "kind=durable hyphae=2 replicas=1 read=local";
    if (workload->is_stopped || world->violation[0]) return;
    myco_sim_schedule(world->sim, STEP_MS * MYCO_SIM_MS, run_step, workload);
    for (unsigned i = 0; i < world->options.nodes; i++) {
        struct observer *observer = &workload->observers[i];
        const struct sim_node *node = observer->node;
        get_directly(observer, REWRITTEN);
        if (!sim_node_is_usable(node) || node->is_leaving || node->has_failed ||
            observer->is_waiting || sim_random_below(world, STEPS_PER_CALL))
            continue;
        sim_create_septum(&workload->septum, node->core, "shared", spec);
        if (!workload->septum.id) continue;
        start_watch(observer);
        make_random_call(observer);
    }
}

/* ── The actor ── */

static void open_workload(struct sim_world *world)
{
    struct sim_shared_keys *workload = world->shared_keys = sim_alloc(world, sizeof *workload);
    workload->world = world;
    workload->needs_new_key = true;
    for (unsigned i = 0; i < world->options.nodes; i++)
        workload->observers[i] = (struct observer){workload, &world->nodes[i]};
}

static void close_workload(struct sim_world *world)
{
    myco_buf_free(&world->shared_keys->writes);
}

/* Only the first call starts the clients, because the simulation's later phases lose data. */
static void start_workload(struct sim_world *world)
{
    if (!world->shared_keys->has_started)
        myco_sim_schedule(world->sim, 0, run_step, world->shared_keys);
    world->shared_keys->has_started = true;
}

static void stop_workload(struct sim_world *world)
{
    world->shared_keys->is_stopped = true;
}

static bool is_workload_idle(const struct sim_world *world)
{
    return !world->shared_keys->in_flight && !world->shared_keys->septum.is_creating;
}

const struct sim_actor_hooks sim_shared_keys_actor = {
    .open = open_workload,
    .close = close_workload,
    .start = start_workload,
    .stop = stop_workload,
    .is_idle = is_workload_idle,
};
