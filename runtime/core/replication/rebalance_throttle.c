/* Paces moves: transfers of whole shards from this node's primaries to new replicas. They go in
 * small chunks, to hardly delay reads and writes. The `balance` policy limits their concurrency,
 * byte rate and share of the loop's time.
 *
 * A shard calls core_move_allowance_bytes() before each chunk, to get a slot and then bytes from a
 * token bucket. Under-replicated shards go first, then the policy's order of septa decides, then
 * the smaller size. Concurrent writes, and the extra scanning that they trigger
 * (store/shard_streaming_snapshot.c), count as replication and are not paced. */

#include "consensus/state/policy_msgpack.h"
#include "core/member/member.h"
#include "core/replication/replication_internal.h"
#include "core/serve/memory_pressure.h"
#include "core/shards/active_replicas.h"

#define URGENT_LOOP_SHARE_FACTOR    5 /* Multiplies the loop time for an under-replicated shard. */
#define LOOP_TIME_PERCENT_MAX       50
#define STEP_BUDGET_NS_MIN          100000 /* The smallest time budget of one transfer step. */
#define IDLE_PAUSE_MS               5      /* The pause after a step that took no time. */
#define PAUSE_MS_MAX                1000 /* The duration of a step includes any stall of the machine. */
#define STEP_BYTES_MAX              (256u * 1024)
#define CHUNK_BYTES_MIN             (8u * 1024)
#define UNTHROTTLED_TABLE_BYTES_MAX (32u * 1024) /* Smaller tables bypass the concurrency limit. */

struct core_moves {
    struct myco_core *core;
    const struct core_transfer_limits *limits; /* Brought up to date at each step. */
    struct myco_timer pacing_timer;
    struct myco_list queue, active; /* Replicas to transfer, linked by `transfer_link`. */
    uint32_t active_count;
    uint64_t budget_bytes, refilled_ns;
    uint64_t slice_bytes, slice_ns; /* The most bytes per step, and the time they should take. */
};

struct move_rank {
    bool is_rebalance; /* The shard already has all its replicas. */
    uint32_t septum_rank;
    uint64_t table_bytes;
};

static struct move_rank rank_of(const struct core_moves *moves, const struct core_replica *replica)
{
    const struct myco_septum_record *septum = core_septum_of(replica);
    const struct myco_replica_set *set = myco_shard_replica_set(replica->shard);
    struct move_rank rank = {.table_bytes = myco_table_bytes(myco_shard_table(replica->shard))};
    rank.is_rebalance = septum && set->in_sync_count >= septum->options.replica_count;
    while (rank.septum_rank < moves->limits->ordered_septum_count &&
           moves->limits->septum_ids_by_priority[rank.septum_rank] != replica->septum)
        rank.septum_rank++;
    return rank;
}

static bool ranks_before(const struct move_rank *a, const struct move_rank *b)
{
    if (a->is_rebalance != b->is_rebalance) return b->is_rebalance;
    if (a->septum_rank != b->septum_rank) return a->septum_rank < b->septum_rank;
    return a->table_bytes < b->table_bytes;
}

/* Returns whether the transfer may never end, for example because its target's disk is full. */
static bool has_unfit_target(const struct core_replica *replica)
{
    struct myco_full_sync_status syncs[2 * MYCO_REPLICAS_MAX];
    size_t count = myco_shard_list_full_syncs(replica->shard, syncs, 2 * MYCO_REPLICAS_MAX);
    for (size_t i = 0; i < count; i++)
        if (core_member_placement_fitness(syncs[i].node, replica->core) >= MYCO_UNFIT) return true;
    return false;
}

static struct core_replica *pick_next_move(struct core_moves *moves, bool needs_fit_target)
{
    struct core_replica *best_replica = NULL;
    struct move_rank best_rank = {0};
    MYCO_LIST_EACH_OF (struct core_replica, replica, &moves->queue, replication.transfer_link) {
        if (!myco_shard_list_full_syncs(replica->shard, NULL, 0)) {
            myco_list_remove(&replica->replication.transfer_link); /* It is no longer needed. */
            continue;
        }
        struct move_rank rank = rank_of(moves, replica);
        if (best_replica && !ranks_before(&rank, &best_rank)) continue;
        if (needs_fit_target && has_unfit_target(replica)) continue;
        best_replica = replica;
        best_rank = rank;
    }
    return best_replica;
}

static void refill_transfer_budget(struct core_moves *moves)
{
    uint64_t now_ns = myco_now_ns(moves->core->env), elapsed_ns = now_ns - moves->refilled_ns;
    if (elapsed_ns > 1000000000) elapsed_ns = 1000000000;
    moves->budget_bytes += moves->limits->bytes_per_s * (elapsed_ns / 1000) / 1000000;
    if (moves->budget_bytes > moves->slice_bytes) moves->budget_bytes = moves->slice_bytes;
    moves->refilled_ns = now_ns;
}

/* Adapts the bytes per step to its duration, because small items take much longer per byte. */
static void adapt_step_size(struct core_moves *moves, uint64_t spent, uint64_t duration_ns)
{
    if (duration_ns > moves->slice_ns)
        moves->slice_bytes -= moves->slice_bytes / 4;
    else if (spent >= moves->slice_bytes / 2 && duration_ns < moves->slice_ns / 2)
        moves->slice_bytes += moves->slice_bytes / 4;
    if (moves->slice_bytes < CHUNK_BYTES_MIN) moves->slice_bytes = CHUNK_BYTES_MIN;
    if (moves->slice_bytes > STEP_BYTES_MAX) moves->slice_bytes = STEP_BYTES_MAX;
}

static uint64_t transfer_loop_time_percent(const struct core_moves *moves)
{
    uint64_t urgent_percent =
        (uint64_t)moves->limits->loop_time_percent_max * URGENT_LOOP_SHARE_FACTOR;
    if (moves->limits->loop_time_percent_max >= LOOP_TIME_PERCENT_MAX)
        return moves->limits->loop_time_percent_max;
    if (moves->core->leaving) return LOOP_TIME_PERCENT_MAX; /* Full speed: shutdown is waiting. */
    MYCO_LIST_EACH_OF (struct core_replica, replica, &moves->active, replication.transfer_link)
        if (!rank_of(moves, replica).is_rebalance)
            return min_u64(urgent_percent, LOOP_TIME_PERCENT_MAX);
    return moves->limits->loop_time_percent_max;
}

static void start_transfer(struct core_moves *moves, struct core_replica *replica)
{
    myco_list_move(&moves->active, &replica->replication.transfer_link);
    replica->replication.has_transfer_slot = true;
    moves->active_count++;
}

/* Transfers to unfit nodes do not count as concurrent, or they could hold all slots permanently.
 * To limit their buffers, one starts only if no other is active. */
static void assign_transfer_slots(struct core_moves *moves)
{
    uint32_t unfit_count = 0;
    MYCO_LIST_EACH_OF (struct core_replica, replica, &moves->active, replication.transfer_link) {
        unfit_count += has_unfit_target(replica);
        if (!myco_shard_list_full_syncs(replica->shard, NULL, 0)) core_move_release_slot(replica);
    }
    struct core_replica *next;
    while (moves->active_count - unfit_count < moves->limits->concurrency &&
           (next = pick_next_move(moves, unfit_count > 0))) {
        start_transfer(moves, next);
        unfit_count += has_unfit_target(next);
    }
}

static void pace_moves(void *data)
{
    struct core_moves *moves = data;
    uint64_t started_ns = myco_now_ns(moves->core->env);
    moves->limits = core_transfer_limits(moves->core);
    assign_transfer_slots(moves);
    refill_transfer_budget(moves);
    MYCO_METRIC_SET(moves->core->env->metrics, MOVES, moves->active_count);
    if (myco_list_empty(&moves->active)) {
        if (myco_list_empty(&moves->queue)) myco_timer_stop(&moves->pacing_timer);
        return;
    }
    /* Resume all transfers, then rotate the list, so that each goes first equally often. */
    struct myco_list *first_link = moves->active.next;
    uint64_t budget_before = moves->budget_bytes;
    MYCO_LIST_EACH_OF (struct core_replica, moving, &moves->active, replication.transfer_link)
        myco_shard_resume_full_syncs(moving->shard);
    uint64_t duration_ns = myco_now_ns(moves->core->env) - started_ns,
             share = transfer_loop_time_percent(moves);
    moves->slice_ns = share * 10000 > STEP_BUDGET_NS_MIN ? share * 10000 : STEP_BUDGET_NS_MIN;
    adapt_step_size(moves, budget_before - moves->budget_bytes, duration_ns);
    uint64_t pause_ms = duration_ns ? duration_ns * 100 / share / 1000000 + 1 : IDLE_PAUSE_MS;
    if (pause_ms > PAUSE_MS_MAX) pause_ms = PAUSE_MS_MAX;
    myco_timer_start(&moves->pacing_timer, pause_ms, IDLE_PAUSE_MS);
    if (moves->active.next != first_link) return;
    myco_list_move(&moves->active, first_link);
}

size_t core_move_allowance_bytes(void *data)
{
    struct core_replica *replica = data;
    struct core_moves *moves = replica->core->replication->moves;
    /* A leaving node does not copy a shard if an existing replica can take it over. */
    if (replica->core->leaving && core_replica_has_successor(replica->core, replica)) return 0;
    if (!replica->core->leaving && myco_progress_backoff_ms(replica->core->progress,
                                       MYCO_LOOP_MOVES, replica->journal_stream)) {
        core_move_release_slot(
            replica); /* Frees its transfer slot for others while it backs off. */
        return 0;
    }
    if (!myco_timer_active(&moves->pacing_timer))
        myco_timer_start(&moves->pacing_timer, 0, IDLE_PAUSE_MS);
    if (!replica->replication.has_transfer_slot &&
        myco_table_bytes(myco_shard_table(replica->shard)) < UNTHROTTLED_TABLE_BYTES_MAX)
        start_transfer(moves, replica);
    if (!replica->replication.has_transfer_slot) {
        if (myco_list_empty(&replica->replication.transfer_link))
            myco_list_append(&moves->queue, &replica->replication.transfer_link);
        return 0;
    }
    bool needs_memory = myco_table_count(myco_shard_table(replica->shard)) > 0;
    if (moves->budget_bytes < CHUNK_BYTES_MIN ||
        (needs_memory && core_memory_pauses_transfer(replica)))
        return 0;
    size_t share_bytes = moves->budget_bytes / moves->active_count;
    size_t allowed_bytes = share_bytes > CHUNK_BYTES_MIN ? share_bytes : CHUNK_BYTES_MIN;
    moves->budget_bytes -= allowed_bytes;
    MYCO_METRIC_ADD(replica->core->env->metrics, MOVED_BYTES, allowed_bytes);
    return allowed_bytes;
}

/* Packs one map for each reason why the shard's transfers are delayed. Returns their number. */
static uint32_t pack_transfer_delays(struct core_replica *replica,
    const struct myco_septum_record *septum, struct myco_space_ledger *ledger, msgpack_packer *pack)
{
    struct myco_full_sync_status moves[2 * MYCO_REPLICAS_MAX];
    struct myco_err err = {0};
    size_t move_count = myco_shard_list_full_syncs(replica->shard, moves, 2 * MYCO_REPLICAS_MAX);
    uint32_t obstacle_count = 0;
    for (const struct myco_full_sync_status *move = moves; move < moves + move_count; move++) {
        if (!move->is_throttling_writes && !move->restart_count) continue;
        msgpack_pack_map(pack, 7);
        myco_pack_key_str(pack, "septum", septum->name);
        myco_pack_key_u64(pack, "hypha", replica->index);
        myco_pack_key_str(pack, "reason", move->is_throttling_writes ? "throttles" : "restarts");
        myco_pack_key_str(pack, "to", core_member_name_or(replica->core, move->node, ""));
        myco_pack_key_u64(pack, "write_rate", move->write_rate);
        myco_pack_key_u64(pack, "send_rate", move->send_rate);
        myco_pack_key_u64(pack, "restarts", move->restart_count);
        obstacle_count++;
    }
    if (myco_ledger_plan_replacement(ledger, septum, replica->index, 0, &err) == 0)
        return obstacle_count;
    msgpack_pack_map(pack, 4);
    myco_pack_key_str(pack, "septum", septum->name);
    myco_pack_key_u64(pack, "hypha", replica->index);
    myco_pack_key_str(pack, "reason", "no_space");
    myco_pack_key_str(pack, "message", err.message);
    return obstacle_count + 1;
}

void core_moves_pack_delay_reasons(struct myco_core *core, msgpack_packer *pack)
{
    struct myco_space_ledger ledger = {.controller = core->controller};
    struct myco_buf entries = {0};
    msgpack_packer entries_packer;
    uint32_t obstacle_count = 0;
    myco_pack_init(&entries_packer, &entries);
    MYCO_MAP_EACH (struct core_replica, replica, &core->replicas) {
        const struct myco_septum_record *septum = core_septum_of(replica);
        if (septum && core_replica_is_primary(replica))
            obstacle_count += pack_transfer_delays(replica, septum, &ledger, &entries_packer);
    }
    msgpack_pack_array(pack, entries.failed ? 0 : obstacle_count);
    if (obstacle_count && !entries.failed) /* The buffer behind the packer records a failure. */
        (void)pack->callback(pack->data, (char *)entries.data, entries.size);
    myco_buf_free(&entries);
    myco_ledger_free(&ledger);
}

void core_transfer_on_lag(const struct myco_full_sync_status *move, void *data)
{
    const struct core_replica *replica = data;
    const struct myco_septum_record *septum = core_septum_of(replica);
    if (!move->is_throttling_writes)
        myco_progress_record_action(replica->core->progress, MYCO_LOOP_MOVES,
            replica->journal_stream, septum ? septum->name : "");
    MYCO_WARN(replica->core->env->log, "mycel",
        move->is_throttling_writes
            ? "writes to a shard are being slowed down, because its new replica cannot receive "
              "them any faster"
            : "the copy of a shard starts again, because the replica was interrupted or fell too "
              "far behind",
        "septum=%s hypha=%u to=%s written_bytes_per_s=%llu sent_bytes_per_s=%llu restarts=%u",
        septum ? septum->name : "", replica->index,
        core_member_name_or(replica->core, move->node, ""), (unsigned long long)move->write_rate,
        (unsigned long long)move->send_rate, move->restart_count);
}

static bool awaits_joining_replica(const struct core_replica *replica)
{
    const struct myco_replica_set *set = myco_shard_replica_set(replica->shard);
    for (uint8_t i = 0; set->primary == replica->core->identity.id && i < set->joining_count; i++)
        if (core_member_is_running(replica->core, set->joining[i].node)) return true;
    return false;
}

/* Reports the progress of all transfers together, since one shard may wait long without a stall. */
void core_moves_record_progress(struct myco_core *core)
{
    const struct myco_septum_record *septum = NULL;
    uint64_t sent =
        __atomic_load_n(&core->env->metrics->values[MYCO_METRIC_MOVED_BYTES], __ATOMIC_RELAXED);
    CORE_EACH_ACTIVE (replica, core)
        if (!septum && awaits_joining_replica(replica)) septum = core_septum_of(replica);
    myco_progress_record_wait(core->progress, MYCO_LOOP_MOVES, 0, septum ? septum->name : "",
        septum ? UINT64_MAX - sent : 0);
}

void core_move_release_slot(struct core_replica *replica)
{
    if (replica->replication.has_transfer_slot) replica->core->replication->moves->active_count--;
    replica->replication.has_transfer_slot = false;
    myco_list_remove(&replica->replication.transfer_link);
}

void core_moves_open(struct myco_core *core)
{
    struct core_moves *moves = core->replication->moves = myco_alloc(sizeof *moves);
    moves->core = core;
    moves->limits = &core->shards->transfer_limits;
    moves->slice_bytes = CHUNK_BYTES_MIN;
    myco_list_init(&moves->queue);
    myco_list_init(&moves->active);
    myco_timer_init(&moves->pacing_timer, core->env, pace_moves, moves);
}

void core_moves_close(struct myco_core *core)
{
    if (core->replication->moves) myco_timer_stop(&core->replication->moves->pacing_timer);
    myco_free(core->replication->moves);
    core->replication->moves = NULL;
}
