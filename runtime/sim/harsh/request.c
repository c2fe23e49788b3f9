/* Requests that the phases of a run wait for. See harsh.h. */
#include "core/client/client.h"
#include "sim/harsh/harsh.h"

#define TIMEOUT_MS 10000

struct sim_request *sim_request_new(struct sim_world *world)
{
    struct sim_request *call = sim_alloc(world, sizeof *call);
    *call = (struct sim_request){.world = world, .status = MYCO_ETIMEDOUT};
    return call;
}

void sim_request_done(const struct myco_result *result, void *data)
{
    struct sim_request *call = data;
    *call = (struct sim_request){call->world, true, result->status, result->version};
}

static bool is_call_done(void *call)
{
    return ((struct sim_request *)call)->is_done;
}

int sim_request_wait(struct sim_request *call)
{
    if (!sim_run_until(call->world, is_call_done, call, SIM_RECOVERY_MS))
        sim_fail(call->world, "a request outlasts its timeout");
    return call->status;
}

int sim_request_open_septum(
    struct sim_world *world, const char *name, const char *spec, uint64_t *id)
{
    struct myco_core *core = sim_find_usable_core(world, 0);
    struct sim_request *call = sim_request_new(world);
    if (!core) return MYCO_EUNAVAILABLE;
    myco_core_septum_open(core, name, spec, TIMEOUT_MS, sim_request_done, call);
    int status = sim_request_wait(call);
    *id = status ? 0 : call->version;
    return status;
}

int sim_request_put(struct sim_world *world, uint64_t septum, const char *key, uint64_t ttl_ms)
{
    struct myco_core *core = sim_find_usable_core(world, 0);
    struct sim_request *call = sim_request_new(world);
    struct myco_put_options options = {.ttl_ms = ttl_ms, .timeout_ms = TIMEOUT_MS};
    if (!core) return MYCO_EUNAVAILABLE;
    myco_core_put(core, septum, myco_str(key), myco_str(key), &options, sim_request_done, call);
    return sim_request_wait(call);
}

int sim_request_get(struct sim_world *world, uint64_t septum, const char *key)
{
    struct myco_core *core = sim_find_usable_core(world, 0);
    struct sim_request *call = sim_request_new(world);
    if (!core) return MYCO_EUNAVAILABLE;
    myco_core_get(core, septum, myco_str(key), TIMEOUT_MS, sim_request_done, call);
    return sim_request_wait(call);
}
