/* Serves stream requests on a partition's primary. A request gets its reply immediately, or is
 * parked until the reply is ready. Consumers fetch again when they have capacity, so nothing is
 * queued for a consumer, and a slow one does not block the others. */
#include <inttypes.h>
#include <string.h>

#include "core/shards/active_replicas.h"
#include "core/stream/delete_and_purge.h"
#include "core/stream/segments.h"
#include "core/stream/stream_internal.h"
#include "stream/consumer_group.h"

/* Per partition. A further request is served if it can be at once, and otherwise fails with EFULL,
 * which its sender retries. So idle readers cannot starve the others. */
#define PARKED_REQUESTS_MAX 16384u
/* A fetch waits at least this long for a segment to load, even if it asked not to wait. */
#define READ_GRACE_MS 200

static void free_request(void *data)
{
    struct core_parked_request *request = data;
    struct core_group *group = request->group;
    myco_list_remove(&request->link);
    myco_list_remove(&request->group_link);
    core_stream_waiter_close(&request->partition->wakeups, &request->waiter);
    request->partition->parked_count--;
    if (group && request->max_count) group->waiting_fetch_count--;
    if (group && myco_map_get(&group->fetches_by_member, request->member) == request)
        myco_map_del(&group->fetches_by_member, request->member);
    myco_buf_free(&request->page.bytes);
    myco_free(request);
}

static void send_reply(struct core_parked_request *request, int status, struct myco_slice value)
{
    struct myco_result result = {
        .status = status, .message = status ? myco_strerror(status) : "", .value = value};
    /* Tell the client if a rejected request has changed its group, as that change may yet commit. */
    result.count = status == MYCO_EUNAVAILABLE && request->awaited_change;
    request->token.on_result(&request->token, &result);
}

void core_partition_fail_parked_requests(struct core_partition *partition, struct core_group *group)
{
    MYCO_LIST_EACH_OF (struct core_parked_request, parked, &partition->parked, link) {
        if (group && parked->group != group) continue;
        send_reply(parked, MYCO_EUNAVAILABLE, myco_bytes(NULL, 0));
        free_request(parked);
    }
}

/* Limits a fetch to a fair share of the available messages when several members are waiting. */
static uint32_t fair_share(const struct core_parked_request *request)
{
    const struct myco_group *state = request->group->state;
    uint64_t available_count =
        myco_group_count_unread(state, request->partition->last) + myco_group_ready_count(state);
    uint64_t share = available_count / request->group->waiting_fetch_count + 1;
    return share < request->max_count ? (uint32_t)share : request->max_count;
}

/* If a request's segment is unreadable, fails it and returns true. Plain reads fail only on a lost
 * segment. Consumer group fetches fail on any error, as an empty page would mean "caught up". */
static bool report_read_error(struct core_parked_request *request, uint64_t now_ms)
{
    struct myco_err err = {0};
    if (!request->is_loading) return false;
    int rc =
        request->group
            ? core_partition_read_error(request->partition, request->load_offset, &err)
            : core_partition_check_segment_lost(request->partition, request->load_offset, &err);
    if (!rc || (rc == MYCO_EBUSY && now_ms < request->deadline_ms + READ_GRACE_MS)) return false;
    struct myco_result result = {.status = err.code, .message = err.message};
    request->token.on_result(&request->token, &result);
    return true;
}

static int read_page(
    struct core_parked_request *request, struct myco_buf *out, uint32_t *message_count)
{
    if (request->start_ms) {
        request->query.first =
            core_partition_start_offset(request->partition, MYCO_FROM_TIME, request->start_ms);
        if (!request->query.first) return MYCO_EUNAVAILABLE;
    }
    return core_query_write_page(request, out, message_count);
}

/* Replies and frees the request if possible. Returns false if the request must keep waiting. */
static bool try_reply(struct core_parked_request *request)
{
    struct myco_buf out = {0};
    uint64_t stored_changes =
        request->group ? myco_group_committed_changes(request->group->state) : 0;
    struct myco_core *core = request->partition->replica->core;
    uint64_t now_ms = myco_now_ms(core->env);
    uint32_t message_count = 0;
    if (request->token.node && !core_peer_is_up(core, request->token.node)) {
        free_request(request);
        return true;
    }
    if (!request->group) {
        int rc = read_page(request, &out, &message_count);
        if (rc) {
            send_reply(request, rc, myco_bytes(NULL, 0));
            free_request(request);
            return true;
        }
    } else if (request->max_count) {
        if (request->counts_missed) myco_buf_u64(&out, request->group->unreported_missed);
        message_count = core_group_deliver_page(
            request->group, request->member, fair_share(request), &out, &request->load_offset);
        request->is_loading = request->load_offset != 0;
    }
    bool timed_out =
        request->deadline_ms + (request->is_loading ? CORE_FETCH_WAIT_MS : 0) <= now_ms;
    bool is_committed = request->awaited_change && stored_changes >= request->awaited_change;
    bool has_replied = !message_count && report_read_error(request, now_ms);
    if (!has_replied &&
        (message_count || is_committed || (timed_out && !request->awaited_change))) {
        int status = out.failed                              ? MYCO_ENOMEM
                     : request->is_loading && !message_count ? MYCO_EUNAVAILABLE
                     : request->is_surplus && !message_count ? MYCO_EFULL
                                                             : 0;
        if (!status && request->group && request->counts_missed)
            request->group->unreported_missed = 0;
        send_reply(request, status, myco_buf_unchecked_slice(&out));
        has_replied = true;
    }
    myco_buf_free(&out);
    if (has_replied)
        free_request(request);
    else if (request->is_loading) /* Stay queued, to retry until the segment has loaded. */
        core_waiter_enqueue(&request->partition->wakeups,
            request->group ? &request->group->waiter : &request->waiter);
    else if (!request->group)
        core_waiter_wait_for_matching_message(
            &request->partition->wakeups, &request->waiter, request->query.filter);
    return has_replied;
}

/* Replies in order, and stops at a request that must wait, unless just its consumer is blocked. */
static void reply_in_order(struct core_group *group, struct myco_list *requests)
{
    MYCO_LIST_EACH_OF (struct core_parked_request, request, requests, group_link)
        if (!try_reply(request) && !myco_group_is_blocked(group->state, request->member)) return;
}

static void serve_due_waiters(struct core_partition *partition)
{
    struct myco_list end_mark, *due = &partition->wakeups.due_waiters;
    myco_list_append(due, &end_mark); /* Bounds the loop: later waiters stay for the next call. */
    for (struct myco_list *item; (item = myco_list_pop(due)) != &end_mark;) {
        struct core_waiter *waiter = MYCO_CONTAINER(item, struct core_waiter, due_link);
        if (!waiter->is_group) {
            /* Without a reply, the request waits again. */
            (void)try_reply(MYCO_CONTAINER(waiter, struct core_parked_request, waiter));
            continue;
        }
        struct core_group *group = MYCO_CONTAINER(waiter, struct core_group, waiter);
        core_group_requeue_overdue(group);
        core_group_save(group);
        reply_in_order(group, &group->commit_waits);
        reply_in_order(group, &group->fetches);
    }
}

static void run_scheduled_partitions(void *data)
{
    struct myco_core *core = data;
    CORE_EACH_ACTIVE (replica, core) {
        struct core_partition *partition = replica->stream.partition;
        struct core_replica *serving;
        if (!partition || !partition->has_scheduled_work) continue;
        partition->has_scheduled_work = false;
        core_note_activity(core);
        if (core_serve_peek(core, replica->septum, replica->index, &serving)) continue;
        core_partition_init_primary(partition);
        bool retention_due = partition->retention.is_due, sealing_due = partition->storage.is_due;
        partition->storage.is_due = partition->retention.is_due = false;
        if (retention_due)
            core_partition_apply_retention(partition, core_partition_options(partition));
        if (sealing_due) core_sealing_run(partition, core_partition_options(partition));
        core_release_run(partition, core_partition_options(partition));
        serve_due_waiters(partition);
    }
}

void core_partition_schedule_pending_work(struct core_partition *partition)
{
    struct myco_core *core = partition->replica->core;
    bool is_idle = myco_list_empty(&partition->parked) && myco_list_empty(&partition->groups) &&
                   !partition->release.to_review.count;
    if (partition->has_scheduled_work ||
        (is_idle && !partition->storage.is_due && !partition->retention.is_due))
        return;
    partition->has_scheduled_work = true;
    if (!partition->replica->shards.active_slot) core_activate(partition->replica);
    myco_defer(core->env, &core->streams->deferred_run, run_scheduled_partitions, core);
}

static int park_request(struct core_partition *partition, const struct core_token *token,
    struct core_parked_request *prototype, uint32_t wait_ms)
{
    struct myco_slice filter = prototype->query.filter;
    struct core_parked_request *request = myco_alloc(sizeof *request + filter.size);
    *request = *prototype;
    if (filter.size) request->query.filter.data = memcpy(request + 1, filter.data, filter.size);
    request->partition = partition;
    request->token = *token;
    request->is_surplus =
        wait_ms && !request->awaited_change && partition->parked_count >= PARKED_REQUESTS_MAX;
    if (request->is_surplus) wait_ms = 0;
    request->deadline_ms =
        myco_now_ms(partition->replica->core->env) + min_u64(wait_ms, CORE_FETCH_WAIT_MS);
    myco_list_append(&partition->parked, &request->link);
    partition->parked_count++;
    myco_list_init(&request->group_link);
    core_stream_waiter_init(&request->waiter, false);
    struct core_group *group = request->group;
    if (group) {
        myco_list_append(
            request->max_count ? &group->fetches : &group->commit_waits, &request->group_link);
        if (request->max_count) myco_map_put(&group->fetches_by_member, request->member, request);
        group->waiting_fetch_count += request->max_count > 0;
        core_group_schedule_save_and_delivery(group);
    }
    core_waiter_enqueue(&partition->wakeups, &request->waiter);
    if (token->wait) *token->wait = (struct core_wait){free_request, request};
    core_partition_schedule_pending_work(partition);
    return 0;
}

/* Returns whether a search by time needs a segment that is lost. */
static bool is_segment_lost_at(const struct core_partition *partition, uint64_t time_ms)
{
    struct myco_err err;
    uint64_t offset;
    return !core_partition_find_by_time(partition, time_ms, &offset) &&
           core_partition_check_segment_lost(partition, offset, &err);
}

static int serve_read(struct core_partition *partition, struct myco_reader *in,
    bool is_end_unsettled, const struct core_token *token)
{
    enum myco_from from = (enum myco_from)myco_read_u8(in);
    uint64_t start_value = myco_read_u64(in);
    uint32_t max_count = myco_read_u32(in), wait_ms = myco_read_u32(in);
    struct core_parked_request request = {
        .query.count = max_count < CORE_FETCH_COUNT_MAX ? max_count : CORE_FETCH_COUNT_MAX};
    if (!myco_read_done(in) || from > MYCO_FROM_TIME || !max_count) return MYCO_EPROTO;
    request.query.first = core_partition_start_offset(partition, from, start_value);
    if (!request.query.first && is_segment_lost_at(partition, start_value)) return MYCO_ECORRUPT;
    if (!request.query.first) return MYCO_EUNAVAILABLE; /* Retried once the segment has loaded. */
    if (is_end_unsettled && request.query.first > partition->last) return MYCO_EUNAVAILABLE;
    if (from == MYCO_FROM_TIME && request.query.first > partition->last)
        request.start_ms = start_value;
    return park_request(partition, token, &request, wait_ms);
}

static int serve_query(struct core_partition *partition, enum core_stream_verb verb,
    struct myco_reader *in, struct core_token *token)
{
    struct core_parked_request request = {0};
    if (!core_query_read(in, &request.query)) return MYCO_EPROTO;
    if (verb == CORE_VERB_SELECT)
        return park_request(partition, token, &request, request.query.wait_ms);
    if (verb == CORE_VERB_PURGE) return core_query_purge(partition, &request.query, token);
    return core_query_serve_counts(partition, verb, &request.query, token);
}

/* Drops a remote member's previous fetch, because it no longer waits for that reply. */
static void drop_previous_fetch(struct core_group *group, uint64_t member)
{
    struct core_parked_request *request = myco_map_get(&group->fetches_by_member, member);
    if (request && request->token.node) free_request(request);
}

static bool group_has_other_owner(const struct core_group *group, uint64_t owner)
{
    uint64_t current_owner = myco_group_options(group->state)->owner;
    return owner && current_owner && owner != current_owner;
}

static uint64_t sender_of(const struct core_partition *partition, const struct core_token *token)
{
    return token->node ? token->node : partition->replica->core->identity.id;
}

static int reject_new_group(const struct core_token *token)
{
    token->on_result(
        token, &(struct myco_result){.status = MYCO_ETOOBIG,
                   .message = "a stream can have at most 4,096 consumer groups: delete one"});
    return 0;
}

/* A group has the options of its newest member. Without `joined_ms`, a member's age is unknown. */
static bool replaces_options(
    struct core_group *group, uint64_t member, uint64_t joined_ms, bool is_first_join)
{
    uint64_t newest_ms = group->newest_member ? group->newest_joined_ms
                                              : myco_group_options(group->state)->joined_ms;
    if (joined_ms && joined_ms < newest_ms) return false;
    bool is_newer = !joined_ms || joined_ms > newest_ms || is_first_join;
    if (is_newer || !group->newest_member) {
        group->newest_member = member;
        group->newest_joined_ms = joined_ms;
    }
    return is_newer;
}

static int serve_fetch(
    struct core_partition *partition, struct myco_reader *in, const struct core_token *token)
{
    char name[MYCO_STATE_NAME_MAX + 1];
    struct myco_group_options options;
    struct core_parked_request request = {0};
    myco_read_str(in, name, sizeof name);
    request.member = myco_read_u64(in);
    enum myco_from from = (enum myco_from)myco_read_u8(in);
    uint64_t start_value = myco_read_u64(in);
    uint32_t max_count = myco_read_u32(in), wait_ms = myco_read_u32(in);
    bool is_valid = myco_group_options_read(in, &options);
    uint32_t fetch_number = myco_read_left(in) ? myco_read_u32(in) : 0; /* Older nodes omit it. */
    uint8_t kind = myco_read_left(in) ? myco_read_u8(in) : CORE_FETCH_PUSH;
    request.counts_missed = kind != CORE_FETCH_PUSH && max_count;
    is_valid = is_valid && myco_read_done(in);
    if (!is_valid || !*name || !request.member || from > MYCO_FROM_TIME) return MYCO_EPROTO;
    int rc = core_group_open(partition, name, NULL, 0, &request.group);
    if (rc == MYCO_EUNAVAILABLE) return rc;
    bool is_new = rc != 0;
    /* Only a join (max_count 0) may create an owned group, so a late fetch cannot recreate it. */
    if (is_new ? options.owner && max_count : group_has_other_owner(request.group, options.owner))
        return MYCO_ECONFLICT;
    uint64_t start_offset = is_new ? core_partition_start_offset(partition, from, start_value) : 1;
    if (!start_offset)
        return is_segment_lost_at(partition, start_value) ? MYCO_ECORRUPT : MYCO_EUNAVAILABLE;
    if (is_new && from == MYCO_FROM_TIME && start_offset > partition->last &&
        core_partition_has_index_feature(partition))
        options.start_ms = start_value;
    bool is_first_join = !max_count && fetch_number == 1;
    if (!is_new) options.start_ms = myco_group_options(request.group->state)->start_ms;
    if (is_new || (kind != CORE_FETCH_GUEST && replaces_options(request.group, request.member,
                                                   options.joined_ms, is_first_join)))
        rc = core_group_open(partition, name, &options, start_offset, &request.group);
    if (rc) return rc == MYCO_ETOOBIG ? reject_new_group(token) : rc;
    if (is_new && max_count)
        MYCO_WARN(partition->replica->core->env->log, "cytoplasm",
            "a consumer group was deleted or lost while in use, and is created again",
            "group=%s offset=%" PRIu64, name, start_offset);
    core_group_touch_member(request.group, request.member, sender_of(partition, token));
    core_group_set_join_time(request.group, request.member, options.joined_ms);
    request.max_count = max_count < CORE_FETCH_COUNT_MAX ? max_count : CORE_FETCH_COUNT_MAX;
    if (!max_count) request.awaited_change = myco_group_change_count(request.group->state);
    if (max_count) drop_previous_fetch(request.group, request.member);
    if (max_count) core_group_on_fetch(request.group, request.member, fetch_number);
    return park_request(partition, token, &request, wait_ms);
}

static int serve_ack(
    struct core_partition *partition, struct myco_reader *in, const struct core_token *token)
{
    char name[MYCO_STATE_NAME_MAX + 1];
    struct core_parked_request request = {0};
    myco_read_str(in, name, sizeof name);
    uint64_t member = myco_read_u64(in);
    if (in->failed) return MYCO_EPROTO;
    int rc = core_group_open(partition, name, NULL, 0, &request.group);
    if (rc) return rc;
    core_group_apply_acks(request.group, member, sender_of(partition, token), in);
    if (in->failed) return MYCO_EPROTO;
    request.awaited_change = myco_group_change_count(request.group->state);
    return park_request(partition, token, &request, 0);
}

static int serve_seek(
    struct core_partition *partition, struct myco_reader *in, const struct core_token *token)
{
    char name[MYCO_STATE_NAME_MAX + 1];
    struct core_parked_request request = {0};
    myco_read_str(in, name, sizeof name);
    uint64_t offset = myco_read_u64(in);
    if (!myco_read_done(in)) return MYCO_EPROTO;
    int rc = core_group_open(partition, name, NULL, 0, &request.group);
    if (rc) return rc;
    rc = core_group_seek(request.group, offset, &token->write_id);
    if (rc) return rc;
    request.awaited_change = myco_group_change_count(request.group->state);
    return park_request(partition, token, &request, 0);
}

/* Acknowledges all messages up to an offset. A reader's first commit creates its group. */
static int serve_ack_up_to(
    struct core_partition *partition, struct myco_reader *in, const struct core_token *token)
{
    char name[MYCO_STATE_NAME_MAX + 1];
    struct myco_group_options options = {0};
    struct core_parked_request request = {0};
    myco_read_str(in, name, sizeof name);
    uint64_t offset = myco_read_u64(in);
    bool is_ack = myco_read_left(in) && myco_read_u8(in);
    if (!myco_read_done(in) || !*name) return MYCO_EPROTO;
    uint64_t last_offset = offset < partition->last ? offset : partition->last;
    int rc = core_group_open(partition, name, NULL, 0, &request.group);
    if (rc == MYCO_ENOTFOUND && !is_ack)
        rc = core_group_open(partition, name, &options, partition->first, &request.group);
    if (rc) return rc == MYCO_ETOOBIG ? reject_new_group(token) : rc;
    const struct myco_group_options *group_options = myco_group_options(request.group->state);
    if (group_options->is_relayed || (is_ack && group_options->owner))
        myco_group_ack_delivered_up_to(request.group->state, offset);
    else
        myco_group_ack_up_to(request.group->state, last_offset);
    core_release_queue_unneeded(partition, request.group->ack_floor + 1, last_offset);
    request.awaited_change = myco_group_change_count(request.group->state);
    return park_request(partition, token, &request, 0);
}

static void reply_now(const struct core_token *token, struct myco_slice value)
{
    token->on_result(token, &(struct myco_result){.message = "", .value = value});
}

static int serve_inspect_partition(
    struct core_partition *partition, struct myco_reader *in, const struct core_token *token)
{
    char name[MYCO_STATE_NAME_MAX + 1];
    struct myco_buf out = {0};
    bool has_group_name = myco_read_left(in) > 0;
    if (has_group_name) myco_read_str(in, name, sizeof name);
    if (in->failed) return MYCO_EPROTO;
    if (core_partition_inspect_must_wait(partition)) return MYCO_EUNAVAILABLE;
    core_partition_inspect(partition, has_group_name ? name : NULL, &out);
    reply_now(token, myco_buf_as_slice(&out));
    myco_buf_free(&out);
    return 0;
}

/* Ends a leaving member's waiting fetch, which would take messages that nobody receives. */
static void end_member_fetch(struct core_group *group, uint64_t member)
{
    struct core_parked_request *request = myco_map_get(&group->fetches_by_member, member);
    if (!request) return;
    send_reply(request, 0, myco_bytes(NULL, 0));
    free_request(request);
}

static int serve_leave_consumer_group(
    struct core_partition *partition, struct myco_reader *in, const struct core_token *token)
{
    char name[MYCO_STATE_NAME_MAX + 1];
    struct core_group *group;
    myco_read_str(in, name, sizeof name);
    uint64_t member = myco_read_u64(in);
    bool delete_group = myco_read_u8(in);
    uint32_t fetch_number = myco_read_left(in) ? myco_read_u32(in) : 0;
    uint64_t owner_id = myco_read_left(in) ? myco_read_u64(in) : 0;
    if (!myco_read_done(in)) return MYCO_EPROTO;
    int rc = core_group_open(partition, name, NULL, 0, &group);
    if (rc) return rc;
    if (group_has_other_owner(group, owner_id)) return MYCO_ECONFLICT;
    end_member_fetch(group, member);
    /* First requeue the messages of any fetch reply that the member never received. */
    core_group_on_fetch(group, member, fetch_number);
    core_group_on_leave(group, member, false);
    if (delete_group) return core_group_delete(group, token);
    reply_now(token, myco_bytes(NULL, 0));
    return 0;
}

static int serve_producer_sequence(struct core_partition *partition, enum core_stream_verb verb,
    struct myco_reader *in, struct core_token *token)
{
    struct myco_slice producer_name = myco_read_slice(in);
    struct myco_buf out = {0};
    if (!myco_read_done(in) || !producer_name.size || producer_name.size > MYCO_ENTRY_TEXT_MAX)
        return MYCO_EPROTO;
    if (verb == CORE_VERB_DELETE_MARK)
        return core_partition_delete_producer_mark(partition, producer_name, token);
    core_partition_pack_producer_mark(partition, producer_name, &out);
    reply_now(token, myco_buf_as_slice(&out));
    myco_buf_free(&out);
    return 0;
}

/* erasure.h explains why every deletion erases while the feature is inactive. */
static int serve_delete_message(
    struct core_partition *partition, struct myco_reader *in, struct core_token *token)
{
    uint64_t offset = myco_read_u64(in);
    bool erases = (myco_read_left(in) && myco_read_u8(in)) ||
                  !myco_state_feature(partition->replica->core->state, MYCO_FEATURE_INTACT_COPIES);
    return core_partition_delete_message(partition, offset, erases, token);
}

int core_serve_stream(struct core_replica *replica, const struct core_request *request,
    const struct core_token *token)
{
    struct myco_slice key = request->key;
    const struct myco_fence *fence = &request->fence;
    struct core_partition *partition = core_partition_get(replica);
    struct myco_reader in = myco_reader(request->value.data, request->value.size);
    struct core_token own_token = *token;
    /* EUNAVAILABLE: the partition's state is still being rebuilt. */
    if (!partition) return replica->stream.partition ? MYCO_EUNAVAILABLE : MYCO_EINVAL;
    core_partition_init_primary(partition);
    enum core_stream_verb verb = (enum core_stream_verb)myco_read_u8(&in);
    /* A page can end anywhere, so only an empty one would deny that an unsettled append exists. */
    bool is_unsettled = request->follows_unsettled && myco_shard_last_offset(replica->shard) >
                                                          myco_shard_applied_offset(replica->shard);
    if (is_unsettled && verb != CORE_VERB_READ) return MYCO_EUNAVAILABLE;
    switch (verb) {
    case CORE_VERB_APPEND:
    case CORE_VERB_APPEND_OPTIONS:
    case CORE_VERB_APPEND_MANY:
    case CORE_VERB_APPEND_BATCH:
    case CORE_VERB_APPEND_SEQUENCED:
        return core_partition_append(partition, key, verb, &in, fence, &own_token);
    case CORE_VERB_IN_ORDER: return core_append_order_serve(partition, key, &in, fence, &own_token);
    case CORE_VERB_READ: return serve_read(partition, &in, is_unsettled, token);
    case CORE_VERB_SELECT:
    case CORE_VERB_COUNT:
    case CORE_VERB_SUBJECTS:
    case CORE_VERB_PURGE: return serve_query(partition, verb, &in, &own_token);
    case CORE_VERB_FETCH: return serve_fetch(partition, &in, token);
    case CORE_VERB_ACK: return serve_ack(partition, &in, token);
    case CORE_VERB_LEAVE: return serve_leave_consumer_group(partition, &in, token);
    case CORE_VERB_SEEK: return serve_seek(partition, &in, token);
    case CORE_VERB_INSPECT: return serve_inspect_partition(partition, &in, token);
    case CORE_VERB_GET_MARK:
    case CORE_VERB_DELETE_MARK: return serve_producer_sequence(partition, verb, &in, &own_token);
    case CORE_VERB_ACK_UP_TO: return serve_ack_up_to(partition, &in, token);
    case CORE_VERB_TRIM: return core_partition_trim(partition, myco_read_u64(&in), &own_token);
    case CORE_VERB_DROP: return serve_delete_message(partition, &in, &own_token);
    default: return MYCO_EPROTO;
    }
}
