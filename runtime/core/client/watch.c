/* The client side of a watch. It long-polls each shard's primary for changes after a position, and
 * passes them to the callback. A failover or move only changes which node is polled.
 *
 * A node's watches of one septum form a group. A large group would have too many polls, so only a
 * hidden watch, its scout, waits on the primaries, and gets the changed keys. A member that has read
 * a shard at least as far as the scout sleeps there: it has no poll, and its position moves with the
 * scout's. When a key has the member's prefix, the member wakes and polls, without waiting. */
#include "base/internal_limits.h"
#include "core/client/client_internal.h"
#include "core/client/op.h"
#include "core/serve/name_binding.h"

#define LONG_POLL_MS  10000 /* The primary replies after this time, even without changes. */
#define TOKEN_VERSION 1
#define ANY_EPOCH     UINT64_MAX

/* The state of a watch on a shard where it is awake. */
struct shard_watch {
    struct core_watch *watch;
    struct core_op *op;    /* The poll in flight, or NULL. */
    struct core_op *probe; /* On a scout: gets the first position for all members that await it. */
    uint32_t index;
    bool has_position;
    bool has_page;      /* The watch is paused, and `page` is held until it resumes. */
    bool was_resharded; /* A resharding had replaced the shard before this poll. */
    bool is_drained;    /* All changes of the shard that resharding replaced have been read. */
    bool is_behind;     /* The last page did not have room for all changes. */
    bool needs_probe;   /* On a scout: a probe overtook its first poll, and is repeated after it. */
    int status;
    struct myco_buf page;
};

struct shard_slot {
    struct core_shard_position position; /* The epoch is 0 until the first response. */
    struct shard_watch *awake;           /* NULL while the watch sleeps, or awaits a probe. */
};

struct core_watch {
    struct myco_list link; /* In core->client->watches, unless it is a scout. */
    struct myco_list group_link, prefix_link;
    struct myco_core *core;
    struct watch_group *group;  /* NULL once the watch has ended. */
    uint64_t origin_id, septum; /* After resharding, `septum` changes once old shards are read. */
    uint32_t name_tag;
    struct myco_buf prefix;
    myco_watch_cb cb;
    void *data;
    bool paused, ended, free_requested, ready, keys_only, is_scout;
    unsigned active_call_count; /* The active calls that use the watch. Freeing waits for them. */
    uint32_t shard_count;
    uint32_t next_shard; /* The first to deliver next. Rotates, so no shard starves others. */
    struct shard_slot *shards;
};

struct watch_group {
    struct core_watch scout;          /* Has no shards until the group is large. */
    struct myco_list link;            /* In core->client->watch_groups. */
    struct myco_list starting, ready; /* The members. */
    struct myco_map by_prefix; /* A prefix's hash → struct myco_list of the members with it. */
    size_t member_count, prefix_size_max;
};

static void on_response(const struct myco_result *result, void *data);
static void follow_resharding(struct core_watch *watch, bool has_missed);

/* ── Polls ── */

static struct core_op *new_poll(
    struct shard_watch *shard, struct core_shard_position from, unsigned wait_ms, myco_result_cb cb)
{
    struct core_watch *watch = shard->watch;
    struct core_op *op = core_op_new(watch->core, MYCO_REQUEST_WATCH, watch->septum,
        LONG_POLL_MS + watch->core->timeout_ms, cb, shard);
    op->shard = shard->index;
    op->name_tag = watch->name_tag;
    op->original_septum_id = watch->origin_id;
    op->fields.watch.is_for_group = watch->is_scout;
    myco_buf_append(&op->key, &watch->prefix);
    core_poll_set_position(op, from, wait_ms);
    return op;
}

/* With `then_sleeps`, the poll does not wait. Neither does the first, which fetches the position. */
static void poll_shard(struct shard_watch *shard, bool then_sleeps)
{
    struct core_watch *watch = shard->watch;
    struct core_shard_position from = watch->shards[shard->index].position;
    const struct myco_septum_record *current =
        myco_state_visible_septum(watch->core->state, watch->origin_id);
    shard->was_resharded = current && current->id != watch->septum;
    bool waits = shard->has_position && !shard->was_resharded && !then_sleeps;
    struct core_op *op = shard->op = new_poll(shard, from, waits ? LONG_POLL_MS : 0, on_response);
    op->fields.watch.is_for_group |= then_sleeps;
    op->fields.watch.keys_only = watch->keys_only && from.epoch; /* Else it would be a probe. */
    core_op_start(op);
}

static bool is_temporary_failure(int status)
{
    return status == MYCO_EUNAVAILABLE || status == MYCO_ETIMEDOUT || status == MYCO_EFULL;
}

static bool follows_scout(const struct core_watch *watch)
{
    return watch->group && !watch->is_scout && watch->group->scout.septum == watch->septum;
}

static bool is_large(const struct watch_group *group, uint32_t shard_count)
{
    return MYCO_OVER_LIMIT(WATCH_POLLS_PER_SEPTUM, group->member_count * shard_count);
}

static bool prefers_sleep(const struct core_watch *watch)
{
    return follows_scout(watch) && is_large(watch->group, watch->shard_count);
}

static bool can_sleep(const struct core_watch *watch, uint32_t index)
{
    if (!prefers_sleep(watch)) return false;
    struct core_shard_position own = watch->shards[index].position,
                               scouted = watch->group->scout.shards[index].position;
    return scouted.epoch && own.offset >= scouted.offset &&
           (own.epoch >= scouted.epoch || scouted.epoch == ANY_EPOCH);
}

static bool is_asleep(const struct core_watch *watch, uint32_t index)
{
    return follows_scout(watch) && !watch->shards[index].awake &&
           watch->shards[index].position.epoch;
}

static struct core_shard_position position_of(const struct core_watch *watch, uint32_t index)
{
    struct core_shard_position own = watch->shards[index].position;
    if (!is_asleep(watch, index)) return own;
    struct core_shard_position scouted = watch->group->scout.shards[index].position;
    return scouted.offset > own.offset ? scouted : own;
}

static struct shard_watch *new_shard(struct core_watch *watch, uint32_t index)
{
    struct shard_watch *shard = watch->shards[index].awake = myco_alloc(sizeof *shard);
    *shard = (struct shard_watch){watch, .index = index};
    return shard;
}

static void cancel_polls(struct shard_watch *shard)
{
    if (!shard) return;
    if (shard->op) core_op_cancel(shard->op);
    if (shard->probe) core_op_cancel(shard->probe);
    shard->op = shard->probe = NULL;
    shard->has_page = false;
}

static void free_shard(struct shard_watch *shard)
{
    if (!shard) return;
    cancel_polls(shard);
    shard->watch->shards[shard->index].awake = NULL;
    myco_buf_free(&shard->page);
    myco_free(shard);
}

static void free_shards(struct core_watch *watch)
{
    for (uint32_t i = 0; i < watch->shard_count; i++) free_shard(watch->shards[i].awake);
    myco_free(watch->shards);
}

static void reset_watch_shards(struct core_watch *watch, const struct myco_septum_record *septum)
{
    free_shards(watch);
    watch->septum = septum->id;
    watch->shard_count = septum->options.shard_count;
    watch->shards = myco_alloc(watch->shard_count * sizeof *watch->shards);
}

/* Starts all shards at `offset`. If that is 0, each shard reports that changes were missed. */
static void start_shards_at_offset(struct core_watch *watch, uint64_t offset)
{
    for (uint32_t i = 0; i < watch->shard_count; i++)
        watch->shards[i].position = (struct core_shard_position){offset ? ANY_EPOCH : 1, offset};
}

static void poll_all_shards(struct core_watch *watch)
{
    for (uint32_t i = 0; i < watch->shard_count; i++) {
        if (watch->ready && can_sleep(watch, i)) continue;
        poll_shard(new_shard(watch, i), false);
    }
}

/* ── The end of a watch ── */

/* A key's hashes for all its prefixes take one pass (FNV-1a). A collision only causes a poll. */
static uint64_t extend_prefix_hash(uint64_t hash, uint8_t byte)
{
    return (hash ^ byte ^ 0x100) * UINT64_C(0x100000001b3);
}

static uint64_t prefix_hash(const struct core_watch *watch)
{
    uint64_t hash = 1;
    for (size_t i = 0; i < watch->prefix.size; i++)
        hash = extend_prefix_hash(hash, watch->prefix.data[i]);
    return hash;
}

static void leave_group(struct core_watch *watch)
{
    struct watch_group *group = watch->group;
    watch->group = NULL;
    myco_list_remove(&watch->group_link);
    myco_list_remove(&watch->prefix_link);
    if (myco_list_empty(myco_map_get(&group->by_prefix, prefix_hash(watch))))
        myco_free(myco_map_del(&group->by_prefix, prefix_hash(watch)));
    if (--group->member_count) return;
    myco_map_free(&group->by_prefix);
    myco_core_unwatch(&group->scout);
}

static void stop_watch(struct core_watch *watch)
{
    watch->ended = true;
    if (watch->is_scout)
        myco_list_remove(&watch->group->link);
    else if (watch->group)
        leave_group(watch);
    for (uint32_t i = 0; i < watch->shard_count; i++) cancel_polls(watch->shards[i].awake);
}

static void free_watch(struct core_watch *watch)
{
    myco_list_remove(&watch->link);
    free_shards(watch);
    myco_buf_free(&watch->prefix);
    myco_free(watch); /* A scout is the first field of its group. */
}

/* Releases a hold, which delays freeing the watch. Returns false if it is or will be freed. */
static bool release_watch_hold(struct core_watch *watch)
{
    bool should_free = watch->free_requested;
    if (--watch->active_call_count == 0 && should_free) free_watch(watch);
    return !should_free;
}

/* Returns false if the callback freed the watch. */
static bool deliver_page(struct core_watch *watch, const struct myco_watch_page *page)
{
    watch->active_call_count++;
    if (!MYCO_COMPLETE(watch->cb, watch->data, page)) watch->paused = true;
    return release_watch_hold(watch);
}

static void end_watch(struct core_watch *watch, int status, const char *message)
{
    struct myco_watch_page page = {.status = status, .message = message};
    stop_watch(watch);
    (void)deliver_page(watch, &page); /* The watch is not used again here. */
}

/* ── The scout ── */

typedef void (*member_visitor)(struct core_watch *member, uint32_t index, const void *argument);

/* Visits the members on one of a group's lists. `visit` may run callbacks that close any watch. */
static void visit_list(
    struct myco_list *members, member_visitor visit, uint32_t index, const void *argument)
{
    struct myco_list remaining;
    myco_list_init(&remaining);
    myco_list_move_all(&remaining, members);
    for (struct myco_list *link; (link = myco_list_pop(&remaining));) {
        myco_list_append(members, link);
        visit(MYCO_CONTAINER(link, struct core_watch, group_link), index, argument);
    }
}

static void visit_members(
    struct watch_group *group, member_visitor visit, uint32_t index, const void *argument)
{
    visit_list(&group->ready, visit, index, argument);
    visit_list(&group->starting, visit, index, argument);
}

static void wake_if_before(struct core_watch *member, uint32_t index, uint64_t offset)
{
    if (!is_asleep(member, index) || member->shards[index].position.offset >= offset) return;
    member->shards[index].position = position_of(member, index);
    struct shard_watch *shard = new_shard(member, index);
    shard->has_position = true;
    poll_shard(shard, true);
}

/* The member may have read records that the shard's new primary lacks. Its poll will tell. */
static void wake_if_ahead_of_scout(struct core_watch *member, uint32_t index, const void *unused)
{
    (void)unused;
    if (is_asleep(member, index) &&
        member->shards[index].position.offset > member->group->scout.shards[index].position.offset)
        wake_if_before(member, index, UINT64_MAX);
}

static void pass_on_gap(struct core_watch *member, uint32_t index, const void *result)
{
    if (is_asleep(member, index)) on_response(result, new_shard(member, index));
}

/* Call this before the scout moves on, so that the primary still holds the changes. */
static void wake_members(struct shard_watch *shard, const struct core_watch_reply *reply)
{
    struct watch_group *group = shard->watch->group;
    if (reply->position.epoch != shard->watch->shards[shard->index].position.epoch)
        visit_members(group, wake_if_ahead_of_scout, shard->index, NULL);
    for (uint32_t i = 0; i < reply->count; i++) {
        struct myco_slice key = reply->events[i].key;
        uint64_t hash = 1;
        for (size_t size = 0; size <= key.size && size <= group->prefix_size_max; size++) {
            if (size) hash = extend_prefix_hash(hash, ((const uint8_t *)key.data)[size - 1]);
            struct myco_list *members = myco_map_get(&group->by_prefix, hash);
            if (!members) continue;
            MYCO_LIST_EACH_OF (struct core_watch, member, members, prefix_link)
                wake_if_before(member, shard->index, reply->events[i].version);
        }
    }
}

static void end_member(struct core_watch *member, uint32_t unused, const void *argument)
{
    const struct myco_watch_page *page = argument;
    (void)unused;
    end_watch(member, page->status, page->message);
}

static bool on_scout_page(const struct myco_watch_page *page, void *data)
{
    struct watch_group *group = data;
    if (group->scout.ended) visit_members(group, end_member, 0, page);
    return true;
}

static void pass_on_first_position(struct core_watch *member, uint32_t index, const void *result)
{
    if (follows_scout(member) && !member->shards[index].awake && !is_asleep(member, index))
        on_response(result, new_shard(member, index));
}

static void probe_shard(struct shard_watch *shard);

/* Members could not sleep at a position from before the scout's first. That poll may be unanswered
 * until its timeout, so the next probe waits for it. */
static void on_probed(const struct myco_result *result, void *data)
{
    struct shard_watch *shard = data;
    struct core_watch *scout = shard->watch;
    shard->probe = NULL;
    shard->needs_probe = !result->status && !shard->has_position;
    if (shard->needs_probe) return;
    if (is_temporary_failure(result->status)) {
        probe_shard(shard);
        return;
    }
    scout->active_call_count++;
    visit_list(&scout->group->starting, pass_on_first_position, shard->index, result);
    (void)release_watch_hold(scout); /* The scout is not used again here. */
}

static void probe_shard(struct shard_watch *shard)
{
    if (shard->probe) return;
    shard->needs_probe = false;
    shard->probe = new_poll(shard, (struct core_shard_position){0}, 0, on_probed);
    shard->probe->fields.watch.keys_only = true;
    core_op_start(shard->probe);
}

/* ── Responses ── */

static bool report_ready_if_positioned(struct core_watch *watch)
{
    struct myco_watch_page page = {.message = "", .ready = true};
    if (watch->ready || watch->ended) return true;
    for (uint32_t i = 0; i < watch->shard_count; i++) {
        const struct shard_slot *slot = &watch->shards[i];
        if (slot->awake ? !slot->awake->has_position : !slot->position.epoch) return true;
    }
    watch->ready = true;
    if (watch->is_scout) return true;
    myco_list_move(&watch->group->ready, &watch->group_link);
    return deliver_page(watch, &page);
}

/* Decodes and delivers a shard's response (see serve/watch.c). Returns false if the watch ended. */
static bool deliver_shard_page(struct shard_watch *shard, bool *has_events)
{
    struct core_watch *watch = shard->watch;
    struct myco_watch_page page = {.status = shard->status, .message = "", .ready = watch->ready};
    struct core_watch_reply reply;
    int rc = core_watch_decode(myco_buf_as_slice(&shard->page), &reply);
    if (rc) {
        end_watch(
            watch, rc, rc == MYCO_EPROTO ? "the reply to a watch is malformed" : myco_strerror(rc));
        return false;
    }
    page.events = reply.events;
    page.count = reply.count;
    *has_events = reply.count > 0;
    shard->is_drained = shard->was_resharded && !shard->status && !reply.count;
    if (watch->is_scout) wake_members(shard, &reply);
    watch->shards[shard->index].position = reply.position;
    shard->has_position = true;
    if (shard->status == MYCO_ECOMPACTED && !watch->is_scout) {
        page.message = "the watch missed changes that are no longer retained";
        MYCO_METRIC_ADD(watch->core->env->metrics, WATCH_RESYNCS, 1);
    }
    bool is_alive = page.status || reply.count ? deliver_page(watch, &page) : true;
    myco_free(reply.events);
    return is_alive && report_ready_if_positioned(watch);
}

/* A member's sleep on an old shard ends when the scout has read all of them, and has moved on. */
static bool are_old_shards_fully_read(const struct core_watch *watch)
{
    for (uint32_t i = 0; i < watch->shard_count; i++)
        if (watch->shards[i].awake ? !watch->shards[i].awake->is_drained : follows_scout(watch))
            return false;
    return true;
}

static void follow_scout(struct core_watch *member, uint32_t has_missed, const void *old_septum)
{
    if (member->septum != *(const uint64_t *)old_septum) return;
    if (has_missed || are_old_shards_fully_read(member)) follow_resharding(member, has_missed);
}

/* Continues on the new shards after a resharding. The changes of a key stay in order, because all
 * old shards were read to their end first. */
static void follow_resharding(struct core_watch *watch, bool has_missed)
{
    const struct myco_septum_record *current =
        myco_state_visible_septum(watch->core->state, watch->origin_id);
    if (!current) {
        end_watch(watch, MYCO_ECLOSED, "the septum was deleted: open it again");
        return;
    }
    uint64_t old_septum = watch->septum;
    bool is_direct_successor = current->reshard && current->reshard->hidden_septum == old_septum;
    reset_watch_shards(watch, current);
    start_shards_at_offset(watch, has_missed || !is_direct_successor ? 0 : current->first_offset);
    poll_all_shards(watch);
    if (watch->is_scout) visit_members(watch->group, follow_scout, has_missed, &old_septum);
}

static void deliver_and_poll(struct shard_watch *shard)
{
    struct core_watch *watch = shard->watch;
    bool has_events;
    shard->has_page = false;
    if (!deliver_shard_page(shard, &has_events)) return;
    myco_buf_clear(&shard->page);
    if (watch->ended || shard->op) return;
    if (shard->needs_probe) probe_shard(shard);
    if (shard->is_drained) {
        if (are_old_shards_fully_read(watch)) follow_resharding(watch, false);
    } else if (!shard->is_behind && can_sleep(watch, shard->index)) {
        free_shard(shard);
    } else {
        poll_shard(shard, has_events && prefers_sleep(watch));
    }
}

static void on_response(const struct myco_result *result, void *data)
{
    struct shard_watch *shard = data;
    struct core_watch *watch = shard->watch;
    int status = result->status;
    shard->op = NULL;
    myco_buf_clear(&shard->page);
    myco_buf_bytes(&shard->page, result->value.data, result->value.size);
    if (shard->page.failed) status = MYCO_ENOMEM;
    if (status == MYCO_ECOMPACTED && !result->value.size) {
        follow_resharding(watch, true); /* The old shards were deleted before we read them all. */
    } else if (status == 0 || status == MYCO_ECOMPACTED) {
        uint32_t index = shard->index;
        bool passes_on_gap = status && watch->is_scout;
        shard->status = status;
        shard->is_behind = result->count & CORE_WATCH_PAGE_FULL;
        shard->has_page = true;
        watch->active_call_count++;
        if (!watch->paused) deliver_and_poll(shard);
        if (passes_on_gap) visit_members(watch->group, pass_on_gap, index, result);
        (void)release_watch_hold(watch); /* The watch is not used again here. */
    } else if (is_temporary_failure(status)) {
        poll_shard(shard, false); /* Retries: a temporary failure does not end a watch. */
    } else {
        end_watch(watch, status, result->message);
    }
}

/* ── Opening a watch ── */

static int read_resume_token(struct core_watch *watch, struct myco_slice token)
{
    struct myco_reader in = myco_reader(token.data, token.size);
    if (!token.size) return 0;
    uint8_t version = myco_read_u8(&in);
    uint64_t septum = myco_read_u64(&in);
    uint32_t shard_count = myco_read_u32(&in);
    const struct myco_septum_record *token_septum = myco_state_septum(watch->core->state, septum);
    bool is_older =
        version == TOKEN_VERSION && septum >= watch->origin_id && septum < watch->septum;
    if (is_older && !token_septum) {
        start_shards_at_offset(watch, 0);
        return 0;
    }
    if (is_older && token_septum->origin_id == watch->origin_id)
        reset_watch_shards(watch, token_septum);
    if (version != TOKEN_VERSION || septum != watch->septum || shard_count != watch->shard_count)
        return MYCO_EINVAL;
    for (uint32_t i = 0; i < shard_count; i++) {
        watch->shards[i].position.epoch = myco_read_u64(&in);
        watch->shards[i].position.offset = myco_read_u64(&in);
    }
    return myco_read_done(&in) ? 0 : MYCO_EINVAL;
}

void myco_core_watch_token(const struct core_watch *watch, struct myco_buf *out)
{
    myco_buf_reserve(out, 13 + sizeof(struct core_shard_position) * watch->shard_count);
    myco_buf_u8(out, TOKEN_VERSION);
    myco_buf_u64(out, watch->septum);
    myco_buf_u32(out, watch->shard_count);
    for (uint32_t i = 0; i < watch->shard_count; i++) {
        myco_buf_u64(out, position_of(watch, i).epoch);
        myco_buf_u64(out, position_of(watch, i).offset);
    }
}

static struct watch_group *find_or_create_group(const struct core_watch *watch)
{
    struct myco_list *groups = &watch->core->client->watch_groups;
    MYCO_LIST_EACH_OF (struct watch_group, group, groups, link)
        if (group->scout.origin_id == watch->origin_id && group->scout.name_tag == watch->name_tag)
            return group;
    struct watch_group *group = myco_alloc(sizeof *group);
    group->scout = (struct core_watch){.core = watch->core,
        .group = group,
        .origin_id = watch->origin_id,
        .name_tag = watch->name_tag,
        .cb = on_scout_page,
        .data = group,
        .keys_only = true,
        .is_scout = true};
    myco_list_init(&group->scout.link);
    myco_list_init(&group->starting);
    myco_list_init(&group->ready);
    myco_list_append(groups, &group->link);
    return group;
}

static void join_group(struct core_watch *watch, const struct myco_septum_record *septum)
{
    struct watch_group *group = watch->group = find_or_create_group(watch);
    struct myco_list *same_prefix =
        myco_map_ensure(&group->by_prefix, prefix_hash(watch), sizeof *same_prefix);
    if (!same_prefix->next) myco_list_init(same_prefix);
    myco_list_append(same_prefix, &watch->prefix_link);
    myco_list_append(&group->starting, &watch->group_link);
    group->member_count++;
    group->prefix_size_max = max_u64(group->prefix_size_max, watch->prefix.size);
    if (group->scout.shards || !is_large(group, septum->options.shard_count)) return;
    reset_watch_shards(&group->scout, septum);
    poll_all_shards(&group->scout);
}

struct core_watch *myco_core_watch(struct myco_core *core, uint64_t septum,
    struct myco_slice prefix, struct myco_slice token, myco_watch_cb cb, void *data,
    struct myco_err *err)
{
    MYCO_STARTS(cb, data);
    const struct myco_septum_record *record =
        myco_state_visible_septum(core->state, core_reference_id(septum));
    if (!record) {
        myco_err(err, MYCO_EINVAL, "cannot watch: no such septum exists");
        return NULL;
    }
    struct core_watch *watch = myco_alloc(sizeof *watch);
    watch->core = core;
    watch->origin_id = record->origin_id;
    watch->name_tag = core_reference_tag(septum);
    watch->cb = cb;
    watch->data = data;
    myco_list_append(&core->client->watches, &watch->link);
    myco_buf_bytes(&watch->prefix, prefix.data, prefix.size);
    reset_watch_shards(watch, record);
    if (read_resume_token(watch, token)) {
        myco_err(
            err, MYCO_EINVAL, "watch: the resume token is not valid for septum %s", record->name);
        free_watch(watch);
        return NULL;
    }
    join_group(watch, record);
    if (token.size || !prefers_sleep(watch)) {
        poll_all_shards(watch);
        return watch;
    }
    for (uint32_t i = 0; i < watch->shard_count; i++)
        probe_shard(watch->group->scout.shards[i].awake);
    return watch;
}

void core_watch_set_keys_only(struct core_watch *watch)
{
    watch->keys_only = true;
}

bool core_watch_is_behind(const struct core_watch *watch)
{
    for (uint32_t i = 0; i < watch->shard_count; i++)
        if (watch->shards[i].awake && watch->shards[i].awake->is_behind) return true;
    return false;
}

void myco_core_watch_resume(struct core_watch *watch)
{
    uint32_t first_shard = watch->next_shard;
    watch->paused = false;
    watch->active_call_count++;
    for (uint32_t i = 0; i < watch->shard_count && !watch->paused && !watch->ended; i++) {
        struct shard_watch *shard = watch->shards[(first_shard + i) % watch->shard_count].awake;
        watch->next_shard = (first_shard + i + 1) % watch->shard_count;
        if (shard && shard->has_page) deliver_and_poll(shard);
    }
    (void)release_watch_hold(watch); /* The watch is not used again here. */
}

void myco_core_unwatch(struct core_watch *watch)
{
    stop_watch(watch);
    watch->free_requested = watch->active_call_count > 0;
    if (!watch->free_requested) free_watch(watch);
}

void core_watches_take(struct myco_core *core, struct myco_core *old)
{
    MYCO_LIST_EACH (item, &old->client->watches)
        MYCO_CONTAINER(item, struct core_watch, link)->core = core;
    myco_list_move_all(&core->client->watches, &old->client->watches);
    MYCO_LIST_EACH_OF (struct watch_group, group, &old->client->watch_groups, link)
        group->scout.core = core;
    myco_list_move_all(&core->client->watch_groups, &old->client->watch_groups);
}

void core_watches_close(struct myco_core *core)
{
    MYCO_LIST_EACH_OF (struct core_watch, watch, &core->client->watches, link) {
        stop_watch(watch);
        free_watch(watch);
    }
}

bool core_watches_are_paused(struct myco_core *core)
{
    MYCO_LIST_EACH_OF (const struct core_watch, watch, &core->client->watches, link)
        if (watch->paused && !watch->ended) return true;
    return false;
}
