/* Hash commands. Those for field TTLs are in hash_expiry.c. */
#include <inttypes.h>
#include <math.h>
#include <stdio.h>

#include "redis/engine/containers.h"
#include "redis/engine/hash_expiry.h"
#include "redis/engine/range_reply.h"
#include "redis/engine/work_budget.h"

static bool lookup_hash(struct redis_call *call, const struct myco_container **hash)
{
    return redis_lookup_container(call, call->arguments[1], MYCO_TYPE_HASH, hash);
}

void redis_do_hget(struct redis_call *call)
{
    const struct myco_container *hash;
    if (!lookup_hash(call, &hash)) return;
    bool is_many = call->command == REDIS_DO_hmget;
    if (is_many) myco_resp_array(call->out, call->argc - 2);
    for (uint32_t i = 2; i < call->argc && (!is_many || redis_charge_argument_search(call, i));
         i++) {
        struct myco_slice value = {NULL, 0};
        if (redis_hash_find(call->run, hash, call->arguments[i], &value))
            myco_resp_bytes(call->out, value);
        else
            myco_resp_null(call->out, call->run->resp_version);
        redis_charge_bytes(call->run, 0, value.size);
    }
}

void redis_do_hstrlen(struct redis_call *call)
{
    const struct myco_container *hash;
    struct myco_slice value = {NULL, 0};
    if (!lookup_hash(call, &hash)) return;
    bool exists = redis_hash_find(call->run, hash, call->arguments[2], &value);
    myco_resp_integer(call->out, call->command == REDIS_DO_hexists ? exists : (int64_t)value.size);
}

void redis_do_hlen(struct redis_call *call)
{
    const struct myco_container *hash;
    if (lookup_hash(call, &hash))
        myco_resp_integer(call->out, (int64_t)redis_hash_unexpired_count(call->run, hash));
}

void redis_do_hgetall(struct redis_call *call)
{
    enum redis_range_reply_format style = call->command == REDIS_DO_hkeys   ? REDIS_STYLE_KEYS
                                          : call->command == REDIS_DO_hvals ? REDIS_STYLE_VALUES
                                                                            : REDIS_STYLE_FIELDS;
    const struct myco_container *hash;
    if (!redis_lookup_unexpired(call, call->arguments[1], MYCO_TYPE_HASH, &hash)) return;
    if (style == REDIS_STYLE_FIELDS)
        myco_resp_map(call->out, redis_count(hash), call->run->resp_version);
    else
        myco_resp_array(call->out, redis_count(hash));
    redis_reply_range(call, &(struct redis_range){hash, 0, redis_count(hash), style, false});
}

/* HSET replies with the number of new fields, and HMSET with OK. */
void redis_do_hset(struct redis_call *call)
{
    const struct myco_container *hash;
    struct myco_buf edits = {0};
    if (call->argc % 2) {
        redis_reject_arity(call);
        return;
    }
    if (!lookup_hash(call, &hash)) return;
    int64_t old_count = (int64_t)redis_hash_unexpired_count(call->run, hash);
    myco_edits_begin(&edits, MYCO_TYPE_HASH);
    for (uint32_t i = 2; i < call->argc && redis_charge_argument_search(call, i); i += 2)
        myco_edit_put(&edits, &(struct myco__element){call->arguments[i], call->arguments[i + 1]});
    if (!redis_apply_edits(call, call->arguments[1], &edits, &hash)) return;
    if (call->command == REDIS_DO_hmset)
        myco_resp_text(call->out, "OK");
    else
        myco_resp_integer(
            call->out, (int64_t)redis_hash_unexpired_count(call->run, hash) - old_count);
}

static bool set_field(
    struct redis_call *call, const struct myco_container *hash, struct myco_slice value)
{
    struct myco__element field = {call->arguments[2], value};
    struct myco_buf edits = {0};
    myco_edits_begin(&edits, MYCO_TYPE_HASH);
    redis_put_keeping_ttl(call->run, hash, &field, &edits);
    return redis_apply_edits(call, call->arguments[1], &edits, &hash);
}

void redis_do_hsetnx(struct redis_call *call)
{
    const struct myco_container *hash;
    struct myco_slice value;
    if (!lookup_hash(call, &hash)) return;
    bool has_field = redis_hash_find(call->run, hash, call->arguments[2], &value);
    if (has_field || set_field(call, hash, call->arguments[3]))
        myco_resp_integer(call->out, !has_field);
}

void redis_do_hdel(struct redis_call *call)
{
    const struct myco_container *hash;
    struct myco_slice value;
    struct myco_buf edits = {0};
    if (!lookup_hash(call, &hash)) return;
    uint64_t old_count = redis_count(hash);
    myco_edits_begin(&edits, MYCO_TYPE_HASH);
    for (uint32_t i = 2; i < call->argc && redis_charge_argument_search(call, i); i++)
        if (redis_hash_find(call->run, hash, call->arguments[i], &value))
            myco_edit_delete(&edits, call->arguments[i]);
    if (edits.size == 1)
        myco_buf_free(&edits);
    else if (!redis_apply_edits(call, call->arguments[1], &edits, &hash))
        return;
    myco_resp_integer(call->out, (int64_t)(old_count - redis_count(hash)));
}

void redis_do_hincrby(struct redis_call *call)
{
    const struct myco_container *hash;
    struct myco_slice value;
    int64_t number = 0, increment;
    char text[24];
    if (!redis_parse_int(call, 3, &increment) || !lookup_hash(call, &hash)) return;
    if (redis_hash_find(call->run, hash, call->arguments[2], &value) &&
        !myco_resp_number(value, &number)) {
        myco_resp_error(call->out, "ERR hash value is not an integer");
        return;
    }
    if (__builtin_add_overflow(number, increment, &number)) {
        myco_resp_error(call->out, "ERR increment or decrement would overflow");
        return;
    }
    int text_size = snprintf(text, sizeof text, "%" PRId64, number);
    if (set_field(call, hash, myco_bytes(text, (size_t)text_size)))
        myco_resp_integer(call->out, number);
}

void redis_do_hincrbyfloat(struct redis_call *call)
{
    const struct myco_container *hash;
    struct myco_slice value, sum;
    double increment;
    if (redis_read_score(call->arguments[3], &increment, NULL) && isinf(increment)) {
        myco_resp_error(call->out, "ERR value is NaN or Infinity");
        return;
    }
    if (!lookup_hash(call, &hash)) return;
    bool has_field = redis_hash_find(call->run, hash, call->arguments[2], &value);
    if (!redis_add_float(call, has_field ? &value : NULL, call->arguments[3],
            "ERR hash value is not a float", &sum))
        return;
    if (set_field(call, hash, sum)) myco_resp_bytes(call->out, sum);
}
