/* See shard_log_holds.h. A new hold lowers `held_offset` immediately, but only an update raises it,
 * so that a request does not have to visit every hold. */
#include "store/shard_log_holds.h"

#include "base/hash.h"
#include "base/mem.h"
#include "base/numbers.h"
#include "store/shard_internal.h"

#define HOLDS_MAX      (2 * 65536u) /* Beyond this number, a hold ends with its response. */
#define UNKNOWN_READER UINT64_MAX

static struct myco_log_hold *hold_of(const struct myco_list *link)
{
    return MYCO_CONTAINER(link, struct myco_log_hold, link);
}

static uint64_t hash_position(uint64_t reader, uint64_t offset)
{
    uint64_t position[] = {reader, offset};
    return myco_hash(position, sizeof position);
}

/* A reader's watches are not told apart, as any hold with the same offset is equivalent. */
static void release_previous_hold(struct myco_shard *shard, uint64_t reader, uint64_t offset)
{
    struct myco_log_hold *hold =
        myco_map_get(&shard->awaiting_holds, hash_position(reader, offset));
    if (hold && hold->reader == reader && hold->next_offset == offset)
        myco_shard_release_hold(shard, hold);
}

struct myco_log_hold *myco_shard_hold_log(
    struct myco_shard *shard, uint64_t reader, uint64_t offset)
{
    release_previous_hold(shard, reader, offset);
    struct myco_log_hold *hold = myco_alloc(sizeof *hold);
    *hold = (struct myco_log_hold){
        .reader = reader, .offset = offset, .next_offset = offset, .expires_ms = UINT64_MAX};
    myco_list_append(&shard->holds, &hold->link);
    myco_list_init(&hold->equivalent_link);
    shard->hold_count++;
    if (offset < shard->held_offset) shard->held_offset = offset;
    return hold;
}

void myco_shard_await_reader(
    struct myco_shard *shard, struct myco_log_hold *hold, unsigned duration_ms)
{
    hold->responded_ms = myco_now_ms(shard->env);
    hold->expires_ms = hold->responded_ms + duration_ms;
    uint64_t hash = hash_position(hold->reader, hold->next_offset);
    struct myco_log_hold *equivalent = myco_map_get(&shard->awaiting_holds, hash);
    if (equivalent)
        myco_list_append(&equivalent->equivalent_link, &hold->equivalent_link);
    else
        myco_map_put(&shard->awaiting_holds, hash, hold);
    if (shard->hold_count > HOLDS_MAX) myco_shard_release_hold(shard, hold);
}

void myco_shard_release_hold(struct myco_shard *shard, struct myco_log_hold *hold)
{
    uint64_t hash = hash_position(hold->reader, hold->next_offset);
    if (myco_map_get(&shard->awaiting_holds, hash) == hold) {
        if (myco_list_empty(&hold->equivalent_link))
            myco_map_del(&shard->awaiting_holds, hash);
        else
            myco_map_put(&shard->awaiting_holds, hash,
                MYCO_CONTAINER(hold->equivalent_link.next, struct myco_log_hold, equivalent_link));
    }
    myco_list_remove(&hold->equivalent_link);
    myco_list_remove(&hold->link);
    myco_free(hold);
    shard->hold_count--;
}

/* The newest of these holds is the first in the list. */
struct myco_log_hold *myco_shard_retain_log(
    struct myco_shard *shard, uint64_t offset, unsigned duration_ms)
{
    uint64_t expires_ms = myco_now_ms(shard->env) + duration_ms;
    struct myco_log_hold *hold = shard->hold_count ? hold_of(shard->holds.next) : NULL;
    if (offset < shard->log.base) offset = shard->log.base;
    if (hold && hold->reader == UNKNOWN_READER && hold->offset <= offset &&
        hold->offset >= shard->hold_floor && hold->expires_ms >= expires_ms)
        return hold;
    hold = myco_shard_hold_log(shard, UNKNOWN_READER, offset);
    hold->expires_ms = expires_ms + duration_ms / 8;
    myco_list_remove(&hold->link);
    myco_list_append(shard->holds.next, &hold->link);
    return hold;
}

void myco__holds_free(struct myco_shard *shard)
{
    MYCO_LIST_EACH (link, &shard->holds) myco_shard_release_hold(shard, hold_of(link));
    myco_map_free(&shard->awaiting_holds);
}

void myco_shard_set_tail_size(struct myco_shard *shard, size_t size)
{
    shard->options.tail_size_max = size;
    myco__pace_trim_log(shard);
    if (shard->log.count > 0) return;
    myco_free(shard->log.ring); /* It never shrinks otherwise. */
    shard->log.ring = NULL;
    shard->log.ring_capacity = shard->log.head = 0;
}

size_t myco_shard_retained_size(const struct myco_shard *shard)
{
    return (size_t)min_u64(shard->log.applied_size, shard->options.tail_size_max);
}

size_t myco_shard_tail_size(const struct myco_shard *shard)
{
    return shard->options.tail_size_max;
}

uint64_t myco_shard_update_holds(struct myco_shard *shard)
{
    uint64_t floor = shard->hold_floor > shard->log.base ? shard->hold_floor : shard->log.base;
    uint64_t now_ms = myco_now_ms(shard->env);
    shard->held_offset = UINT64_MAX;
    MYCO_LIST_EACH (link, &shard->holds) {
        struct myco_log_hold *hold = hold_of(link);
        uint64_t offset = hold->offset >= floor ? hold->offset : hold->next_offset;
        if (now_ms >= hold->expires_ms)
            myco_shard_release_hold(shard, hold);
        else if (offset >= floor && offset < shard->held_offset)
            shard->held_offset = offset;
    }
    myco__pace_trim_log(shard);
    uint64_t size = myco__log_size_after(&shard->log, shard->held_offset);
    return size > shard->options.tail_size_max ? size - shard->options.tail_size_max : 0;
}

void myco_shard_abandon_slowest_reader(struct myco_shard *shard)
{
    shard->hold_floor = shard->held_offset + 1;
}

bool myco_shard_has_holds(const struct myco_shard *shard)
{
    return shard->hold_count > 0 || shard->held_offset != UINT64_MAX;
}

bool myco_shard_has_reader_behind(const struct myco_shard *shard, unsigned within_ms)
{
    uint64_t now_ms = myco_now_ms(shard->env);
    MYCO_LIST_EACH (link, &shard->holds) {
        const struct myco_log_hold *hold = hold_of(link);
        if (hold->responded_ms && now_ms - hold->responded_ms < within_ms &&
            hold->next_offset < shard->log.applied)
            return true;
    }
    return false;
}
