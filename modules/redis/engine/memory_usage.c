/* MEMORY USAGE. The client's node handles MEMORY STATS. */
#include "redis/engine/containers.h"
#include "redis/engine/work_budget.h"
#include "store/item_memory.h"

#define SAMPLED_LEAVES_MIN  256 /* tree leaves measured, even if SAMPLES is lower */
#define WORK_UNITS_PER_LEAF 10

/* Parses the option SAMPLES. Returns false after an error reply. */
static bool parse_samples_option(const struct redis_call *call, uint64_t *leaves)
{
    int64_t sample_count = SAMPLED_LEAVES_MIN;
    for (uint32_t i = 3; i < call->argc; i += 2) {
        if (i + 1 == call->argc || !redis_is_word(call->arguments[i], "samples"))
            return redis_reject(call, REDIS_ERR_SYNTAX);
        if (!redis_parse_int(call, i + 1, &sample_count)) return false;
        if (sample_count < 0) return redis_reject(call, REDIS_ERR_SYNTAX);
    }
    if (sample_count == 0) sample_count = INT64_MAX;
    *leaves = sample_count < SAMPLED_LEAVES_MIN ? SAMPLED_LEAVES_MIN : (uint64_t)sample_count;
    return true;
}

/* Finds the key as it is stored, which may be compressed. This does not count as an access. */
static bool find_stored(struct redis_run *run, struct myco_slice key, struct myco_table_item *item)
{
    struct redis_entry entry;
    if (!redis_peek(run, key, &entry)) return false;
    if (!run->sees_uncommitted)
        return myco_table_find(myco_shard_table(run->shard.shard), key, item);
    if (!redis_pending_find(&run->pending, key))
        return myco_shard_find_latest(run->shard.shard, key, item);
    *item = (struct myco_table_item){.key = key,
        .value = entry.value,
        .expires_ms = entry.expires_ms,
        .container = (struct myco_container *)(uintptr_t)entry.container};
    return true;
}

static bool charge_leaf_work(void *run)
{
    return redis_charge(run, WORK_UNITS_PER_LEAF);
}

static void reply_memory_usage(struct redis_call *call)
{
    struct redis_run *run = call->run;
    const struct myco_table *table = myco_shard_table(run->shard.shard);
    struct myco_table_item item;
    uint64_t leaf_limit = 0;
    if (!parse_samples_option(call, &leaf_limit)) return;
    if (find_stored(run, call->arguments[2], &item))
        myco_resp_integer(
            call->out, (int64_t)myco_item_memory(table, &item, leaf_limit, charge_leaf_work, run));
    else
        myco_resp_null(call->out, run->resp_version);
}

static void reject_memory_stats(struct redis_call *call)
{
    redis_reject(call, "ERR MEMORY STATS is not allowed in scripts: send it as a command");
}

void redis_do_memory(struct redis_call *call)
{
    static const struct redis_subcommand subcommands[] = {
        {"stats", reject_memory_stats, "STATS: the memory usage of this node"},
        {"usage", reply_memory_usage,
            "USAGE <key> [SAMPLES <count>]: the bytes that the key occupies on its primary"},
        {0},
    };
    redis_run_subcommand(call, subcommands);
}
