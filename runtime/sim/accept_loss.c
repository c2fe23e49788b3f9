/* Simulates permanent data loss. A septum without replicas has shards on the voter that loses its
 * disk (voters.c). Those shards are unavailable until an operator accepts the loss. The checks
 * detect a loss that is accepted while the data may still come back, a loss that affects intact
 * shards, shards that stay unavailable, and a version that is assigned twice. */
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "core/backup/backup.h"
#include "sim/world.h"

#define SEPTUM_NAME     "risky"
#define KEYS            24
#define STEP_TIMEOUT_MS 20000
#define RETRY_PAUSE_MS  200
#define ATTEMPTS_MAX    50

struct sim_data_loss {
    uint64_t septum_id;
    uint64_t versions[KEYS];
    bool is_key_lost[KEYS];
};

struct call_result {
    struct sim_world *world;
    bool is_done, is_abandoned;
    int status;
    uint64_t version, value;
};

/* Allocates a call on the heap, because a violation can end the wait before the result arrives. */
static struct call_result *new_call(struct sim_world *world)
{
    struct call_result *call = myco_alloc(sizeof *call);
    call->world = world;
    return call;
}

static void store_call_result(const struct myco_result *result, void *data)
{
    struct call_result *call = data;
    if (call->is_abandoned) {
        myco_free(call);
        return;
    }
    call->is_done = true;
    call->status = result->status;
    call->version = result->version;
    if (result->value.size == 8) memcpy(&call->value, result->value.data, 8);
}

static bool is_call_done(void *data)
{
    struct call_result *call = data;
    return call->is_done || call->world->violation[0];
}

/* Runs the simulation until the call completes or times out. Takes ownership of `call`. */
static struct call_result await_call(struct call_result *call, const char *description)
{
    if (!myco_sim_run_until(call->world->sim, is_call_done, call, STEP_TIMEOUT_MS))
        sim_fail(call->world, "%s does not end", description);
    call->is_abandoned = true;
    struct call_result result = *call;
    if (call->is_done) myco_free(call);
    return result;
}

static struct myco_core *leader_or_any_core(struct sim_world *world)
{
    struct myco_core *leader = sim_find_leader(world);
    for (unsigned i = 0; !leader && i < world->options.nodes; i++) leader = world->nodes[i].core;
    return leader;
}

static struct call_result put_key(struct sim_world *world, struct sim_data_loss *loss, unsigned key)
{
    struct call_result *call = new_call(world);
    struct myco_put_options options = {.timeout_ms = STEP_TIMEOUT_MS / 2};
    uint64_t value = key + 1;
    char key_text[16];
    snprintf(key_text, sizeof key_text, "r%u", key);
    myco_core_put(leader_or_any_core(world), loss->septum_id, myco_str(key_text),
        myco_bytes(&value, 8), &options, store_call_result, call);
    return await_call(call, "a put");
}

static struct call_result get_key(struct sim_world *world, struct sim_data_loss *loss, unsigned key)
{
    struct call_result *call = new_call(world);
    char key_text[16];
    snprintf(key_text, sizeof key_text, "r%u", key);
    myco_core_get(leader_or_any_core(world), loss->septum_id, myco_str(key_text),
        STEP_TIMEOUT_MS / 2, store_call_result, call);
    return await_call(call, "a get");
}

typedef struct call_result (*key_call)(struct sim_world *, struct sim_data_loss *, unsigned key);

/* Repeats a call that the node refuses because the workloads fill a small limit of operations. */
static struct call_result call_when_admitted(
    key_call call, struct sim_world *world, struct sim_data_loss *loss, unsigned key)
{
    struct call_result result = call(world, loss, key);
    for (unsigned i = 1; i < ATTEMPTS_MAX && result.status == MYCO_EFULL; i++) {
        myco_sim_run_for(world->sim, RETRY_PAUSE_MS);
        result = call(world, loss, key);
    }
    return result;
}

static int accept_loss(struct sim_world *world, unsigned flags)
{
    struct call_result *call = new_call(world);
    myco_core_accept_loss(leader_or_any_core(world), SEPTUM_NAME, NULL, 0, flags,
        "the simulator's disk burnt", STEP_TIMEOUT_MS / 2, store_call_result, call);
    return await_call(call, "accepting a loss").status;
}

struct sim_data_loss *sim_data_loss_prepare(struct sim_world *world)
{
    struct sim_data_loss *loss = myco_alloc(sizeof *loss);
    struct call_result *call = new_call(world);
    myco_core_septum_open(leader_or_any_core(world), SEPTUM_NAME,
        "kind=durable hyphae=8 replicas=0", STEP_TIMEOUT_MS / 2, store_call_result, call);
    struct call_result result = await_call(call, "creating a septum");
    if (world->violation[0]) return loss;
    loss->septum_id = result.version;
    for (unsigned key = 0; key < KEYS && !world->violation[0]; key++) {
        result = call_when_admitted(put_key, world, loss, key);
        loss->versions[key] = result.version;
        if (result.status)
            sim_fail(world, "r%u can't be put: %s", key, myco_errname(result.status));
    }
    if (!world->violation[0] && accept_loss(world, MYCO_LOSS_UNREACHABLE) != 0)
        sim_fail(world, "to accept that nothing is lost fails");
    return loss;
}

/* Records which keys were stored only on `victim`, the node that loses its disk. Checks that their
 * loss cannot be accepted yet, as the cluster does not know whether the node will return. */
void sim_data_loss_record(struct sim_world *world, struct sim_data_loss *loss, uint64_t victim)
{
    const struct myco_core *core = leader_or_any_core(world);
    const struct myco_septum_record *septum =
        core ? myco_state_septum(core->state, loss->septum_id) : NULL;
    bool is_any_lost = false;
    for (unsigned key = 0; septum && key < KEYS; key++) {
        char key_text[16];
        snprintf(key_text, sizeof key_text, "r%u", key);
        const struct myco_replica_set *set =
            &septum->shards[myco_shard_for_key(septum, myco_str(key_text))].set;
        loss->is_key_lost[key] = set->in_sync_count == 1 && set->in_sync[0].node == victim;
        is_any_lost |= loss->is_key_lost[key];
    }
    int status = is_any_lost ? accept_loss(world, 0) : MYCO_EBUSY;
    if (!world->violation[0] && status != MYCO_EBUSY)
        sim_fail(world, "data was given up although it may come back: %s", myco_errname(status));
}

static void check_key(struct sim_world *world, struct sim_data_loss *loss, unsigned key)
{
    struct call_result result = call_when_admitted(get_key, world, loss, key);
    if (world->violation[0]) return;
    /* A lost shard is restored from the object store if it was backed up before the loss. */
    bool is_restored = result.status == 0 && core_backup_store(leader_or_any_core(world));
    int expected_status = loss->is_key_lost[key] && !is_restored ? MYCO_ENOTFOUND : 0;
    if (result.status != expected_status || (!expected_status && result.value != key + 1))
        sim_fail(world, "r%u, %s, reads %s", key, expected_status ? "lost" : "not lost",
            myco_errname(result.status));
    if (world->violation[0]) return;
    result = call_when_admitted(put_key, world, loss, key);
    if (result.status || result.version <= loss->versions[key])
        sim_fail(world, "r%u is put after a loss: %s, version %llu after %llu", key,
            myco_errname(result.status), (unsigned long long)result.version,
            (unsigned long long)loss->versions[key]);
}

/* Accepts the loss and checks every key. Call it once all nodes run again, the wiped one with a new
 * ID. It retries, because the leader may not know yet that the old ID is permanently gone. */
void sim_accept_data_loss(struct sim_world *world, struct sim_data_loss *loss)
{
    int status = MYCO_EBUSY;
    for (unsigned i = 0; i < ATTEMPTS_MAX && status && !world->violation[0]; i++) {
        status = accept_loss(world, 0);
        if (status) myco_sim_run_for(world->sim, RETRY_PAUSE_MS);
    }
    if (!world->violation[0] && status)
        sim_fail(world, "a loss can't be accepted: %s", myco_errname(status));
    for (unsigned key = 0; key < KEYS && !world->violation[0]; key++) check_key(world, loss, key);
    myco_free(loss);
}
