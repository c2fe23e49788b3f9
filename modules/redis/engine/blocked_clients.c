/* A primary's queues of blocked clients, and the requests that are delayed behind them. */
#include "redis/engine/blocked_clients.h"

#include "base/hash.h"
#include "base/mem.h"
#include "redis/engine/blocked_request.h"
#include "redis/engine/long_run.h"
#include "redis/engine/script_cache.h"
#include "store/container.h"

#define CLAIM_TIMEOUT_MS        1000 /* how long an element stays reserved for a blocked client's node */
#define BUSY_KEY_CLIENTS_MIN    16 /* clients served per sweep interval that make a key busy */
#define SWEEP_INTERVAL_MS       1000
#define RETRY_DELAY_MS          20 /* for delayed requests, unless a client is served sooner */
#define WAITERS_MAX             (1024u * 1024) /* More clients can wait, but get no element reserved. */
#define LINKED_KEYS_MAX         32 /* A command with more keys adds none to `linked_keys`. */
#define BLMOVE_CHAIN_LENGTH_MAX 8  /* longest series of blocked BLMOVEs that is followed */

struct queue {
    struct myco_map waiters;     /* blocked clients by arrival number, the oldest first */
    struct myco_map linked_keys; /* a set: the hashes of the other keys that can wake its waiters */
    struct myco_slice key;       /* Its bytes follow this struct. */
    uint64_t septum, epoch;
    uint64_t served_offset;                 /* log offset of the last pop that served a waiter */
    unsigned served_count, previous_served; /* clients served in this and the last sweep interval */
    uint64_t last_delayed_round; /* 1 + the last `retry_round` in which it delayed a non-producer */
    uint64_t last_search_id;
    uint64_t expires_ms, postponed_ms; /* the key's real expiry time; its postponed one, or 0 */
    bool is_move_destination;
};

struct parked_request {
    uint64_t septum, token;
    struct myco_buf commands;
    unsigned flags;
};

static uint64_t hash_key(const struct redis_run *run, struct myco_slice key)
{
    return myco_hash_mix(myco_hash(key.data, key.size), run->shard.septum);
}

static struct queue *find_queue(const struct redis_run *run, struct myco_slice key)
{
    return myco_map_get(&run->instance->waiters.queues_by_key, hash_key(run, key));
}

static bool is_hot_key(const struct queue *queue)
{
    return queue->served_count >= BUSY_KEY_CLIENTS_MIN ||
           queue->previous_served >= BUSY_KEY_CLIENTS_MIN;
}

/* Returns the oldest waiter that can be served now and, given a `request`, conflicts with it. */
static struct waiter *first_ready_waiter(struct redis_run *run, struct queue *queue,
    const struct myco_container *container, const struct request *request)
{
    const struct waiter *unready_waiter = NULL;
    if (!container) return NULL;
    MYCO_MAP_EACH (struct waiter, waiter, &queue->waiters) {
        if (waiter->want == WANTS_NOTHING || (request && !redis_waiter_conflicts(waiter, request)))
            continue;
        if (!(unready_waiter && redis_waiters_wait_for_same_data(unready_waiter, waiter)) &&
            redis_waiter_available_count(run, container, waiter))
            return waiter;
        waiter->claim_by_ms = 0;
        unready_waiter = waiter;
    }
    return NULL;
}

static void remove_waiter(
    struct redis_blocked_clients *waiters, struct queue *queue, uint64_t ticket)
{
    struct waiter *waiter = myco_map_del(&queue->waiters, ticket);
    waiters->entry_count -= waiter != NULL;
    myco_free(waiter);
}

static void remove_queue(struct redis_blocked_clients *waiters, uint64_t hash)
{
    struct queue *queue = myco_map_del(&waiters->queues_by_key, hash);
    waiters->entry_count -= queue->waiters.count + queue->linked_keys.count;
    MYCO_MAP_EACH (struct waiter, waiter, &queue->waiters) myco_free(waiter);
    myco_map_free(&queue->waiters);
    myco_map_free(&queue->linked_keys);
    myco_free(queue);
}

/* Removes the waiters that `node` has queued, and those of all unreachable nodes. */
static void remove_node_waiters(struct redis_instance *instance, struct queue *queue, uint64_t node)
{
    const struct waiter *waiter;
    uint64_t ticket;
    for (uint32_t cursor = 0; (waiter = myco_map_next(&queue->waiters, &cursor, &ticket));)
        if (waiter->node == node || (waiter->node != instance->host.id &&
                                        !redis_core.is_peer_up(instance->host.core, waiter->node)))
            remove_waiter(&instance->waiters, queue, ticket);
}

static bool has_uncommitted_pop(const struct queue *queue, const struct myco_shard *shard)
{
    uint64_t applied_offset = myco_shard_applied_offset(shard);
    return applied_offset < queue->served_offset && applied_offset < myco_shard_last_offset(shard);
}

/* Removes `linked_keys` that have no queue any more. A stale one can only delay a command. */
static void remove_stale_linked_keys(struct redis_blocked_clients *waiters, struct queue *queue)
{
    uint64_t hash;
    for (uint32_t cursor = 0; myco_map_next(&queue->linked_keys, &cursor, &hash);)
        if (!myco_map_get(&waiters->queues_by_key, hash))
            waiters->entry_count -= myco_map_del(&queue->linked_keys, hash) != NULL;
}

static void sweep_waiter_queues(struct redis_instance *instance)
{
    struct redis_blocked_clients *waiters = &instance->waiters;
    uint64_t now_ms = myco_now_ms(instance->host.env), hash;
    struct queue *queue;
    if (now_ms < waiters->last_sweep_ms + SWEEP_INTERVAL_MS) return;
    waiters->last_sweep_ms = now_ms;
    for (uint32_t cursor = 0; (queue = myco_map_next(&waiters->queues_by_key, &cursor, &hash));) {
        const struct myco_shard *shard =
            redis_core.find_replica(instance->host.core, queue->septum);
        queue->previous_served = queue->served_count;
        queue->served_count = 0;
        remove_node_waiters(instance, queue, 0);
        remove_stale_linked_keys(waiters, queue);
        if (!shard || myco_shard_last_epoch(shard) != queue->epoch ||
            (!queue->waiters.count && !queue->previous_served &&
                !has_uncommitted_pop(queue, shard)))
            remove_queue(waiters, hash);
    }
}

static void *copy_with_tail(const void *head, size_t size, struct myco_slice tail)
{
    char *copy = myco_alloc(size + tail.size);
    memcpy(copy, head, size);
    if (tail.size) memcpy(copy + size, tail.data, tail.size);
    return copy;
}

static struct queue *add_queue(struct redis_run *run, struct myco_slice key)
{
    struct queue empty = {
        .septum = run->shard.septum, .epoch = myco_shard_last_epoch(run->shard.shard)};
    struct queue *queue = copy_with_tail(&empty, sizeof empty, key);
    queue->key = myco_bytes(queue + 1, key.size);
    myco_map_put(&run->instance->waiters.queues_by_key, hash_key(run, key), queue);
    return queue;
}

static void link_other_blocked_keys(
    struct redis_run *run, struct queue *queue, const struct request *blocked, uint32_t index)
{
    for (uint32_t i = 0; i < blocked->source_key_count; i++) {
        uint64_t hash = hash_key(run, request_key(blocked, i));
        if (i == index || myco_map_get(&queue->linked_keys, hash)) continue;
        myco_map_put(&queue->linked_keys, hash, queue);
        run->instance->waiters.entry_count++;
    }
}

static void enqueue_waiter(struct redis_run *run, const struct request *blocked, uint32_t index)
{
    struct redis_blocked_clients *waiters = &run->instance->waiters;
    struct myco_slice key = request_key(blocked, index);
    struct queue *queue = find_queue(run, key);
    struct waiter *waiter = queue ? myco_map_get(&queue->waiters, blocked->ticket) : NULL;
    if (waiter) waiter->claim_by_ms = 0;
    if (waiter || waiters->entry_count >= WAITERS_MAX || run->instance->is_closing) return;
    if (key.size > MYCO_KEY_SIZE_MAX || blocked->consumer_group.size > MYCO_KEY_SIZE_MAX) return;
    if (!queue) queue = add_queue(run, key);
    struct waiter waiter_template = redis_waiter_for(blocked, index);
    waiter =
        copy_with_tail(&waiter_template, sizeof waiter_template, waiter_template.consumer_group);
    waiter->consumer_group.data = waiter + 1;
    myco_map_put(&queue->waiters, blocked->ticket, waiter);
    waiters->entry_count++;
    queue->is_move_destination |= index >= blocked->source_key_count;
    if (blocked->keys.count <= LINKED_KEYS_MAX) link_other_blocked_keys(run, queue, blocked, index);
}

static void enqueue_waiter_on_all_keys(struct redis_run *run, const struct request *blocked)
{
    for (uint32_t i = 0; i < blocked->keys.count; i++) enqueue_waiter(run, blocked, i);
}

static void dequeue_waiter(struct redis_run *run, const struct request *blocked, bool was_served)
{
    struct redis_blocked_clients *waiters = &run->instance->waiters;
    for (uint32_t i = 0; i < blocked->keys.count; i++) {
        struct queue *queue = find_queue(run, request_key(blocked, i));
        if (!queue || !myco_map_get(&queue->waiters, blocked->ticket)) continue;
        if (waiters->parked_requests.count) myco_timer_start(&waiters->retry_timer, 0, 0);
        remove_waiter(waiters, queue, blocked->ticket);
        queue->served_count += was_served;
        if (was_served && run->may_write && i < blocked->source_key_count)
            queue->served_offset = myco_shard_last_offset(run->shard.shard) + 1;
    }
}

/* Postpones the expiry of a key that a blocked client is about to pop, by CLAIM_TIMEOUT_MS.
 * Restores the original time when the last such client has been served. */
static void postpone_or_restore_key_expiry(struct redis_run *run, struct myco_slice key)
{
    struct queue *queue = find_queue(run, key);
    struct redis_entry entry;
    if (!queue || !run->may_write || run->long_run || (is_hot_key(queue) && !queue->postponed_ms))
        return;
    redis_lookup(run, key, &entry);
    if (entry.expires_ms != queue->postponed_ms) queue->postponed_ms = 0;
    uint64_t expires_ms = run->now_ms + CLAIM_TIMEOUT_MS;
    if (!entry.container || !entry.expires_ms || entry.expires_ms > expires_ms) return;
    bool has_ready_waiter = first_ready_waiter(run, queue, entry.container, NULL);
    if (has_ready_waiter == (queue->postponed_ms != 0)) return;
    if (has_ready_waiter)
        queue->expires_ms = entry.expires_ms;
    else /* Restore the expiry, at least 1 ms ahead: a past time would skip the event "expired". */
        expires_ms = queue->expires_ms > run->now_ms ? queue->expires_ms : run->now_ms + 1;
    struct myco_buf error = {0}; /* Discarded: after an error, the key keeps its expiry time. */
    if (redis_set_expiry(&(struct redis_call){.run = run, .out = &error}, key, &entry, expires_ms))
        queue->postponed_ms = has_ready_waiter ? expires_ms : 0;
    myco_buf_free(&error);
}

void redis_waiters_delay_reserved_expiry(struct redis_run *run)
{
    const struct myco_write *write;
    if (run->is_atomic)
        for (uint32_t i = 0; i < run->pending.write_count; i++)
            postpone_or_restore_key_expiry(run, run->pending.writes[i].key);
    else
        for (uint32_t cursor = 0;
             !run->status && (write = redis_pending_next(&run->pending, &cursor));)
            if (write->expires_ms) postpone_or_restore_key_expiry(run, write->key);
}

/* Returns whether to hide WRONGTYPE. As in Valkey, a blocked client gets it only when woken. */
static bool should_hide_wrongtype(
    struct redis_run *run, const struct request *blocked, struct myco_slice reply)
{
    if (!blocked->has_waited || blocked->command == REDIS_DO_xreadgroup ||
        myco_key_compare(reply, myco_str("-" REDIS_WRONGTYPE "\r\n")) != 0)
        return false;
    for (uint32_t i = 0; i < blocked->source_key_count; i++) {
        struct waiter waiter = redis_waiter_for(blocked, i);
        struct redis_entry entry;
        if (redis_lookup(run, request_key(blocked, i), &entry) &&
            redis_waiter_available_count(run, entry.container, &waiter))
            return false;
    }
    return true;
}

void redis_do_awaiting(struct redis_call *call)
{
    struct request blocked;
    size_t reply_start = call->out->size;
    if (!redis_parse_blocked_request(call->argc, call->arguments, &blocked)) {
        myco_resp_error(call->out, REDIS_ERR_SYNTAX);
        return;
    }
    redis_run_nested_command(call->run, call->out, blocked.argument_count, blocked.arguments);
    if (call->run->status || call->out->failed) return;
    if (should_hide_wrongtype(call->run, &blocked,
            myco_bytes(call->out->data + reply_start, call->out->size - reply_start))) {
        call->out->size = reply_start;
        myco_resp_null_array(call->out, call->run->resp_version);
    }
    const uint8_t *reply = call->out->data + reply_start;
    if (reply[0] == '_' || reply[1] == '-') {
        enqueue_waiter_on_all_keys(call->run, &blocked);
        return;
    }
    dequeue_waiter(call->run, &blocked, reply[0] != '-');
    for (uint32_t i = 0; i < blocked.source_key_count; i++)
        postpone_or_restore_key_expiry(call->run, request_key(&blocked, i));
}

void redis_do_unawait(struct redis_call *call)
{
    struct request blocked_request;
    if (!redis_parse_blocked_request(call->argc, call->arguments, &blocked_request)) {
        myco_resp_error(call->out, REDIS_ERR_SYNTAX);
        return;
    }
    dequeue_waiter(call->run, &blocked_request, false);
    myco_resp_text(call->out, "OK");
}

/* Returns the collection at `key`, as this request's next command would see it, or NULL. */
static const struct myco_container *find_collection(struct redis_run *run, struct myco_slice key)
{
    struct myco_table_item item;
    struct redis_entry entry;
    if (redis_pending_find(&run->pending, key)) /* A transaction may pop what it has pushed. */
        return !run->is_atomic && redis_lookup(run, key, &entry) ? entry.container : NULL;
    bool has_key = run->may_write
                       ? redis_core.find_latest(run->host->core, run->shard.replica, key, &item)
                       : redis_core.peek(run->host->core, run->shard.replica, key, &item);
    return has_key ? item.container : NULL;
}

/* Returns whether a command is typical of a producer: it may add elements or renew a TTL. */
static bool is_producer_command(const struct request *request)
{
    enum redis_command command = request->command;
    int64_t ttl_ms;
    if (command == REDIS_DO_expire || command == REDIS_DO_pexpire)
        return myco_resp_number(request->arguments[2], &ttl_ms) &&
               ttl_ms >= (command == REDIS_DO_expire ? CLAIM_TIMEOUT_MS / 1000 : CLAIM_TIMEOUT_MS);
    return command == REDIS_DO_lpush || command == REDIS_DO_rpush || command == REDIS_DO_zadd ||
           command == REDIS_DO_xadd || command == REDIS_DO_eval || command == REDIS_DO_evalsha ||
           command == REDIS_DO_fcall;
}

/* Returns the MAXLEN of an XADD, or UINT64_MAX. */
static uint64_t xadd_maxlen(const struct request *request)
{
    if (request->command != REDIS_DO_xadd) return UINT64_MAX;
    const struct myco_slice *option = request->arguments + 2;
    int64_t max_length;
    if (request->argument_count > 5 && redis_is_word(*option, "nomkstream")) option++;
    bool has_limit =
        redis_is_word(*option, "maxlen") &&
        (myco_resp_number(option[1], &max_length) || myco_resp_number(option[2], &max_length));
    return has_limit ? (uint64_t)max_length : UINT64_MAX;
}

/* Returns whether a request may overtake a busy key's blocked clients, since strict order would
 * serve one element per commit. A producer may, unless it trims unread entries or would starve a
 * delayed command. A new consumer may if there are more elements than blocked clients. */
static bool may_overtake_waiters(const struct redis_blocked_clients *waiters, struct queue *queue,
    const struct request *request, uint64_t available)
{
    if (!request->ticket && (!is_producer_command(request) || xadd_maxlen(request) <= available))
        queue->last_delayed_round = waiters->retry_round + 1;
    if (!is_hot_key(queue)) return false;
    if (!request->ticket) return queue->last_delayed_round != waiters->retry_round + 1;
    return available > queue->waiters.count && !myco_map_get(&queue->waiters, request->ticket);
}

/* Returns whether the request must wait for a client blocked on this key. A node retries only its
 * oldest client, so that one goes ahead of the node's others even if a failover unqueued it. */
static bool must_wait(struct redis_run *run, struct queue *queue, const struct request *request)
{
    /* XREAD waits only to be rerun with write access, so that it can undo a postponed expiry. */
    if (request->ticket && request->command == REDIS_DO_xread)
        return !run->may_write && queue->postponed_ms;
    /* XACK, XDEL etc. never wait on a busy stream, because consumers send one for every entry. */
    if (is_hot_key(queue) && request_is_for_streams(request) && request->command != REDIS_DO_xadd)
        return false;
    const struct myco_container *container = find_collection(run, queue->key);
    if (container && !run->may_write && has_uncommitted_pop(queue, run->shard.shard)) return true;
    struct waiter *first = first_ready_waiter(run, queue, container, request);
    if (!first) return false;
    if (first->node == request->node && request->ticket_number <= first->ticket_number) {
        first->claim_by_ms = 0;
        return false;
    }
    uint64_t now_ms = myco_now_ms(run->host->env);
    uint64_t available_count = redis_waiter_available_count(run, container, first);
    if (!first->claim_by_ms)
        first->claim_by_ms = now_ms + CLAIM_TIMEOUT_MS;
    else if (now_ms >= first->claim_by_ms)
        remove_node_waiters(run->instance, queue, first->node);
    return !may_overtake_waiters(&run->instance->waiters, queue, request, available_count);
}

/* Returns whether a linked key is about to wake a client that would then change this key. */
static bool has_reserved_link(
    struct redis_run *run, struct queue *queue, const struct request *request, unsigned depth)
{
    struct redis_blocked_clients *waiters = &run->instance->waiters;
    uint64_t linked_key_hash;
    if (is_hot_key(queue) || depth == BLMOVE_CHAIN_LENGTH_MAX) return false;
    for (uint32_t cursor = 0; myco_map_next(&queue->linked_keys, &cursor, &linked_key_hash);) {
        struct queue *source = myco_map_get(&waiters->queues_by_key, linked_key_hash);
        if (!source || is_hot_key(source) || source->last_search_id == waiters->search_id) continue;
        source->last_search_id = waiters->search_id;
        if (must_wait(run, source, request) ||
            (source->is_move_destination && has_reserved_link(run, source, request, depth + 1)))
            return true;
    }
    return false;
}

/* Returns whether the request must wait. Clients wait only for earlier ones, so none deadlock. */
static bool should_block(struct redis_run *run, const struct request *request)
{
    for (uint32_t i = 0; i < request->source_key_count; i++) {
        struct queue *queue = find_queue(run, request_key(request, i));
        if (!queue || !must_wait(run, queue, request)) continue;
        if (request->ticket) enqueue_waiter_on_all_keys(run, request);
        return true;
    }
    run->instance->waiters.search_id++;
    for (uint32_t i = 0; i < request->source_key_count && !request->has_waited; i++) {
        struct queue *queue = find_queue(run, request_key(request, i));
        if (!queue || myco_map_get(&queue->waiters, request->ticket)) continue;
        if (has_reserved_link(run, queue, request, 0)) return true;
        /* Forget any postponed expiry, so that it does not replace one this write sets. */
        if (!request->ticket && redis_specs[request->command].flags & REDIS_WRITE)
            queue->postponed_ms = 0;
    }
    return false;
}

bool redis_must_wait_for_blocked(struct redis_run *run, enum redis_command command, uint32_t count,
    const struct myco_slice *arguments)
{
    struct request request = {.command = command, .argument_count = count, .arguments = arguments};
    if (run->long_run || command == REDIS_COMMAND_COUNT || !redis_is_arity_valid(command, count))
        return false;
    sweep_waiter_queues(run->instance);
    if (command == REDIS_DO_awaiting)
        return redis_parse_blocked_request(count, arguments, &request) &&
               should_block(run, &request);
    request.keys = redis_keys_of(command, arguments, count);
    request.source_key_count = redis_keys_count(request.keys);
    return should_block(run, &request);
}

/* Runs a delayed request again if `status` is 0, and otherwise fails it with that status. */
static void unpark_request(
    struct redis_instance *instance, struct parked_request *parked, int status)
{
    struct core_token *token = redis_core.take_token(instance->host.core, parked->token);
    struct core_shard shard;
    if (token) {
        if (!status) status = redis_core.open_primary(instance->host.core, parked->septum, &shard);
        if (!status)
            status = redis_serve(
                instance, &shard, myco_buf_as_slice(&parked->commands), parked->flags, token);
        if (status)
            redis_core.respond(
                token, &(struct myco_result){.status = status, .message = myco_strerror(status)});
    }
    myco_free(token);
    myco_buf_free(&parked->commands);
    myco_free(parked);
}

/* Reruns or fails all delayed requests. Those that are delayed again keep their order. */
static void rerun_or_fail_delayed_requests(struct redis_instance *instance, int status)
{
    struct myco_map requests = instance->waiters.parked_requests;
    instance->waiters.parked_requests = (struct myco_map){0};
    instance->waiters.retry_round++;
    MYCO_MAP_EACH (struct parked_request, parked, &requests)
        unpark_request(instance, parked, status);
    myco_map_free(&requests);
}

static void on_retry_timer(void *instance)
{
    rerun_or_fail_delayed_requests(instance, 0);
}

static bool is_read_only(struct myco_slice commands)
{
    struct myco_resp_reader reader = myco_resp_trusted_reader();
    while (commands.size && myco_resp_read(&reader, commands) == MYCO_RESP_COMMAND) {
        const char *from = commands.data;
        enum redis_command command =
            redis_find_command(myco_bytes(from + reader.arguments->offset, reader.arguments->size));
        if (command == REDIS_COMMAND_COUNT || redis_specs[command].flags & REDIS_WRITE) break;
        commands = myco_bytes(from + reader.offset, commands.size - reader.offset);
        myco_resp_reader_reset(&reader);
    }
    myco_resp_reader_free(&reader);
    return !commands.size;
}

int redis_waiters_park(struct redis_instance *instance, const struct core_shard *shard,
    struct myco_slice commands, unsigned flags, const struct core_token *token)
{
    struct redis_blocked_clients *waiters = &instance->waiters;
    if (instance->is_closing) return MYCO_EUNAVAILABLE;
    struct parked_request *parked = myco_alloc(sizeof *parked);
    myco_buf_bytes(&parked->commands, commands.data, commands.size);
    if (!parked->commands.failed) parked->token = redis_core.hold_token(instance->host.core, token);
    if (!parked->token) {
        int status = parked->commands.failed ? MYCO_ENOMEM : MYCO_EUNAVAILABLE;
        myco_buf_free(&parked->commands);
        myco_free(parked);
        return status;
    }
    /* A delayed read uses the latest writes, and replies once they commit. It could starve on the
     * committed state, where a busy key may always hold an element reserved for a client. */
    bool read_only = flags & MYCO_REDIS_READS && is_read_only(commands);
    parked->septum = shard->septum;
    parked->flags = read_only ? flags & ~MYCO_REDIS_READS : flags;
    myco_map_put(&waiters->parked_requests, parked->token, parked);
    if (!waiters->has_timer)
        myco_timer_init(&waiters->retry_timer, instance->host.env, on_retry_timer, instance);
    waiters->has_timer = true;
    if (read_only || !myco_timer_active(&waiters->retry_timer))
        myco_timer_start(&waiters->retry_timer, read_only ? 0 : RETRY_DELAY_MS, 0);
    return 0;
}

void redis_waiters_close(struct redis_instance *instance)
{
    struct redis_blocked_clients *waiters = &instance->waiters;
    uint64_t hash;
    if (waiters->has_timer) myco_timer_stop(&waiters->retry_timer);
    rerun_or_fail_delayed_requests(instance, MYCO_EUNAVAILABLE);
    for (uint32_t cursor = 0; myco_map_next(&waiters->queues_by_key, &cursor, &hash);)
        remove_queue(waiters, hash);
    myco_map_free(&waiters->queues_by_key);
}
