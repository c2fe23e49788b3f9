/* Evaluates a bundled topology policy for `sim --scale`, once the Raft log has activated it. All
 * simulated nodes share one Lua state, and results are cached by their input. */
#include <stdio.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/mem.h"
#include "sim/world.h"

#define CACHE_SLOTS 64

struct cached_result {
    uint64_t input_hash;
    int status;
    struct myco_buf output;
};

struct sim_scale_policies {
    struct myco_policies *policies;
    struct myco_policy_engine engine;
    uint64_t source_hash; /* The hash of the active policy's source code. */
    struct cached_result cache[CACHE_SLOTS];
    unsigned next_cache_slot;
};

static int set_policy(
    int kind, const char *name, struct myco_slice source, struct myco_err *err, void *data)
{
    struct sim_scale_policies *policy_cache = data;
    uint64_t hash = myco_hash(source.data, source.size);
    if (kind != MYCO_POLICY_TOPOLOGY || hash == policy_cache->source_hash) return 0;
    policy_cache->source_hash = hash;
    return policy_cache->engine.set(kind, name, source, err, policy_cache->engine.data);
}

static struct cached_result *find_cached_result(struct sim_scale_policies *shared, uint64_t hash)
{
    for (unsigned i = 0; i < CACHE_SLOTS; i++)
        if (shared->cache[i].input_hash == hash) return &shared->cache[i];
    return NULL;
}

static int evaluate_policy(
    int kind, struct myco_slice input, struct myco_buf *out, struct myco_err *err, void *data)
{
    struct sim_scale_policies *policies = data;
    if (kind != MYCO_POLICY_TOPOLOGY) /* The error makes the node use its built-in rules. */
        return myco_err(err, MYCO_EPOLICY, "only topologies are asked here");
    uint64_t hash = myco_hash_mix(policies->source_hash, myco_hash(input.data, input.size));
    struct cached_result *result = find_cached_result(policies, hash);
    if (!result) {
        result = &policies->cache[policies->next_cache_slot++ % CACHE_SLOTS];
        myco_buf_clear(&result->output);
        result->input_hash = hash;
        result->status =
            policies->engine.evaluate(kind, input, &result->output, err, policies->engine.data);
    }
    myco_buf_bytes(out, result->output.data, result->output.size);
    return result->status;
}

int sim_scale_policy_cache_new(
    const char *lua_path, struct sim_scale_policies **out, struct myco_err *err)
{
    struct sim_scale_policies *shared = myco_alloc(sizeof *shared);
    int rc = myco_policies_new(lua_path, NULL, &shared->policies, err);
    if (rc) {
        myco_free(shared);
        return rc;
    }
    shared->engine = myco_policies_engine(shared->policies);
    *out = shared;
    return 0;
}

void sim_scale_policy_cache_free(struct sim_scale_policies *shared)
{
    if (!shared) return;
    for (unsigned i = 0; i < CACHE_SLOTS; i++) myco_buf_free(&shared->cache[i].output);
    myco_policies_free(shared->policies);
    myco_free(shared);
}

struct myco_policy_engine sim_scale_policy_engine(struct sim_scale_policies *shared)
{
    return (struct myco_policy_engine){
        .set = set_policy, .evaluate = evaluate_policy, .data = shared};
}
