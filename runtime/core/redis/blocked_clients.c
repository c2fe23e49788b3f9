/* Queues of blocked clients at a primary, and the requests that are parked behind them. */
#include "core/redis/blocked_clients.h"

#include "base/hash.h"
#include "base/mem.h"
#include "core/redis/redis.h"
#include "core/redis/script_cache.h"
#include "core/serve/serve.h"
#include "core/shards/replicas.h"
#include "store/container.h"

#define CLAIM_MS    1000 /* for a client's node to claim a reserved key */
#define BUSY_SERVED 16   /* clients that a key serves between two sweeps */
#define SWEEP_MS    1000
#define RETRY_MS    20             /* for parked requests, if no client is served meanwhile */
#define WAITERS_MAX (1024u * 1024) /* Further clients still wait, but without a reservation. */
#define WRAPPER     3              /* arguments in front of the blocking command */

struct waiter {
    uint64_t node;
    int64_t number; /* ascending on each node */
    enum myco_type type;
};

struct queue {
    struct myco_map waiters; /* by ticket, the oldest first */
    uint64_t septum, epoch;
    uint64_t served_offset; /* of the log record with the last pop */
    uint64_t reserved_for, reserved_ms;
    unsigned served, served_before; /* since the last sweep, and in the period before it */
    uint64_t held_in;               /* 1 + the last round in which it held a command strictly */
};

struct parked {
    uint64_t septum, token;
    struct myco_buf commands;
    unsigned flags;
};

/* A blocking command, unwrapped. */
struct blocked {
    uint64_t node, ticket;
    int64_t number;
    enum myco_type type;
    uint32_t count;
    const struct myco_slice *arguments;
    struct redis_keys keys; /* that it takes from */
};

static bool unwrap(uint32_t count, const struct myco_slice *arguments, struct blocked *blocked)
{
    int64_t node, number;
    if (count <= WRAPPER || !myco_resp_number(arguments[1], &node) ||
        !myco_resp_number(arguments[2], &number))
        return false;
    enum redis_command command = redis_find_command(arguments[WRAPPER]);
    if (command == REDIS_COMMAND_COUNT || !(redis_names[command].flags & REDIS_WAITS) ||
        !redis_arity_fits(command, count - WRAPPER))
        return false;
    *blocked = (struct blocked){.node = (uint64_t)node,
        .number = number,
        .ticket = myco_hash_mix((uint64_t)node, (uint64_t)number),
        .type = redis_names[command].name[1] == 'z' ? MYCO_TYPE_SORTED : MYCO_TYPE_LIST,
        .count = count - WRAPPER,
        .arguments = arguments + WRAPPER,
        .keys = redis_keys_of(command, arguments + WRAPPER, count - WRAPPER)};
    if (command == REDIS_DO_blmove || command == REDIS_DO_brpoplpush) blocked->keys.count = 1;
    return true;
}

/* ── Queues ── */

static uint64_t hash_of(const struct redis_run *run, struct myco_slice key)
{
    return myco_hash_mix(myco_hash(key.data, key.size), run->copy->septum);
}

static void remove_waiter(struct redis_waiters *all, struct queue *queue, uint64_t ticket)
{
    struct waiter *waiter = myco_map_del(&queue->waiters, ticket);
    all->count -= waiter != NULL;
    myco_free(waiter);
}

static void remove_queue(struct redis_waiters *all, uint64_t hash)
{
    struct queue *queue = myco_map_del(&all->queues, hash);
    all->count -= queue->waiters.count;
    MYCO_MAP_EACH (struct waiter, waiter, &queue->waiters) myco_free(waiter);
    myco_map_free(&queue->waiters);
    myco_free(queue);
}

/* Removes the clients of `node`, and those of all unreachable nodes. */
static void remove_absent(struct myco_core *core, struct queue *queue, uint64_t node)
{
    const struct waiter *waiter;
    uint64_t ticket;
    for (uint32_t at = 0; (waiter = myco_map_next(&queue->waiters, &at, &ticket));)
        if (waiter->node == node ||
            (waiter->node != core->identity.id && !core_is_up(core, waiter->node)))
            remove_waiter(&core->scripts->waiters, queue, ticket);
}

static bool has_uncommitted_pop(const struct queue *queue, const struct myco_hypha *hypha)
{
    uint64_t committed = myco_hypha_committed(hypha);
    return committed < queue->served_offset && committed < myco_hypha_offset(hypha);
}

static void sweep(struct myco_core *core)
{
    struct redis_waiters *all = &core->scripts->waiters;
    uint64_t now_ms = myco_now_ms(core->env), hash;
    struct queue *queue;
    if (now_ms < all->swept_ms + SWEEP_MS) return;
    all->swept_ms = now_ms;
    for (uint32_t at = 0; (queue = myco_map_next(&all->queues, &at, &hash));) {
        const struct core_hypha *copy = core_hypha_find(core, queue->septum, 0);
        queue->served_before = queue->served;
        queue->served = 0;
        remove_absent(core, queue, 0);
        if (!copy || myco_hypha_epoch(copy->hypha) != queue->epoch ||
            (!queue->waiters.count && !queue->served_before &&
                !has_uncommitted_pop(queue, copy->hypha)))
            remove_queue(all, hash);
    }
}

static void enqueue(struct redis_run *run, struct myco_slice key, const struct blocked *blocked)
{
    struct redis_waiters *all = &run->core->scripts->waiters;
    struct queue *queue = myco_map_get(&all->queues, hash_of(run, key));
    if (all->count >= WAITERS_MAX || run->core->scripts->closing) return;
    if (!queue) {
        queue = myco_alloc(sizeof *queue);
        queue->septum = run->copy->septum;
        queue->epoch = myco_hypha_epoch(run->copy->hypha);
        myco_map_put(&all->queues, hash_of(run, key), queue);
    }
    if (myco_map_get(&queue->waiters, blocked->ticket)) return;
    struct waiter waiter = {blocked->node, blocked->number, blocked->type};
    myco_map_put(&queue->waiters, blocked->ticket, myco_memdup(&waiter, sizeof waiter));
    all->count++;
}

static void enqueue_all(struct redis_run *run, const struct blocked *blocked)
{
    for (uint32_t i = 0; i < blocked->keys.count; i++)
        enqueue(run, blocked->arguments[redis_keys_at(blocked->keys, i)], blocked);
}

static void dequeue(struct redis_run *run, const struct blocked *blocked, bool was_served)
{
    struct redis_waiters *all = &run->core->scripts->waiters;
    for (uint32_t i = 0; i < blocked->keys.count; i++) {
        struct myco_slice key = blocked->arguments[redis_keys_at(blocked->keys, i)];
        struct queue *queue = myco_map_get(&all->queues, hash_of(run, key));
        if (!queue || !myco_map_get(&queue->waiters, blocked->ticket)) continue;
        if (all->parked.count) myco_timer_start(&all->retry, 0, 0);
        remove_waiter(all, queue, blocked->ticket);
        queue->served += was_served;
        if (was_served) queue->served_offset = myco_hypha_offset(run->copy->hypha) + 1;
    }
}

void redis_do_awaiting(struct redis_call *call)
{
    struct blocked blocked;
    size_t start = call->out->size;
    if (!unwrap(call->count, call->arguments, &blocked)) {
        myco_resp_error(call->out, REDIS_SYNTAX);
        return;
    }
    redis_run_call(call->run, call->out, blocked.count, blocked.arguments);
    if (call->run->status || call->out->failed) return;
    const uint8_t *reply = call->out->data + start;
    if (reply[0] == '-') return; /* The client's node decides whether an error ends the wait. */
    if (reply[0] == '_' || reply[1] == '-')
        enqueue_all(call->run, &blocked);
    else
        dequeue(call->run, &blocked, true);
}

void redis_do_unawait(struct redis_call *call)
{
    struct blocked blocked;
    if (!unwrap(call->count, call->arguments, &blocked)) {
        myco_resp_error(call->out, REDIS_SYNTAX);
        return;
    }
    dequeue(call->run, &blocked, false);
    myco_resp_text(call->out, "OK");
}

/* ── Reservations ── */

/* Returns the collection that a command of this run would see, or NULL. */
static const struct myco_container *container_of(struct redis_run *run, struct myco_slice key)
{
    struct myco_table_item item;
    struct redis_entry entry;
    if (redis_draft_find(&run->draft, key)) /* A transaction sees its own elements. */
        return !run->atomic && redis_look(run, key, &entry) ? entry.container : NULL;
    bool found = run->writes ? core_limits_latest(run->core, run->copy, key, &item)
                             : core_limits_peek(run->core, run->copy, key, &item);
    return found ? item.container : NULL;
}

static bool is_producer(enum redis_command command)
{
    return command == REDIS_DO_lpush || command == REDIS_DO_rpush || command == REDIS_DO_zadd ||
           command == REDIS_DO_eval || command == REDIS_DO_evalsha || command == REDIS_DO_fcall;
}

/* Strict order would limit a key to one element for each commit. A busy key therefore admits
 * producers, and new consumers if there are elements to spare. It admits no producers while it
 * holds another command, which would otherwise never run. */
static bool admits(const struct redis_waiters *all, struct queue *queue, enum redis_command command,
    const struct blocked *own, const struct myco_container *container)
{
    if (command != REDIS_DO_awaiting && !is_producer(command)) queue->held_in = all->round + 1;
    if (queue->served < BUSY_SERVED && queue->served_before < BUSY_SERVED) return false;
    if (command != REDIS_DO_awaiting) return queue->held_in != all->round + 1;
    return container->count > queue->waiters.count && !myco_map_get(&queue->waiters, own->ticket);
}

/* A node retries only its oldest client, which may be missing from the queue after a failover. That
 * client therefore takes the turn of the node's younger clients. */
static bool is_reserved(struct redis_run *run, enum redis_command command, struct myco_slice key,
    const struct blocked *own)
{
    struct queue *queue = myco_map_get(&run->core->scripts->waiters.queues, hash_of(run, key));
    if (!queue) return false;
    const struct myco_container *container = container_of(run, key);
    if (container && !run->writes && has_uncommitted_pop(queue, run->copy->hypha)) return true;
    const struct waiter *first = NULL;
    uint64_t now_ms = myco_now_ms(run->core->env), ticket = 0;
    for (uint32_t at = 0; container && (first = myco_map_next(&queue->waiters, &at, &ticket));)
        if (first->type == container->type) break;
    if (!first || (first->node == own->node && own->number <= first->number)) {
        queue->reserved_for = 0;
        return false;
    }
    if (queue->reserved_for != ticket) {
        queue->reserved_for = ticket;
        queue->reserved_ms = now_ms;
    } else if (now_ms >= queue->reserved_ms + CLAIM_MS) {
        remove_absent(run->core, queue, first->node);
    }
    return !admits(&run->core->scripts->waiters, queue, command, own, container);
}

bool redis_waiters_go_first(struct redis_run *run, enum redis_command command, uint32_t count,
    const struct myco_slice *arguments)
{
    struct blocked blocked = {.arguments = arguments};
    if (run->long_run || command == REDIS_COMMAND_COUNT || !redis_arity_fits(command, count))
        return false;
    sweep(run->core);
    if (command != REDIS_DO_awaiting)
        blocked.keys = redis_keys_of(command, arguments, count);
    else if (!unwrap(count, arguments, &blocked))
        return false;
    bool must_wait = false;
    for (uint32_t i = 0; i < redis_keys_count(blocked.keys) && !must_wait; i++)
        must_wait =
            is_reserved(run, command, blocked.arguments[redis_keys_at(blocked.keys, i)], &blocked);
    if (must_wait && command == REDIS_DO_awaiting) enqueue_all(run, &blocked);
    return must_wait;
}

/* ── Parked requests ── */

/* Runs the request if `status` is 0, and fails it otherwise. */
static void unpark(struct myco_core *core, struct parked *parked, int status)
{
    struct core_token *token = myco_map_del(&core->serve->tokens, parked->token);
    struct core_hypha *copy = NULL;
    if (token && token->answered) {
        if (!status) status = core_serve_table(core, parked->septum, 0, &copy);
        if (!status)
            status = core_serve_redis(
                core, copy, myco_buf_as_slice(&parked->commands), parked->flags, token);
        if (status)
            token->answered(
                token, &(struct myco_result){.status = status, .message = myco_strerror(status)});
    }
    myco_free(token);
    myco_buf_free(&parked->commands);
    myco_free(parked);
}

/* Requests that are parked again keep their order. */
static void unpark_all(struct myco_core *core, int status)
{
    struct myco_map all = core->scripts->waiters.parked;
    core->scripts->waiters.parked = (struct myco_map){0};
    core->scripts->waiters.round++;
    MYCO_MAP_EACH (struct parked, parked, &all) unpark(core, parked, status);
    myco_map_free(&all);
}

static void retry(void *core)
{
    unpark_all(core, 0);
}

static bool only_reads(struct myco_slice commands)
{
    struct myco_resp_reader reader = {.argument_max = SIZE_MAX / 4,
        .command_max = SIZE_MAX / 4,
        .count_max = MYCO_RESP_ARGUMENTS_MAX};
    while (commands.size && myco_resp_read(&reader, commands) == MYCO_RESP_COMMAND) {
        const char *from = commands.data;
        enum redis_command command =
            redis_find_command(myco_bytes(from + reader.arguments->at, reader.arguments->size));
        if (command == REDIS_COMMAND_COUNT || redis_names[command].flags & REDIS_WRITE) break;
        commands = myco_bytes(from + reader.at, commands.size - reader.at);
        myco_resp_next(&reader);
    }
    myco_resp_reader_free(&reader);
    return !commands.size;
}

int redis_waiters_park(struct myco_core *core, struct core_hypha *copy, struct myco_slice commands,
    unsigned flags, const struct core_token *token)
{
    struct redis_waiters *all = &core->scripts->waiters;
    bool can_wait = token->op || token->node;
    if (!can_wait || core->scripts->closing) return MYCO_EUNAVAILABLE;
    struct parked *parked = myco_alloc(sizeof *parked);
    myco_buf_bytes(&parked->commands, commands.data, commands.size);
    if (parked->commands.failed) {
        myco_free(parked);
        return MYCO_ENOMEM;
    }
    /* The committed state of a busy queue may always hold a reserved element. A parked read
     * therefore looks at the latest writes, and its reply waits until they are committed. */
    bool reads = flags & MYCO_REDIS_READS && only_reads(commands);
    parked->septum = copy->septum;
    parked->flags = reads ? flags & ~MYCO_REDIS_READS : flags;
    parked->token = ++core->serve->next_token;
    if (token->number) *token->number = parked->token;
    myco_map_put(&core->serve->tokens, parked->token, myco_memdup(token, sizeof *token));
    myco_map_put(&all->parked, parked->token, parked);
    if (!all->has_timer) myco_timer_init(&all->retry, core->env, retry, core);
    all->has_timer = true;
    if (reads || !myco_timer_active(&all->retry))
        myco_timer_start(&all->retry, reads ? 0 : RETRY_MS, 0);
    return 0;
}

void redis_waiters_close(struct myco_core *core)
{
    struct redis_waiters *all = &core->scripts->waiters;
    uint64_t hash;
    if (all->has_timer) myco_timer_stop(&all->retry);
    unpark_all(core, MYCO_EUNAVAILABLE);
    for (uint32_t at = 0; myco_map_next(&all->queues, &at, &hash);) remove_queue(all, hash);
    myco_map_free(&all->queues);
}
