/* The client side of a watch. It long-polls each shard's primary for changes after a position, and
 * passes them to the callback. A failover or move only changes which node is polled. */
#include "core/client/client_internal.h"
#include "core/client/op.h"
#include "core/serve/name_binding.h"

#define LONG_POLL_MS   10000 /* The primary replies after this time, even without changes. */
#define TOKEN_VERSION  1
#define EVENT_SIZE_MIN (1 + 2 * 8 + 2 * 4)

struct shard_watch {
    struct core_watch *watch;
    struct core_op *op; /* The poll in flight, or NULL. */
    uint64_t epoch, offset;
    bool has_position;
    bool has_page;      /* The watch is paused, and `page` is held until it resumes. */
    bool was_resharded; /* A resharding had replaced the shard before this poll. */
    bool is_drained;    /* All changes of the shard that resharding replaced have been read. */
    bool is_behind;     /* The last page did not have room for all changes. */
    int status;
    struct myco_buf page;
};

struct core_watch {
    struct myco_list link; /* In core->client->watches. */
    struct myco_core *core;
    uint64_t origin_id, septum; /* After resharding, `septum` changes once old shards are read. */
    uint32_t name_tag;
    struct myco_buf prefix;
    myco_watch_cb cb;
    void *data;
    bool paused, ended, free_requested, ready, keys_only;
    unsigned active_call_count; /* The active calls that use the watch. Freeing waits for them. */
    uint32_t shard_count;
    uint32_t next_shard; /* The first to deliver next. Rotates, so no shard starves others. */
    struct shard_watch *shards;
};

static void on_response(const struct myco_result *result, void *data);

void core_poll_set_position(struct core_op *op, struct core_shard_position from, unsigned wait_ms)
{
    myco_buf_clear(&op->value);
    myco_buf_u64(&op->value, from.epoch);
    myco_buf_u64(&op->value, from.offset);
    myco_buf_u32(&op->value, wait_ms);
}

struct core_op *core_internal_poll_new(struct myco_core *core, uint64_t septum, uint32_t shard,
    struct core_shard_position from, unsigned wait_ms, myco_result_cb cb, void *data)
{
    struct core_op *op =
        core_op_new(core, MYCO_REQUEST_WATCH, septum, wait_ms + core->options.timeout_ms, cb, data);
    op->shard = shard;
    op->fields.watch.keys_only = op->is_internal = true;
    core_poll_set_position(op, from, wait_ms);
    return op;
}

static void poll_shard(struct shard_watch *shard)
{
    struct core_watch *watch = shard->watch;
    struct core_op *op = core_op_new(watch->core, MYCO_REQUEST_WATCH, watch->septum,
        LONG_POLL_MS + watch->core->options.timeout_ms, on_response, shard);
    op->shard = (uint32_t)(shard - watch->shards);
    op->name_tag = watch->name_tag;
    op->fields.watch.keys_only =
        watch->keys_only && shard->epoch; /* Else it would be taken for a probe. */
    myco_buf_append(&op->key, &watch->prefix);
    const struct myco_septum_record *current =
        myco_state_visible_septum(watch->core->state, watch->origin_id);
    op->original_septum_id = watch->origin_id;
    shard->was_resharded = current && current->id != watch->septum;
    /* The first poll does not wait, because it only fetches the position. */
    core_poll_set_position(op, (struct core_shard_position){shard->epoch, shard->offset},
        shard->has_position && !shard->was_resharded ? LONG_POLL_MS : 0);
    shard->op = op;
    core_op_start(op);
}

static void free_shards(struct core_watch *watch)
{
    for (uint32_t i = 0; i < watch->shard_count; i++) myco_buf_free(&watch->shards[i].page);
    myco_free(watch->shards);
}

static void reset_watch_shards(struct core_watch *watch, const struct myco_septum_record *septum)
{
    free_shards(watch);
    watch->septum = septum->id;
    watch->shard_count = septum->options.shard_count;
    watch->shards = myco_alloc(watch->shard_count * sizeof *watch->shards);
    for (uint32_t i = 0; i < watch->shard_count; i++) watch->shards[i].watch = watch;
}

/* Starts all shards at `offset`. If that is 0, each shard reports that changes were missed. */
static void start_shards_at_offset(struct core_watch *watch, uint64_t offset)
{
    for (uint32_t i = 0; i < watch->shard_count; i++) {
        watch->shards[i].epoch = offset ? UINT64_MAX : 1;
        watch->shards[i].offset = offset;
    }
}

static void free_watch(struct core_watch *watch)
{
    myco_list_remove(&watch->link);
    free_shards(watch);
    myco_buf_free(&watch->prefix);
    myco_free(watch);
}

static void cancel_polls(struct core_watch *watch)
{
    for (uint32_t i = 0; i < watch->shard_count; i++) {
        struct core_op *op = watch->shards[i].op;
        watch->shards[i].op = NULL;
        watch->shards[i].has_page = false;
        if (op) core_op_cancel(op);
    }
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
    watch->ended = true;
    cancel_polls(watch);
    (void)deliver_page(watch, &page); /* The watch is not used again here. */
}

static bool report_ready_if_positioned(struct core_watch *watch)
{
    struct myco_watch_page page = {.message = "", .ready = true};
    for (uint32_t i = 0; i < watch->shard_count; i++)
        if (!watch->shards[i].has_position) return true;
    if (watch->ready) return true;
    watch->ready = true;
    return deliver_page(watch, &page);
}

int core_watch_decode(struct myco_slice response, struct core_watch_reply *reply)
{
    struct myco_reader in = myco_reader(response.data, response.size);
    struct core_shard_position position = {.epoch = myco_read_u64(&in)};
    position.offset = myco_read_u64(&in);
    uint32_t count = myco_read_u32(&in);
    if (in.failed || count > myco_read_left(&in) / EVENT_SIZE_MIN) return MYCO_EPROTO;
    struct myco_change_event *events = myco_try_array(count + 1, sizeof *events);
    if (!events) return MYCO_ENOMEM;
    for (uint32_t i = 0; i < count; i++) {
        events[i].kind = (enum myco_watch_kind)myco_read_u8(&in);
        events[i].version = myco_read_u64(&in);
        events[i].time_ms = myco_read_u64(&in);
        events[i].key = myco_read_slice(&in);
        events[i].value = myco_read_slice(&in);
        if (events[i].kind < MYCO_WATCH_PUT || events[i].kind > MYCO_WATCH_EDIT) in.failed = true;
    }
    if (!myco_read_done(&in)) {
        myco_free(events);
        return MYCO_EPROTO;
    }
    *reply = (struct core_watch_reply){position, events, count};
    return 0;
}

/* Decodes and delivers a shard's response (see serve/watch.c). Returns false if the watch ended. */
static bool deliver_shard_page(struct shard_watch *shard)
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
    shard->is_drained = shard->was_resharded && !shard->status && !reply.count;
    shard->epoch = reply.position.epoch, shard->offset = reply.position.offset;
    shard->has_position = true;
    if (shard->status == MYCO_ECOMPACTED) {
        page.message = "the watch missed changes that are no longer retained";
        MYCO_METRIC_ADD(watch->core->env->metrics, WATCH_RESYNCS, 1);
    }
    bool is_alive = page.status || reply.count ? deliver_page(watch, &page) : true;
    myco_free(reply.events);
    return is_alive && report_ready_if_positioned(watch);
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
    bool is_direct_successor = current->reshard && current->reshard->hidden_septum == watch->septum;
    cancel_polls(watch);
    reset_watch_shards(watch, current);
    start_shards_at_offset(watch, has_missed || !is_direct_successor ? 0 : current->first_offset);
    for (uint32_t i = 0; i < watch->shard_count; i++) poll_shard(&watch->shards[i]);
}

static bool are_old_shards_fully_read(const struct core_watch *watch)
{
    for (uint32_t i = 0; i < watch->shard_count; i++)
        if (!watch->shards[i].is_drained) return false;
    return true;
}

static void deliver_and_poll(struct shard_watch *shard)
{
    struct core_watch *watch = shard->watch;
    shard->has_page = false;
    if (!deliver_shard_page(shard)) return;
    myco_buf_clear(&shard->page);
    if (watch->ended || shard->op) return;
    if (!shard->is_drained)
        poll_shard(shard);
    else if (are_old_shards_fully_read(watch))
        follow_resharding(watch, false);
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
        shard->status = status;
        shard->is_behind = result->count & CORE_WATCH_PAGE_FULL;
        shard->has_page = true;
        if (!watch->paused) deliver_and_poll(shard);
    } else if (status == MYCO_EUNAVAILABLE || status == MYCO_ETIMEDOUT || status == MYCO_EFULL) {
        poll_shard(shard); /* Retries: a temporary failure does not end a watch. */
    } else {
        end_watch(watch, status, result->message);
    }
}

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
        watch->shards[i].epoch = myco_read_u64(&in);
        watch->shards[i].offset = myco_read_u64(&in);
    }
    return myco_read_done(&in) ? 0 : MYCO_EINVAL;
}

void myco_core_watch_token(const struct core_watch *watch, struct myco_buf *out)
{
    myco_buf_u8(out, TOKEN_VERSION);
    myco_buf_u64(out, watch->septum);
    myco_buf_u32(out, watch->shard_count);
    for (uint32_t i = 0; i < watch->shard_count; i++) {
        myco_buf_u64(out, watch->shards[i].epoch);
        myco_buf_u64(out, watch->shards[i].offset);
    }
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
    for (uint32_t i = 0; i < watch->shard_count; i++) poll_shard(&watch->shards[i]);
    return watch;
}

void core_watch_set_keys_only(struct core_watch *watch)
{
    watch->keys_only = true;
}

bool core_watch_is_behind(const struct core_watch *watch)
{
    for (uint32_t i = 0; i < watch->shard_count; i++)
        if (watch->shards[i].is_behind) return true;
    return false;
}

void myco_core_watch_resume(struct core_watch *watch)
{
    uint32_t first_shard = watch->next_shard;
    watch->paused = false;
    watch->active_call_count++;
    for (uint32_t i = 0; i < watch->shard_count && !watch->paused && !watch->ended; i++) {
        struct shard_watch *shard = &watch->shards[(first_shard + i) % watch->shard_count];
        watch->next_shard = (first_shard + i + 1) % watch->shard_count;
        if (shard->has_page) deliver_and_poll(shard);
    }
    (void)release_watch_hold(watch); /* The watch is not used again here. */
}

void myco_core_unwatch(struct core_watch *watch)
{
    watch->ended = true;
    cancel_polls(watch);
    watch->free_requested = watch->active_call_count > 0;
    if (!watch->free_requested) free_watch(watch);
}

void core_watches_take(struct myco_core *core, struct myco_core *old)
{
    MYCO_LIST_EACH (item, &old->client->watches)
        MYCO_CONTAINER(item, struct core_watch, link)->core = core;
    myco_list_move_all(&core->client->watches, &old->client->watches);
}

void core_watches_close(struct myco_core *core)
{
    MYCO_LIST_EACH_OF (struct core_watch, watch, &core->client->watches, link) {
        cancel_polls(watch);
        free_watch(watch);
    }
}

bool core_watches_are_paused(struct myco_core *core)
{
    MYCO_LIST_EACH_OF (const struct core_watch, watch, &core->client->watches, link)
        if (watch->paused && !watch->ended) return true;
    return false;
}
