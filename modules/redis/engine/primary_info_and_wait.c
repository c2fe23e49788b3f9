/* What a primary reports about its database for INFO, and the server commands that scripts call. */
#include "redis/engine/run.h"
#include "store/table_lookup.h"

#define TTL_SAMPLE_KEYS 1000 /* keys */

struct ttl_sample {
    uint64_t now_ms, count;
    double ttl_sum_ms;
};

static bool add_ttl_to_sample(const struct myco_table_item *item, void *data)
{
    struct ttl_sample *sample = data;
    if (item->expires_ms <= sample->now_ms) return true;
    sample->ttl_sum_ms += (double)(item->expires_ms - sample->now_ms);
    sample->count++;
    return true;
}

/* The `keystats` command: replies with statistics for INFO. It samples keys for the average TTL. */
void redis_do_keystats(struct redis_call *call)
{
    struct redis_run *run = call->run;
    const struct myco_table *table = myco_shard_table(run->shard.shard);
    struct core_key_counts counts = redis_core.key_counts(run->shard.replica);
    struct ttl_sample sample = {.now_ms = run->now_ms};
    if (table->expiring_count)
        myco_table_sample(table, run->now_ms, TTL_SAMPLE_KEYS, add_ttl_to_sample, &sample);
    const uint64_t key_stats[] = {myco_table_count(table), table->expiring_count,
        sample.count ? (uint64_t)(sample.ttl_sum_ms / (double)sample.count) : 0, counts.hits,
        counts.misses, counts.expirations, counts.evictions};
    myco_resp_array(call->out, sizeof key_stats / sizeof *key_stats);
    for (size_t i = 0; i < sizeof key_stats / sizeof *key_stats; i++)
        myco_resp_integer(call->out, (int64_t)key_stats[i]);
}

static bool wants_info_section(const struct redis_call *call, const char *name)
{
    for (uint32_t i = 1; i < call->argc; i++)
        if (redis_is_word(call->arguments[i], name) || redis_is_word(call->arguments[i], "all") ||
            redis_is_word(call->arguments[i], "default") ||
            redis_is_word(call->arguments[i], "everything"))
            return true;
    return call->argc == 1;
}

/* INFO in a script has only version and role, as the rest describes the client's own node. */
void redis_do_info(struct redis_call *call)
{
    struct myco_buf text = {0};
    if (wants_info_section(call, "server"))
        myco_buf_printf(&text, "# Server\r\nredis_version:" REDIS_VERSION "\r\n");
    if (wants_info_section(call, "replication"))
        myco_buf_printf(&text, "%s# Replication\r\nrole:master\r\n", text.size ? "\r\n" : "");
    myco_resp_bytes(call->out, myco_buf_unchecked_slice(&text));
    call->out->failed |= text.failed;
    myco_buf_free(&text);
}

/* Validates WAIT and WAITAOF. Neither waits, as a write is replicated before it is acknowledged. */
static bool check_wait_arguments(const struct redis_call *call)
{
    int64_t number = 0;
    for (uint32_t i = 1; i < call->argc; i++)
        if (!redis_parse_int(call, i, &number)) return false;
    if (number < 0) myco_resp_error(call->out, "ERR timeout is negative");
    return number >= 0;
}

void redis_do_wait(struct redis_call *call)
{
    if (check_wait_arguments(call))
        myco_resp_integer(call->out,
            redis_core.placement(call->run->host->core, call->run->shard.septum).replicas);
}

void redis_do_waitaof(struct redis_call *call)
{
    const struct redis_run *run = call->run;
    bool is_on_disk = run->septum->options.level == MYCO_LEVEL_DISK;
    if (!check_wait_arguments(call)) return;
    if (!is_on_disk && !redis_is_word(call->arguments[1], "0")) {
        myco_resp_error(call->out,
            "ERR WAITAOF cannot be used when numlocal is set, because this database "
            "acknowledges writes before fsync: use a durable septum");
        return;
    }
    myco_resp_array(call->out, 2);
    myco_resp_integer(call->out, is_on_disk);
    myco_resp_integer(call->out,
        is_on_disk ? redis_core.placement(run->host->core, run->shard.septum).replicas : 0);
}

void redis_do_select(struct redis_call *call)
{
    int64_t database_index;
    if (!redis_parse_int(call, 1, &database_index)) return;
    if (database_index >= 0 && database_index == call->run->database_index)
        myco_resp_text(call->out, "OK");
    else
        myco_resp_error(call->out,
            "ERR a script cannot select another database, because databases are stored on "
            "different nodes");
}
