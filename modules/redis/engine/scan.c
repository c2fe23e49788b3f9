/* Commands that iterate over a database's keys in small steps, to keep loop iterations short. A key
 * that exists throughout is returned at least once. A cursor is a table position (store/table.h)
 * cut to 40 bits, enough for 2^40 buckets, because JavaScript numbers hold only 53 bits. */
#include "redis/engine/containers.h"
#include "redis/engine/work_budget.h"

#define CURSOR_POSITION_SHIFT   24
#define DEFAULT_SCAN_COUNT      10 /* keys that one SCAN examines */
#define SCAN_COUNT_MAX          10000
#define KEYS_CLEARED_PER_RECORD 500 /* keys deleted by one log record */
#define SCAN_KEY_BYTES_MAX      (1024u * 1024)

struct scan_state {
    struct redis_run *run;
    struct myco_buf keys; /* a sequence of slices */
    uint32_t seen, found;
    struct myco_slice pattern; /* `data` is NULL without MATCH */
    struct myco_slice type;    /* `data` is NULL without TYPE */
};

/* Visits the keys that earlier commands of a transaction or script wrote, which are not in the
 * table yet. Skips keys outside the scan positions [from, end). An `end` of 0 means no limit. */
static void each_pending_key(
    struct redis_run *run, uint64_t from, uint64_t end, myco_table_cb cb, void *data)
{
    struct redis_entry entry;
    for (uint32_t i = 0; i < run->pending.write_count; i++) {
        struct myco_slice key = run->pending.writes[i].key;
        if (!redis_charge_bytes(run, 2, key.size)) return;
        uint64_t position = myco_table_walk_position(key);
        if (position < from || (end && position >= end) || !redis_lookup(run, key, &entry))
            continue;
        struct myco_table_item item = {.key = key, .container = (void *)(uintptr_t)entry.container};
        /* A callback stops only if the run must, which the next charge notices. */
        (void)cb(&item, data);
    }
}

static bool collect_key(const struct myco_table_item *item, void *data)
{
    struct scan_state *scan = data;
    scan->seen++;
    if (redis_is_item_expired(scan->run, item)) return true;
    struct redis_entry entry = {.container = item->container};
    if (scan->type.data && !redis_is_word(scan->type, redis_type_name(&entry))) return true;
    if (scan->pattern.data && !redis_metered_match(scan->run, scan->pattern, item->key))
        return true;
    myco_buf_slice(&scan->keys, item->key);
    scan->found++;
    return true;
}

static bool collect_stored_key(const struct myco_table_item *item, void *data)
{
    struct scan_state *scan = data;
    if (!redis_pending_find(&scan->run->pending, item->key)) return collect_key(item, scan);
    scan->seen++;
    return true;
}

/* Scans whole buckets until it has seen `count` keys. Returns the next cursor, or 0 at the end. */
static uint64_t scan_buckets(struct scan_state *scan, uint64_t cursor, uint32_t count)
{
    const struct myco_table *table = myco_shard_table(scan->run->shard.shard);
    uint64_t walk_position = cursor << CURSOR_POSITION_SHIFT;
    do {
        walk_position = myco_table_scan_bucket(table, walk_position, collect_stored_key, scan);
    } while (walk_position && scan->seen < count && scan->keys.size < SCAN_KEY_BYTES_MAX);
    each_pending_key(scan->run, cursor << CURSOR_POSITION_SHIFT, walk_position, collect_key, scan);
    redis_charge_bytes(scan->run, (uint64_t)scan->seen * 10, scan->keys.size);
    if (scan->keys.failed) scan->run->status = MYCO_ENOMEM;
    return walk_position >> CURSOR_POSITION_SHIFT;
}

static bool read_cursor(const struct redis_call *call, uint64_t *cursor)
{
    int64_t cursor_value;
    if (!myco_resp_number(call->arguments[1], &cursor_value) || cursor_value < 0 ||
        cursor_value >> (64 - CURSOR_POSITION_SHIFT))
        return redis_reject(call, "ERR invalid cursor");
    *cursor = (uint64_t)cursor_value;
    return true;
}

static void reply_cursor(struct redis_call *call, uint64_t cursor)
{
    struct myco_buf text = {0};
    myco_buf_printf(&text, "%llu", (unsigned long long)cursor);
    myco_resp_bytes(call->out, myco_buf_as_slice(&text));
    myco_buf_free(&text);
}

/* SCAN cursor [MATCH pattern] [COUNT count] [TYPE type] */
void redis_do_scan(struct redis_call *call)
{
    struct scan_state scan = {.run = call->run};
    int64_t count_option = DEFAULT_SCAN_COUNT;
    uint64_t cursor = 0;
    if (!read_cursor(call, &cursor)) return;
    for (uint32_t i = 2; i < call->argc; i += 2) {
        struct myco_slice word = call->arguments[i];
        bool has_next = i + 1 < call->argc;
        if (has_next && redis_is_word(word, "match")) {
            scan.pattern = call->arguments[i + 1];
        } else if (has_next && redis_is_word(word, "type")) {
            scan.type = call->arguments[i + 1];
            if (!redis_is_type_name(scan.type)) {
                myco_resp_error(
                    call->out, "ERR unknown type name '%.*s'", REDIS_PRINT_ARGS(scan.type));
                return;
            }
        } else if (has_next && redis_is_word(word, "count")) {
            if (!redis_parse_int(call, i + 1, &count_option)) return;
        } else {
            count_option = 0;
        }
        if (count_option < 1) {
            myco_resp_error(call->out, REDIS_ERR_SYNTAX);
            return;
        }
    }
    cursor = scan_buckets(
        &scan, cursor, count_option > SCAN_COUNT_MAX ? SCAN_COUNT_MAX : (uint32_t)count_option);
    myco_resp_array(call->out, 2);
    reply_cursor(call, cursor);
    myco_resp_array(call->out, scan.found);
    struct myco_reader in = myco_reader(scan.keys.data, scan.keys.size);
    while (myco_read_left(&in)) myco_resp_bytes(call->out, myco_read_slice(&in));
    myco_buf_free(&scan.keys);
}

/* Runs one step of FLUSHDB: deletes some keys, and replies with the next cursor. */
void redis_do_clear(struct redis_call *call)
{
    struct scan_state scan = {.run = call->run};
    struct redis_entry entry;
    uint64_t cursor = 0;
    if (!read_cursor(call, &cursor)) return;
    cursor = scan_buckets(&scan, cursor, KEYS_CLEARED_PER_RECORD);
    char *keys = redis_alloc(call->run, scan.keys.size);
    if (keys && scan.keys.size) memcpy(keys, scan.keys.data, scan.keys.size);
    struct myco_reader in = myco_reader(keys, keys ? scan.keys.size : 0);
    myco_buf_free(&scan.keys);
    while (myco_read_left(&in)) {
        struct myco_slice key = myco_read_slice(&in);
        if (redis_lookup(call->run, key, &entry) && !redis_flush_key(call, key, &entry)) return;
    }
    reply_cursor(call, cursor);
}

struct random_key_pick {
    struct redis_run *run;
    struct myco_slice key;
    size_t visited_count; /* stored keys, including those that have expired */
    uint32_t seen_count;
    uint64_t rng_state;
};

/* Reservoir sampling: the n-th key replaces the chosen one with a probability of 1/n. */
static bool reservoir_sample_key(const struct myco_table_item *item, void *data)
{
    struct random_key_pick *pick = data;
    if (redis_is_item_expired(pick->run, item)) return true;
    pick->rng_state = pick->rng_state * 6364136223846793005u + 1442695040888963407u;
    if ((pick->rng_state >> 33) % ++pick->seen_count == 0) pick->key = item->key;
    return true;
}

static bool sample_stored_key(const struct myco_table_item *item, void *data)
{
    struct random_key_pick *pick = data;
    pick->visited_count++;
    return redis_pending_find(&pick->run->pending, item->key) || reservoir_sample_key(item, data);
}

void redis_do_randomkey(struct redis_call *call)
{
    const struct myco_table *table = myco_shard_table(call->run->shard.shard);
    uint64_t seed = myco_random_u64(call->run->host->env);
    struct random_key_pick pick = {.run = call->run, .rng_state = seed};
    /* Samples one extra key per pending write, as each may have deleted a sampled key. */
    size_t scan_count = DEFAULT_SCAN_COUNT + (size_t)call->run->pending.write_count;
    uint64_t bucket = seed >> 1;
    while (!pick.seen_count && pick.visited_count < myco_table_count(table)) {
        if (!redis_charge(call->run, 10 * scan_count)) return;
        bucket = myco_table_sample(table, bucket, scan_count, sample_stored_key, &pick);
    }
    each_pending_key(call->run, 0, 0, reservoir_sample_key, &pick);
    if (pick.key.size)
        myco_resp_bytes(call->out, pick.key);
    else
        myco_resp_null(call->out, call->run->resp_version);
}
