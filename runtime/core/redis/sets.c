/* Commands of sets. */
#include "base/hash.h"
#include "base/mem.h"
#include "core/redis/types.h"

static bool open_set(struct redis_call *call, uint32_t argument, const struct myco_container **set)
{
    return redis_open(call, call->arguments[argument], MYCO_TYPE_SET, set);
}

static bool has(const struct myco_container *set, struct myco_slice member)
{
    struct myco__element element;
    return set && myco_container_find(set, member, &element, NULL);
}

static void put(struct myco_buf *edits, struct myco_slice member)
{
    struct myco__element element = {.key = member};
    myco_edit_put(edits, &element);
}

/* ── one set ── */

void redis_do_scard(struct redis_call *call)
{
    const struct myco_container *set;
    if (open_set(call, 1, &set)) myco_resp_integer(call->out, (int64_t)redis_count(set));
}

void redis_do_sismember(struct redis_call *call)
{
    const struct myco_container *set;
    if (open_set(call, 1, &set)) myco_resp_integer(call->out, has(set, call->arguments[2]));
}

void redis_do_smismember(struct redis_call *call)
{
    const struct myco_container *set;
    if (!open_set(call, 1, &set)) return;
    myco_resp_array(call->out, call->count - 2);
    for (uint32_t i = 2; i < call->count; i++)
        myco_resp_integer(call->out, has(set, call->arguments[i]));
}

static bool add_member(const struct myco__element *element, void *out)
{
    myco_resp_bytes(out, element->key);
    return true;
}

void redis_do_smembers(struct redis_call *call)
{
    const struct myco_container *set;
    if (!open_set(call, 1, &set)) return;
    myco_resp_set(call->out, redis_count(set), call->run->version);
    if (set) myco_container_each(set, 0, add_member, call->out);
}

void redis_do_sscan(struct redis_call *call)
{
    redis_scan_container(call, MYCO_TYPE_SET);
}

void redis_do_srandmember(struct redis_call *call)
{
    redis_random(call, MYCO_TYPE_SET, NULL);
}

/* How many more, or fewer, there are then; -1: the reply says what is wrong. */
static int64_t change(struct redis_call *call, bool adds)
{
    const struct myco_container *set;
    struct myco_buf edits = {0};
    if (!open_set(call, 1, &set)) return -1;
    uint64_t before = redis_count(set);
    myco_edits_begin(&edits, MYCO_TYPE_SET);
    for (uint32_t i = 2; i < call->count; i++) {
        if (has(set, call->arguments[i]) == adds) continue;
        if (adds)
            put(&edits, call->arguments[i]);
        else
            myco_edit_drop(&edits, call->arguments[i]);
    }
    if (edits.size == 1)
        myco_buf_free(&edits);
    else if (!redis_edit(call, call->arguments[1], &edits, &set))
        return -1;
    uint64_t after = redis_count(set);
    return (int64_t)(after > before ? after - before : before - after);
}

void redis_do_sadd(struct redis_call *call)
{
    int64_t count = change(call, true);
    if (count >= 0) myco_resp_integer(call->out, count);
}

void redis_do_srem(struct redis_call *call)
{
    int64_t count = change(call, false);
    if (count >= 0) myco_resp_integer(call->out, count);
}

/* spop KEY [count]: what is logged says which members. */
void redis_do_spop(struct redis_call *call)
{
    const struct myco_container *set;
    struct myco__element element;
    struct myco_buf edits = {0};
    int64_t count = 1;
    bool counts = call->count == 3;
    if (call->count > 3) {
        myco_resp_error(call->out, REDIS_SYNTAX);
        return;
    }
    if (counts && (!myco_resp_number(call->arguments[2], &count) || count < 0)) {
        myco_resp_error(call->out, "ERR value is out of range, must be positive");
        return;
    }
    if (!open_set(call, 1, &set)) return;
    uint64_t all = redis_count(set), taken = (uint64_t)count < all ? (uint64_t)count : all;
    if (!counts && !all) {
        myco_resp_null(call->out, call->run->version);
        return;
    }
    if (counts) myco_resp_set(call->out, taken, call->run->version);
    myco_edits_begin(&edits, MYCO_TYPE_SET);
    uint64_t left = taken;
    for (uint64_t place = 0; left; place++) { /* each with the same chance */
        if (redis_dice(call->run, all - place) >= left) continue;
        myco_container_at(set, place, &element);
        myco_resp_bytes(call->out, element.key);
        myco_edit_drop(&edits, element.key);
        left--;
    }
    if (taken)
        redis_edit(call, call->arguments[1], &edits, &set);
    else
        myco_buf_free(&edits);
}

void redis_do_smove(struct redis_call *call)
{
    const struct myco_container *from, *to;
    struct myco_buf drops = {0}, puts = {0};
    struct myco_slice member = call->arguments[3];
    if (!open_set(call, 1, &from)) return;
    if (!from) {
        myco_resp_integer(call->out, 0);
        return;
    }
    if (!open_set(call, 2, &to)) return;
    bool there = has(from, member);
    bool moves = there && redis_compare(call->arguments[1], call->arguments[2]) != 0;
    bool adds = moves && !has(to, member); /* otherwise a WATCH of the target must not fail */
    if (moves) {
        myco_edits_begin(&drops, MYCO_TYPE_SET);
        myco_edit_drop(&drops, member);
        if (!redis_edit(call, call->arguments[1], &drops, &from)) return;
    }
    if (adds) {
        myco_edits_begin(&puts, MYCO_TYPE_SET);
        put(&puts, member);
        if (!redis_edit(call, call->arguments[2], &puts, &to)) return;
    }
    myco_resp_integer(call->out, there);
}

/* ── several sets ── */

enum how { INTERSECT, UNITE, DIFFER };

struct sets {
    const struct myco_container **all;
    uint32_t count;
    enum how how;
    struct myco_buf *members; /* replies, or edits */
    bool edits;
    uint64_t found, max;
    uint32_t at; /* UNITE: of this set; what one before has is there already */
};

static bool is_wanted(const struct sets *sets, struct myco_slice member)
{
    if (sets->how == UNITE) {
        for (uint32_t i = 0; i < sets->at; i++)
            if (has(sets->all[i], member)) return false;
        return true;
    }
    for (uint32_t i = 0; i < sets->count; i++)
        if (i != sets->at && has(sets->all[i], member) != (sets->how == INTERSECT)) return false;
    return true;
}

static bool collect(const struct myco__element *element, void *data)
{
    struct sets *sets = data;
    if (!is_wanted(sets, element->key)) return true;
    sets->found++;
    if (sets->edits)
        put(sets->members, element->key);
    else
        myco_resp_bytes(sets->members, element->key);
    return !sets->max || sets->found < sets->max;
}

/* false: the reply says what is wrong. */
static bool combine(struct redis_call *call, uint32_t first, uint32_t count, struct sets *sets)
{
    sets->all =
        (const struct myco_container **)(void *)redis_make(call->run, count * sizeof *sets->all);
    sets->count = count;
    if (!sets->all) return false;
    for (uint32_t i = 0; i < count; i++)
        if (!open_set(call, first + i, &sets->all[i])) return false;
    if (sets->how == INTERSECT) /* the smallest is gone through */
        for (uint32_t i = 1; i < count; i++)
            if (redis_count(sets->all[i]) < redis_count(sets->all[sets->at])) sets->at = i;
    uint32_t last = sets->how == UNITE ? count - 1 : sets->at;
    for (; sets->at <= last; sets->at++) {
        const struct myco_container *set = sets->all[sets->at];
        if (set) myco_container_each(set, 0, collect, sets);
    }
    return true;
}

static void reply_combined(struct redis_call *call, enum how how)
{
    struct myco_buf members = {0};
    struct sets sets = {.how = how, .members = &members};
    if (combine(call, 1, call->count - 1, &sets)) {
        myco_resp_set(call->out, sets.found, call->run->version);
        myco_buf_bytes(call->out, members.data, members.size);
        call->out->failed |= members.failed;
    }
    myco_buf_free(&members);
}

static void store_combined(struct redis_call *call, enum how how)
{
    struct myco_buf edits = redis_edits_anew(MYCO_TYPE_SET);
    struct sets sets = {.how = how, .members = &edits, .edits = true};
    if (combine(call, 2, call->count - 2, &sets))
        redis_store(call, call->arguments[1], &edits);
    else
        myco_buf_free(&edits);
}

void redis_do_sinter(struct redis_call *call)
{
    reply_combined(call, INTERSECT);
}

void redis_do_sunion(struct redis_call *call)
{
    reply_combined(call, UNITE);
}

void redis_do_sdiff(struct redis_call *call)
{
    reply_combined(call, DIFFER);
}

void redis_do_sinterstore(struct redis_call *call)
{
    store_combined(call, INTERSECT);
}

void redis_do_sunionstore(struct redis_call *call)
{
    store_combined(call, UNITE);
}

void redis_do_sdiffstore(struct redis_call *call)
{
    store_combined(call, DIFFER);
}

/* sintercard count KEY … [LIMIT limit] */
void redis_do_sintercard(struct redis_call *call)
{
    int64_t count, limit = 0;
    struct myco_buf members = {0};
    struct sets sets = {.how = INTERSECT, .members = &members};
    if (!myco_resp_number(call->arguments[1], &count) || count < 1) {
        myco_resp_error(call->out, "ERR numkeys should be greater than 0");
        return;
    }
    uint64_t rest = (uint64_t)call->count - 2 - (uint64_t)count;
    if ((uint64_t)count > call->count - 2) {
        myco_resp_error(call->out, "ERR Number of keys can't be greater than number of args");
        return;
    }
    if (rest && (rest != 2 || !redis_is_word(call->arguments[call->count - 2], "limit"))) {
        myco_resp_error(call->out, REDIS_SYNTAX);
        return;
    }
    if (rest && (!myco_resp_number(call->arguments[call->count - 1], &limit) || limit < 0)) {
        myco_resp_error(call->out, "ERR LIMIT can't be negative");
        return;
    }
    sets.max = (uint64_t)limit;
    if (combine(call, 2, (uint32_t)count, &sets)) myco_resp_integer(call->out, (int64_t)sets.found);
    myco_buf_free(&members);
}
