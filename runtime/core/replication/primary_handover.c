/* Hands primary roles to other running nodes, because this node is leaving, slow or out of disk
 * space, or because the placement prefers another node.
 *
 * The shard first stops taking writes. When none is pending and no replica holds a read lease, a
 * Raft command proposes the successor. Until that is applied, the shard serves nothing, as the
 * successor may already be serving. If the command is rejected or the successor fails, the shard
 * continues as before. At level=object, a write is pending until it is in the object store.
 *
 * On a full or hung disk, pending writes never finish. The shard is handed over at once, and this
 * node leaves the replica set, so that the successor need not wait for it. Like every member, the
 * successor has all acknowledged writes. In-flight writes have an unknown outcome.
 *
 * A new primary restarts a resharding, so during resharding a primary moves only if it must. */
#include "base/hash.h"
#include "base/internal_limits.h"
#include "consensus/leader/command_submission.h"
#include "core/backup/backup.h"
#include "core/member/member.h"
#include "core/replication/replication_internal.h"
#include "core/serve/direct_reads.h"
#include "core/serve/direct_writes.h"
#include "core/serve/serve.h"
#include "core/shards/active_replicas.h"
#include "store/shard_read_lease.h"

#define POLL_MS                    5   /* The polling interval during handovers. */
#define REPLICAS_PER_HANDOVER      32  /* One more concurrent handover per 32 local replicas. */
#define HANDOVERS_ON_FULL_DISK_MAX 512 /* The limit if the disk is full, when writes fail anyway. */
#define COMMAND_BACKLOG_MAX        64
#define WATCH_WAIT_MS_MAX          1000 /* How long a sealed shard waits for its watches. */
/* A primary keeps its role at least this long, even if placement prefers another node. That node
 * may have just given up the role for being slow, which gossip has not reported yet. */
#define PRIMARY_TENURE_MS_MIN 1000
/* The delay between scans for handovers grows by 1 ms per VISITS_PER_MS active replicas, or per
 * REPLICAS_PER_PAUSE_MS replicas in total. Without a delay, the scans alone would keep a slow node
 * slow. */
#define VISITS_PER_MS         256
#define REPLICAS_PER_PAUSE_MS 16

enum handover_urgency {
    BALANCE,  /* Moves the primary role only to the node that placement prefers. */
    RELIEF,   /* This node is slow, but can go on serving. */
    EMERGENCY /* This node is leaving, or its disk takes no writes. */
};

static bool is_candidate(struct myco_core *core, const struct myco_replica_set *set, uint64_t node)
{
    const struct myco_member_record *member = myco_state_member(core->state, node);
    return node != core->identity.id && member && !member->has_left &&
           myco_set_has_in_sync(set, node, 0) && core_peer_is_up(core, node);
}

static bool can_take_over(struct myco_core *core, const struct myco_replica_set *set, uint64_t node)
{
    return is_candidate(core, set, node) &&
           (core->leaving ||
               (core_member_is_healthier(core, node) && !core_member_disk_is_full(core, node)));
}

/* Returns the next primary, or 0. Only an EMERGENCY allows a node that is not a target (one that
 * placement assigns). If this node is not a target itself, it accepts even a slow target. */
static uint64_t choose_successor(struct myco_core *core, const struct myco_shard_record *record,
    const struct myco_replica_set *set, enum handover_urgency urgency)
{
    uint64_t first_target = record->target_count ? record->target_nodes[0] : 0;
    if (first_target != core->identity.id && can_take_over(core, set, first_target))
        return first_target;
    bool is_surplus = !myco_shard_has_target_node(record, core->identity.id) &&
                      myco_set_has_in_sync(set, first_target, 0);
    if (urgency == BALANCE && !is_surplus) return 0;
    for (uint8_t i = 0; i < set->in_sync_count; i++) {
        uint64_t node = set->in_sync[i].node;
        if ((urgency == EMERGENCY || myco_shard_has_target_node(record, node)) &&
            can_take_over(core, set, node))
            return node;
    }
    for (uint8_t i = 0; is_surplus && i < record->target_count; i++) {
        uint64_t node = record->target_nodes[i];
        if (is_candidate(core, set, node) && core_member_placement_fitness(node, core) < MYCO_UNFIT)
            return node;
    }
    return 0;
}

/* Like choose_successor(), but prefers nodes that have the command engine. A primary that is
 * merely slow, and has it, never hands a database of the engine to a node that lacks it. */
static uint64_t choose_with_engine(struct myco_core *core, const struct myco_septum_record *septum,
    const struct myco_shard_record *record, const struct myco_replica_set *set,
    enum handover_urgency urgency)
{
    uint64_t successor = choose_successor(core, record, set, urgency);
    if (!successor || urgency == BALANCE ||
        !myco_member_lacks_engine_for(core->swim, successor, septum))
        return successor;
    struct myco_replica_set capable_set = *set;
    capable_set.in_sync_count = 0;
    for (uint8_t i = 0; i < set->in_sync_count; i++)
        if (!myco_member_lacks_engine(core->swim, set->in_sync[i].node))
            capable_set.in_sync[capable_set.in_sync_count++] = set->in_sync[i];
    uint64_t capable_successor = choose_successor(core, record, &capable_set, urgency);
    if (capable_successor) return capable_successor;
    bool must_move = urgency == EMERGENCY || !myco_shard_has_target_node(record, core->identity.id);
    return must_move || myco_member_lacks_engine(core->swim, core->identity.id) ? successor : 0;
}

static uint64_t handover_key(const struct core_replica *replica, uint64_t successor)
{
    return myco_hash_mix(replica->journal_stream, successor);
}

static uint64_t find_successor(
    struct myco_core *core, const struct core_replica *replica, enum handover_urgency urgency)
{
    const struct myco_replica_set *set = myco_shard_replica_set(replica->shard);
    if (replica->backup.loading_epoch || set->primary != core->identity.id) return 0;
    const struct myco_septum_record *septum = core_septum_of(replica);
    if (!septum) return 0;
    const struct myco_shard_record *record = &septum->shards[replica->index];
    if (record->set.epoch != set->epoch) return 0;
    const struct myco_reshard *reshard =
        myco_state_visible_septum(core->state, septum->id)->reshard;
    if (urgency != EMERGENCY && reshard && reshard->phase != MYCO_RESHARD_RETIRE) return 0;
    /* In a shutdown, the successor's last upload could be over before the shard arrives. */
    if (urgency != EMERGENCY && core->leave_stage != LEAVE_NONE) return 0;
    uint64_t successor = choose_with_engine(core, septum, record, set, urgency);
    if (!successor || urgency != BALANCE) return successor;
    uint64_t key = handover_key(replica, successor);
    /* A backlog of Raft commands prolongs the pause, so it defers a move that is optional. */
    bool must_wait =
        (myco_commands_pending_count(core->commands) > COMMAND_BACKLOG_MAX &&
            myco_shard_has_target_node(record, core->identity.id)) ||
        myco_now_ms(core->env) - replica->replication.primary_since_ms < PRIMARY_TENURE_MS_MIN ||
        myco_progress_backoff_ms(core->progress, MYCO_LOOP_HANDOVER, key);
    return must_wait ? 0 : successor;
}

/* Returns how urgently the primary role must move. Disk trouble affects only journaled shards. */
static enum handover_urgency urgency_of(
    struct myco_core *core, const struct core_replica *replica, bool move_all)
{
    if ((core_disk_is_exhausted(core) || core_disk_is_hung(core)) &&
        core_replica_uses_journal(replica))
        return EMERGENCY;
    return !move_all ? BALANCE : core->leaving ? EMERGENCY : RELIEF;
}

bool core_replica_has_successor(struct myco_core *core, const struct core_replica *replica)
{
    return find_successor(core, replica, EMERGENCY) != 0;
}

static void clear_pending_handovers(struct myco_core *core)
{
    core->replication->handover_in_flight = false;
    CORE_EACH_ACTIVE (replica, core) replica->replication.handover_version = 0;
}

/* Each handover has now been applied or rejected. */
static void on_handovers_applied(const struct myco_command_result *result, void *core)
{
    if (result->status != MYCO_ECLOSED) clear_pending_handovers(core);
}

static void submit_handovers(struct myco_core *core, struct myco_buf *body)
{
    core->replication->handover_in_flight = true;
    /* There is no timeout, as this node must not serve these shards until it knows the outcome. */
    if (myco_commands_submit(
            core->commands, MYCO_COMMAND_SETS, body, UINT32_MAX, on_handovers_applied, core))
        clear_pending_handovers(core);
}

static void cancel_handover(struct core_replica *replica)
{
    if (myco_shard_is_sealed(replica->shard) && !core_handover_is_proposed(replica))
        myco_shard_cancel_handover(replica->shard);
}

/* Activates idle primaries so that they can be handed over, if this node is leaving, slow or has
 * disk trouble. Primaries that must move for the placement policy are already active. */
static void activate_primaries_to_move(struct myco_core *core, bool move_all)
{
    if (core->shards->inactive_primary_count == 0 || core->peers.count == 0) return;
    uint64_t now_ms = myco_now_ms(core->env);
    if (!core->leaving && now_ms < core->replication->handover_scan_at_ms) return;
    core->replication->handover_scan_at_ms = now_ms + core->replicas.count / REPLICAS_PER_PAUSE_MS;
    MYCO_MAP_EACH (struct core_replica, replica, &core->replicas)
        if (find_successor(core, replica, urgency_of(core, replica, move_all)))
            core_activate(replica);
}

bool core_hand_over_primaries(struct myco_core *core, bool move_all, struct myco_timer *retry)
{
    if (!core->joined) return false;
    struct myco_buf body = {0};
    uint32_t sealed_count = 0,
             sealed_max = MYCO_LIMIT(HANDOVERS) + core->replicas.count / REPLICAS_PER_HANDOVER;
    uint32_t visited_count = 0;
    bool has_more = false;
    if (core->shards->space.journal_error || core_disk_is_hung(core))
        sealed_max = HANDOVERS_ON_FULL_DISK_MAX;
    if (move_all || core_disk_is_exhausted(core) || core_disk_is_hung(core))
        activate_primaries_to_move(core, move_all);
    CORE_EACH_ACTIVE (replica, core) {
        uint64_t successor = find_successor(core, replica, urgency_of(core, replica, move_all));
        visited_count++;
        if (!successor || MYCO_LIMIT_REACHED(HANDOVERS, sealed_count == sealed_max)) {
            has_more |= successor != 0;
            cancel_handover(replica);
            continue;
        }
        sealed_count++;
        const struct myco_replica_set *set = myco_shard_replica_set(replica->shard);
        const char *name = core_septum_of(replica)->name;
        myco_progress_record_wait(core->progress, MYCO_LOOP_HANDOVER,
            myco_hash_mix(replica->journal_stream, set->epoch), name, 1);
        bool is_flushed = core_write_buffer_close(replica);
        if (!myco_shard_is_sealed(replica->shard)) {
            myco_shard_stop_writes_for_handover(replica->shard);
            replica->replication.sealed_ms = myco_now_ms(core->env);
        }
        if (!myco_shard_revoke_read_leases(replica->shard) || !is_flushed) continue;
        bool is_disk_stuck = (core->shards->space.journal_error || core_disk_is_hung(core)) &&
                             core_replica_uses_journal(replica);
        if (core->replication->handover_in_flight || myco_commands_is_full(core->commands) ||
            !(is_disk_stuck || myco_shard_is_sealed_and_drained(replica->shard)))
            continue;
        if (!is_disk_stuck && core_backup_has_pending_acks(replica)) continue;
        uint64_t sealed_for_ms = myco_now_ms(core->env) - replica->replication.sealed_ms;
        if (sealed_for_ms < WATCH_WAIT_MS_MAX && core_watch_delays_handover(replica)) continue;
        myco_progress_record_action(
            core->progress, MYCO_LOOP_HANDOVER, handover_key(replica, successor), name);
        myco_command_change_set(&body, is_disk_stuck ? MYCO_SET_REPLACE : MYCO_SET_PRIMARY,
            replica->septum, replica->index, set->epoch, set->version, successor, 0);
        core_watch_send_positions(replica);
        replica->replication.handover_version = set->version;
        core_gate_close(replica);
    }
    if (body.size) submit_handovers(core, &body);
    bool is_leaving = core->leave_stage == LEAVE_HAND_OVER;
    if (sealed_count || is_leaving)
        myco_timer_start(retry,
            POLL_MS + (is_leaving ? core->replicas.count : visited_count) / VISITS_PER_MS, 0);
    return sealed_count > 0 || has_more;
}
