/* Runs commands such as PING on the primary, when they occur in a transaction or script. Elsewhere,
 * the client's own node answers them. */
#include <inttypes.h>
#include <stdio.h>

#include "redis/engine/containers.h"
#include "redis/engine/expiry.h"
#include "redis/engine/work_budget.h"

void redis_do_ping(struct redis_call *call)
{
    if (call->argc == 1)
        myco_resp_text(call->out, "PONG");
    else if (call->argc == 2)
        myco_resp_bytes(call->out, call->arguments[1]);
    else
        myco_resp_error(call->out, "ERR wrong number of arguments for 'ping' command");
}

void redis_do_echo(struct redis_call *call)
{
    myco_resp_bytes(call->out, call->arguments[1]);
}

void redis_do_unwatch(struct redis_call *call)
{
    myco_resp_text(call->out, "OK");
}

void redis_do_time(struct redis_call *call)
{
    uint64_t now_ms = call->run->now_ms - redis_clock_lead_ms(call->run);
    uint64_t parts[] = {now_ms / 1000, now_ms % 1000 * 1000};
    char text[24];
    myco_resp_array(call->out, 2);
    for (size_t i = 0; i < 2; i++) {
        snprintf(text, sizeof text, "%" PRIu64, parts[i]);
        myco_resp_bytes(call->out, myco_str(text));
    }
}

struct key_list {
    struct redis_run *run;
    const struct myco_slice *pattern; /* NULL matches all keys */
    struct myco_buf keys;             /* a sequence of slices */
    uint32_t key_count;
};

static void add_if_matching(struct key_list *list, struct myco_slice key)
{
    struct redis_entry entry;
    if (list->pattern && !redis_metered_match(list->run, *list->pattern, key)) return;
    if (!redis_lookup(list->run, key, &entry)) return;
    myco_buf_slice(&list->keys, key);
    list->key_count++;
}

static bool visit_stored_key(const struct myco_table_item *item, void *data)
{
    struct key_list *list = data;
    if (!redis_pending_find(&list->run->pending, item->key)) add_if_matching(list, item->key);
    return redis_charge(list->run, 20);
}

/* Collects the keys of the table and of the pending writes. Returns false if the run failed. */
static bool collect_keys(struct redis_call *call, struct key_list *list)
{
    struct redis_run *run = call->run;
    const struct myco_table *table = myco_shard_table(run->shard.shard);
    myco_table_each(table, visit_stored_key, list);
    for (uint32_t i = 0; i < run->pending.write_count && redis_charge(run, 20); i++)
        add_if_matching(list, run->pending.writes[i].key);
    if (list->keys.failed) run->status = MYCO_ENOMEM;
    return !run->status;
}

void redis_do_keys(struct redis_call *call)
{
    struct key_list list = {.run = call->run, .pattern = &call->arguments[1]};
    if (collect_keys(call, &list)) {
        struct myco_reader in = myco_reader(list.keys.data, list.keys.size);
        myco_resp_array(call->out, list.key_count);
        while (myco_read_left(&in) && redis_charge(call->run, 10))
            myco_resp_bytes(call->out, myco_read_slice(&in));
    }
    myco_buf_free(&list.keys);
}

void redis_do_flushdb(struct redis_call *call)
{
    struct key_list list = {.run = call->run};
    char *keys_copy = collect_keys(call, &list) ? redis_alloc(call->run, list.keys.size) : NULL;
    if (keys_copy) {
        redis_metered_copy(call->run, keys_copy, list.keys.data, list.keys.size);
        struct myco_reader in = myco_reader(keys_copy, list.keys.size);
        while (myco_read_left(&in) && redis_charge(call->run, 10))
            redis_del(call->run, myco_read_slice(&in));
        myco_resp_text(call->out, "OK");
    }
    myco_buf_free(&list.keys);
}

/* Runs DBSIZE. Expired keys count until they are deleted, as they do in Redis. */
void redis_do_dbsize(struct redis_call *call)
{
    struct redis_run *run = call->run;
    const struct myco_table *table = myco_shard_table(run->shard.shard);
    struct myco_table_item item;
    struct redis_entry entry;
    int64_t key_count = (int64_t)myco_table_count(table);
    for (uint32_t i = 0; i < run->pending.write_count && redis_charge(run, 40); i++) {
        struct myco_slice key = run->pending.writes[i].key;
        key_count += redis_lookup(run, key, &entry) - myco_table_find(table, key, &item);
    }
    myco_resp_integer(call->out, key_count);
}
