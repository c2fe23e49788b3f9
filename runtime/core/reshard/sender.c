/* Sends the keys of one old shard to the new shards.
 *
 * A walk over the table queues every key, and each committed write queues its key again. A round
 * takes keys from the queue and sends their current state, with one request for each new shard. The
 * next round starts when all requests have succeeded, so the states of a key arrive in order. */
#include "core/client/op.h"
#include "core/reshard/reshard.h"
#include "core/serve/serve.h"
#include "store/container.h"
#include "store/shard_cursor.h"

#define ROUND_SIZE    (256u * 1024)
#define WALKERS_MAX   4       /* Shards of one node that read their tables at the same time. */
#define WALK_BUCKETS  4096    /* In one round. */
#define REQUESTS_MAX  4096    /* In flight on one node, before a further round starts. */
#define BACKLOG_EXTRA 1000000 /* Queued keys beyond the number of keys in the table. */

static const char no_memory[] =
    "a node does not have enough memory for the second copy of the keys that resharding needs";

struct request {
    struct core_sender *sender;
    uint32_t shard;
    struct myco_buf entries;
};

struct round {
    const struct myco_septum_record *target;
    struct myco_map requests; /* shard + 1 → struct request */
    size_t size, count;
};

static struct myco_table *table_of(const struct core_sender *sender)
{
    return myco_hypha_table(sender->copy->hypha);
}

struct core_sender *core_sender_new(struct core_hypha *copy, uint64_t target)
{
    struct core_sender *sender = myco_alloc(sizeof *sender);
    sender->copy = copy;
    sender->core = copy->core;
    sender->target = target;
    sender->epoch = myco_hypha_set(copy->hypha)->epoch;
    return copy->sender = sender;
}

void core_sender_drop(struct core_hypha *copy)
{
    struct core_sender *sender = copy->sender;
    if (!sender) return;
    if (sender->queued && !sender->walked) copy->core->reshard->walkers--;
    if (sender->queued) myco_table_free(sender->queued);
    if (sender->large.container) myco_hypha_let_go(copy->hypha, sender->large.container);
    myco_buf_free(&sender->queue);
    myco_buf_free(&sender->large_key);
    copy->sender = NULL;
    sender->copy = NULL;
    if (!sender->requests) myco_free(sender);
}

/* ── The queue ── */

void core_sender_queue(struct core_sender *sender, struct myco_slice key)
{
    bool had = false;
    if (!sender->queued || sender->failure) return;
    int rc = myco_table_put(sender->queued, key, myco_bytes(NULL, 0), 1, 0, &had);
    if (!had) myco_buf_slice(&sender->queue, key);
    if (rc || sender->queue.failed) sender->failure = no_memory;
    if (myco_table_count(sender->queued) > myco_table_count(table_of(sender)) + BACKLOG_EXTRA)
        sender->failure = "keys change faster than resharding can copy them: retry under less load";
}

static bool queue_item(const struct myco_table_item *item, void *data)
{
    struct core_sender *sender = data;
    sender->walked_keys++;
    core_sender_queue(sender, item->key);
    return true;
}

static void walk(struct core_sender *sender)
{
    for (int i = 0; i < WALK_BUCKETS && !sender->walked; i++) {
        if (myco_table_count(sender->queued) >= MYCO_GROUP_MAX) return;
        sender->walk_at = myco_table_walk(table_of(sender), sender->walk_at, queue_item, sender);
        sender->walked = sender->walk_at == 0;
        sender->core->reshard->walkers -= sender->walked;
    }
}

static void compact_queue(struct core_sender *sender)
{
    size_t left = sender->queue.size - sender->queue_at;
    if (sender->queue_at <= left) return;
    memmove(sender->queue.data, sender->queue.data + sender->queue_at, left);
    sender->queue.size = left;
    sender->queue_at = 0;
}

/* ── Requests ── */

static void send_request(struct request *request);

static void on_answer(const struct myco_result *result, void *data)
{
    struct request *request = data;
    struct core_sender *sender = request->sender;
    int status = result->status;
    bool is_transient =
        core_op_again(status) || status == MYCO_EUNKNOWN || status == MYCO_ETIMEDOUT;
    if (is_transient && sender->copy && !sender->core->reshard->stopped) {
        send_request(request);
        return;
    }
    /* ECLOSED: this node is leaving, or the new shards were discarded. Either ends the attempt. */
    sender->has_lost_round |= status != 0;
    if (status && status != MYCO_ECLOSED && !is_transient)
        sender->failure =
            status == MYCO_ENOMEM ? no_memory
            : status == MYCO_ETOOBIG
                ? "a new shard would exceed the limit of 1,024 distinct fencing token names"
                : myco_strerror(status);
    myco_buf_free(&request->entries);
    myco_free(request);
    sender->core->reshard->requests--;
    if (--sender->requests == 0 && !sender->copy) myco_free(sender);
}

static void send_request(struct request *request)
{
    struct core_sender *sender = request->sender;
    struct core_op *op =
        core_op_new(sender->core, MYCO_REQUEST_IMPORT, sender->target, 0, on_answer, request);
    op->hypha = request->shard;
    op->writes = op->repeats = true;
    myco_buf_u32(&op->key, sender->copy->index);
    myco_buf_u64(&op->key, sender->round);
    myco_buf_u64(&op->key, core_expiry_now(sender->copy));
    myco_buf_bytes(&op->value, request->entries.data, request->entries.size);
    op->value.failed |= request->entries.failed;
    core_op_start(op);
}

static void add(struct round *round, uint32_t shard, enum myco_op op,
    const struct myco_table_item *item, struct myco_slice value)
{
    struct request *request = myco_map_get(&round->requests, shard + 1);
    if (!request) myco_map_put(&round->requests, shard + 1, request = myco_alloc(sizeof *request));
    request->shard = shard;
    myco_buf_u8(&request->entries, (uint8_t)(op | (item->loaded ? CORE_IMPORT_LOADED : 0)));
    myco_buf_u64(&request->entries, item->version);
    myco_buf_u64(&request->entries, item->expires_ms);
    myco_buf_slice(&request->entries, item->key);
    myco_buf_slice(&request->entries, value);
    round->size += item->key.size + value.size;
    round->count++;
}

/* ── Rounds ── */

/* The first part replaces what the new shard has under that key. Returns where the next begins. */
static uint64_t add_part(struct round *round, const struct myco_table_item *item, uint64_t from)
{
    struct myco_buf part = {0}, edits = {0};
    uint64_t next = myco_container_write(item->container, from, ROUND_SIZE, &part);
    myco_edits_begin(&edits, item->container->type);
    size_t type_size = edits.size;
    if (from == 0) myco_edit_clear(&edits);
    if (!part.failed) myco_buf_bytes(&edits, part.data + type_size, part.size - type_size);
    uint32_t shard = myco_hypha_of(round->target, item->key);
    add(round, shard, MYCO_OP_EDIT, item, myco_buf_as_slice(&edits));
    struct request *request = myco_map_get(&round->requests, shard + 1);
    request->entries.failed |= part.failed || edits.failed;
    myco_buf_free(&part);
    myco_buf_free(&edits);
    return next;
}

static void continue_large(struct core_sender *sender, struct round *round)
{
    sender->large_at = add_part(round, &sender->large, sender->large_at);
    if (sender->large_at < sender->large.container->count) return;
    myco_hypha_let_go(sender->copy->hypha, sender->large.container);
    sender->large.container = NULL;
}

static void add_container(
    struct core_sender *sender, struct round *round, const struct myco_table_item *item)
{
    sender->large_at = add_part(round, item, 0);
    if (sender->large_at >= item->container->count) return;
    myco_buf_clear(&sender->large_key);
    myco_buf_bytes(&sender->large_key, item->key.data, item->key.size);
    if (sender->large_key.failed) sender->failure = no_memory;
    sender->large = *item;
    sender->large.key = myco_buf_as_slice(&sender->large_key);
    myco__container_hold(item->container);
}

/* A value that exceeds the size of a round travels alone. */
static void add_keys(struct core_sender *sender, struct round *round)
{
    while (sender->queue_at < sender->queue.size && round->count < MYCO_GROUP_MAX &&
           !sender->large.container) {
        struct myco_reader in = myco_reader(
            sender->queue.data + sender->queue_at, sender->queue.size - sender->queue_at);
        struct myco_slice key = myco_read_slice(&in);
        struct myco_table_item item;
        bool exists = myco_table_find(table_of(sender), key, &item);
        if (!exists) item = (struct myco_table_item){.key = key};
        uint64_t size = item.container ? myco_container_size(item.container) : item.value.size;
        if (round->count && round->size + key.size + size > ROUND_SIZE) break;
        if (item.container)
            add_container(sender, round, &item);
        else
            add(round, myco_hypha_of(round->target, key), exists ? MYCO_OP_PUT : MYCO_OP_DEL, &item,
                item.value);
        myco_table_del(sender->queued, key);
        sender->queue_at = sender->queue.size - myco_read_left(&in);
    }
    compact_queue(sender);
}

/* Epochs only rise, so their sum changes with every change. */
static uint64_t sum_fences(const struct core_sender *sender)
{
    struct myco_slice name;
    uint64_t sum = 0, epoch;
    for (uint32_t i = 0; myco_hypha_fence_at(sender->copy->hypha, i, &name, &epoch); i++)
        sum += epoch;
    return sum;
}

/* A fence protects every key of its shard, so each new shard receives it. */
static void add_fences(struct core_sender *sender, struct round *round)
{
    struct myco_table_item fence = {0};
    for (uint32_t i = 0; myco_hypha_fence_at(sender->copy->hypha, i, &fence.key, &fence.version);
         i++) {
        uint64_t limit = core_fence_limit(sender->core, fence.key);
        if (myco_is_cursor(fence.key)) continue; /* Its writer was removed. */
        if (!fence.version || (limit && fence.version > limit)) continue;
        for (uint32_t shard = 0; shard < round->target->options.hyphae; shard++)
            add(round, shard, MYCO_OP_NOOP, &fence, myco_bytes(NULL, 0));
    }
    sender->fences_sent = sum_fences(sender);
}

size_t core_sender_pump(struct core_sender *sender, const struct myco_septum_record *target)
{
    struct core_reshard *node = sender->core->reshard;
    struct round round = {.target = target};
    if (sender->requests || sender->failure || sender->has_lost_round) return 0;
    if (node->requests >= REQUESTS_MAX || (!sender->queued && node->walkers >= WALKERS_MAX))
        return 0;
    if (!sender->queued) {
        sender->queued = myco_table_new(sender->core->domain);
        node->walkers++;
    }
    walk(sender);
    if (sender->failure) return 0;
    if (sender->large.container)
        continue_large(sender, &round);
    else if (core_sender_is_close(sender) && sum_fences(sender) != sender->fences_sent)
        add_fences(sender, &round);
    else
        add_keys(sender, &round);
    sender->round++;
    sender->requests = round.requests.count;
    node->requests += round.requests.count;
    MYCO_MAP_EACH (struct request, request, &round.requests) {
        request->sender = sender;
        send_request(request);
    }
    myco_map_free(&round.requests);
    return round.size + 64 * round.count;
}

bool core_sender_is_close(const struct core_sender *sender)
{
    return sender->walked && !sender->failure && !sender->has_lost_round &&
           !sender->large.container && myco_table_count(sender->queued) <= MYCO_GROUP_MAX;
}

bool core_sender_is_done(const struct core_sender *sender)
{
    const struct myco_hypha *hypha = sender->copy->hypha;
    return core_sender_is_close(sender) && !sender->requests && !myco_table_count(sender->queued) &&
           myco_hypha_committed(hypha) == myco_hypha_offset(hypha) && !myco_hypha_locked(hypha) &&
           sum_fences(sender) == sender->fences_sent;
}

uint8_t core_sender_percent(const struct core_sender *sender)
{
    if (sender->walked) return 100;
    uint64_t percent = 100 * sender->walked_keys / (myco_table_count(table_of(sender)) + 1);
    return percent < 99 ? (uint8_t)percent : 99;
}
