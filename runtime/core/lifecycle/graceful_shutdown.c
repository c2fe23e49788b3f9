/* Graceful shutdown, in these stages:
 *
 *   FLUSH           Requeue running jobs, commit the consumers' acks and leave their groups,
 *                   finish large batches and upload to the backup, then announce the shutdown.
 *   WAIT            Remain a normal member while some shard has no other reachable in-sync member,
 *                   while other stopping nodes upload, or while the scrub replaces a damaged log.
 *   DEPART          Commit LEAVE: the node drops out of its replica sets, and gets nothing new.
 *   HAND_OVER       Pass on the vote and each primary role. A last replica is copied first.
 *                   Then have the other copies of this node's stream segments verified.
 *   DRAIN_REQUESTS  Send the stored messages that still wait, and let the peers finish their requests.
 *   CLOSE           Close the journal.
 *
 * A client node has no data, so it skips the uploads, WAIT and HAND_OVER.
 *
 * After LEAVE, a node never joins a replica set or becomes a primary. So it only loses shards, even
 * if many nodes leave together. It is done when it is in no replica set.
 *
 * If all nodes are stopping, each uploads its last writes and keeps its data. It reports success if
 * the backup has those writes, or if there is no object store. Otherwise, a node whose
 * handover stops making progress gives up and reports a failure. It then stays in its replica sets,
 * and serves those shards again after a restart. */
#include "consensus/leader/command_submission.h"
#include "core/backup/backup.h"
#include "core/client/client.h"
#include "core/election/election.h"
#include "core/jobs/workers.h"
#include "core/lifecycle/lifecycle_internal.h"
#include "core/object_store/same_store_proof.h"
#include "core/object_store/store_lease.h"
#include "core/object_store/uploads.h"
#include "core/pubsub/pubsub.h"
#include "core/replication/replication.h"
#include "core/serve/serve.h"
#include "core/shards/active_replicas.h"
#include "core/stream/segment_handover.h"
#include "core/stream/stream.h"
#include "store/journal.h"

#define STEP_INTERVAL_MS    20
#define PEER_STOP_MS        40 /* Delay before LEAVE, to learn of peers that are stopping too. */
#define LEAVE_TIMEOUT_MS    1500
#define WRITERS_WAIT_MS     1000 /* The wait for remote writers to stop before the last upload. */
#define ACK_TIMEOUT_MS      2000 /* The wait for the commit of the consumers' acknowledgements. */
#define RAFT_LEADER_WAIT_MS 1000 /* The wait for a Raft leader, if no data depends on this node. */
/* The default time limit for uploads. The packaged service is killed after 60 s. */
#define UPLOAD_LIMIT_MS 50000

static void enter_stage(struct myco_core *core, enum core_leave_stage stage)
{
    core->leave_stage = stage;
    core->lifecycle->leave.stage_started_ms = myco_now_ms(core->env);
}

static uint64_t stage_elapsed_ms(struct myco_core *core)
{
    return myco_now_ms(core->env) - core->lifecycle->leave.stage_started_ms;
}

static bool is_past_deadline(struct myco_core *core)
{
    return myco_now_ms(core->env) >= core->lifecycle->leave.deadline_ms;
}

static void on_journal_closed(void *data)
{
    struct myco_core *core = data;
    void (*on_left)(void *) = core->lifecycle->on_left;
    core->lifecycle->closing_journal = NULL;
    core->lifecycle->on_left = NULL;
    core->is_leave_pending = false;
    if (on_left) on_left(core->lifecycle->on_left_data);
}

static void close_journal(void *data)
{
    struct myco_core *core = data;
    struct myco_journal *journal = core_replicas_detach_journal(core);
    core->lifecycle->closing_journal = journal;
    if (journal)
        myco_journal_close(journal, on_journal_closed, core);
    else
        myco_defer(core->env, &core->lifecycle->leave.completion, on_journal_closed, core);
}

static bool is_active_member(struct myco_core *core, uint64_t id)
{
    return myco_state_member(core->state, id) && myco_swim_get(core->swim, id) &&
           core_peer_is_up(core, id) && !core_member_has_stopped(core, id);
}

/* A transient (short-lived) member can take over only if it votes or this node is transient too. */
static bool can_take_over(struct myco_core *core, uint64_t id)
{
    if (!is_active_member(core, id)) return false;
    bool enough_permanent = myco_controller_has_enough_permanent_members(core->controller);
    return !myco_controller_is_transient(core->controller, id, enough_permanent) ||
           myco_controller_is_transient(core->controller, core->identity.id, enough_permanent) ||
           myco_raft_log_role(core->log, id) == MYCO_ROLE_VOTER;
}

bool core_has_successor(struct myco_core *core)
{
    MYCO_MAP_EACH (struct myco_member_record, record, &core->state->members)
        if (can_take_over(core, record->id)) return true;
    return false;
}

/* Returns whether all other members are transient (short-lived). If so, this node keeps its vote
 * and replicas, as for a restart: they could not use the vote, and would lose the data on exit. */
static bool only_transient_members_remain(struct myco_core *core)
{
    bool has_active_member = false;
    MYCO_MAP_EACH (struct myco_member_record, record, &core->state->members)
        has_active_member |= is_active_member(core, record->id);
    return has_active_member && !core_has_successor(core);
}

/* Returns whether some member is disconnected from this node, but not declared dead by gossip. */
static bool may_member_reconnect(struct myco_core *core)
{
    MYCO_MAP_EACH (struct myco_member_record, record, &core->state->members)
        if (core_member_is_running(core, record->id) && !core_peer_is_up(core, record->id) &&
            !core_member_has_stopped(core, record->id))
            return true;
    return false;
}

/* Returns whether the whole cluster is stopping: no node can take over, and most voters announced a
 * stop. Silent voters don't count, as this node may just be cut off from a live cluster. */
bool core_is_cluster_stopping(struct myco_core *core)
{
    struct myco_raft_voters voters = myco_raft_log_voters(core->log);
    size_t vanished = 0;
    if (core_has_successor(core)) return false;
    for (size_t i = 0; i < voters.count; i++)
        vanished += !core_member_has_stopped(core, voters.ids[i]);
    if (voters.count) return vanished * 2 < voters.count;
    /* This node does not know the voters (it is not in the Raft group), so check all members. */
    MYCO_MAP_EACH (struct myco_member_record, record, &core->state->members)
        if (!core_member_has_stopped(core, record->id) && !is_active_member(core, record->id))
            return false;
    return true;
}

static bool has_departed(const struct myco_core *core)
{
    const struct myco_member_record *self = myco_state_member(core->state, core->identity.id);
    return self ? self->has_left : core->joined; /* A joined node without a record was forgotten. */
}

bool core_has_staying_replica(struct myco_core *core, const struct myco_replica_set *set)
{
    for (uint8_t i = 0; i < set->in_sync_count; i++)
        if (is_active_member(core, set->in_sync[i].node)) return true;
    return false;
}

static uint64_t full_sync_bytes_sent(const struct core_replica *replica)
{
    struct myco_full_sync_status transfers[MYCO_REPLICAS_MAX];
    size_t transfer_count =
        myco_shard_list_full_syncs(replica->shard, transfers, MYCO_REPLICAS_MAX);
    uint64_t sent_bytes = 0;
    for (size_t i = 0; i < transfer_count && i < MYCO_REPLICAS_MAX; i++)
        sent_bytes += transfers[i].sent_bytes;
    return sent_bytes;
}

/* Counts the shards that still depend on this node. Once its LEAVE is logged, that means all of
 * which it is still the primary, even those with another replica, as that could leave too. */
struct core_remaining_shards core_count_remaining_shards(struct myco_core *core)
{
    struct core_remaining_shards remaining = {0};
    bool is_departed = has_departed(core);
    MYCO_MAP_EACH (struct core_replica, replica, &core->replicas) {
        const struct myco_septum_record *septum = core_septum_of(replica);
        const struct myco_shard_record *shard = septum ? &septum->shards[replica->index] : NULL;
        if (!shard || shard->from_store || !myco_set_has_in_sync(&shard->set, core->identity.id, 0))
            continue;
        remaining.replicas++;
        remaining.bytes_sent += full_sync_bytes_sent(replica);
        if (!is_departed && core_has_staying_replica(core, &shard->set)) continue;
        remaining.needed_count++;
        if (septum->options.kind != MYCO_SEPTUM_DURABLE) continue;
        remaining.durable_count++;
        remaining.septum = septum->name;
    }
    return remaining;
}

/* Extends the shutdown deadline if fewer replicas remain or more bytes were sent than ever before.
 * A transfer that restarts forever therefore cannot keep the node from stopping. */
static void extend_leave_deadline(
    struct myco_core *core, const struct core_remaining_shards *remaining)
{
    struct core_graceful_leave *leave = &core->lifecycle->leave;
    if (remaining->replicas < leave->lowest_held_replica_count)
        leave->lowest_held_replica_count = remaining->replicas;
    else if (remaining->bytes_sent <= leave->peak_bytes_sent)
        return;
    leave->peak_bytes_sent = remaining->bytes_sent;
    leave->deadline_ms = myco_now_ms(core->env) + leave->timeout_ms;
}

/* Transfers the Raft leadership to the remaining voter with the longest log. */
static void transfer_raft_leadership(struct myco_core *core)
{
    uint64_t successor_id = 0, best_match = 0, match;
    if (!myco_raft_log_is_leader(core->log)) return;
    struct myco_raft_voters voters = myco_raft_log_voters(core->log);
    for (size_t i = 0; i < voters.count; i++) {
        if (!can_take_over(core, voters.ids[i])) continue;
        if (!myco_raft_log_match_index(core->log, voters.ids[i], &match) ||
            (successor_id && match <= best_match))
            continue;
        successor_id = voters.ids[i];
        best_match = match;
    }
    if (!successor_id) return;
    myco_lease_extend_before_leader_transfer(core->lease);
    /* After a failure, the next step of the shutdown tries again, or the peers elect a leader. */
    (void)myco_raft_log_transfer_leadership(core->log, successor_id);
}

static void finish_leave(struct myco_core *core)
{
    enter_stage(core, LEAVE_CLOSE);
    core_publish_force_forwarded(core);
    myco_timer_stop(&core->lifecycle->leave.step_timer);
    MYCO_MAP_EACH (struct core_replica, replica, &core->replicas)
        core_watch_send_positions(replica);
    core_leave_report_errors(core);
    transfer_raft_leadership(core);
    if (!core_member_has_failed(core)) myco_swim_leave(core->swim); /* Else it is declared dead. */
    /* Otherwise the store's lease expires, and the next cluster reports the possible loss. */
    bool may_release = core->options.store_lease_ms && core_is_stop_clean(core);
    if (!may_release || !core_store_lease_release(core, close_journal, core)) close_journal(core);
}

/* Returns whether this node is still a voter, and if so hands over any Raft leadership. A stopped
 * voter counts toward the quorum size, so another leader must first demote this node. */
static bool is_giving_up_vote(struct myco_core *core)
{
    if (myco_raft_log_role(core->log, core->identity.id) != MYCO_ROLE_VOTER) return false;
    transfer_raft_leadership(core);
    return true;
}

static void step_drain_requests(struct myco_core *core)
{
    core_publish_force_forwarded(core);
    if (core_request_drain_is_over(core, stage_elapsed_ms(core))) finish_leave(core);
}

static void drain_requests(struct myco_core *core)
{
    enter_stage(core, LEAVE_DRAIN_REQUESTS);
    core_publish_force_forwarded(core); /* The peers' replies then follow these messages. */
    core_announce_leaving(core);
    step_drain_requests(core);
}

/* A failed node applies no more Raft commands, so it would never see a submitted one's result. */
static bool can_submit_raft_command(const struct myco_core *core)
{
    return core->joined && core->peers.count && !core->failed;
}

static void on_leave_applied(const struct myco_result *result, void *data)
{
    struct myco_core *core = data;
    if (result->status == MYCO_ECLOSED) return;
    core->lifecycle->leave.is_leave_in_flight = false;
    if (result->status == 0) core_leave_tick(core);
}

/* Submits LEAVE, also after an earlier timeout, since shards move away only once it is applied. */
static void submit_leave(struct myco_core *core)
{
    struct myco_buf body = {0};
    if (core->lifecycle->leave.is_leave_in_flight || has_departed(core)) return;
    core->lifecycle->leave.is_leave_in_flight = true;
    myco_core_submit(core, MYCO_COMMAND_LEAVE, &body, LEAVE_TIMEOUT_MS, on_leave_applied, core);
}

/* Returns whether a stopping peer is still uploading, for which it needs a quorum and the node that
 * writes the manifests. Its flush ends with STOPPING, and its last upload with LEAVING. */
static bool awaits_uploads_of_peers(struct myco_core *core, bool is_last)
{
    if (myco_now_ms(core->env) >= core->lifecycle->leave.upload_deadline_ms) return false;
    MYCO_MAP_EACH_PAIR (const struct core_peer, peer, id, &core->peers)
        if (core_member_has_stopped(core, id) ? is_last && !peer->is_leaving : peer->is_flushing)
            return true;
    return false;
}

/* Returns whether a member that keeps running may still send writes. With `tells_them`, asks all of
 * those to stop. Peers that are stopping must not get LEAVING yet, as they would stop waiting. */
static bool has_remote_writers(struct myco_core *core, bool tells_them)
{
    bool has_writers = false;
    MYCO_MAP_EACH_PAIR (struct core_peer, peer, id, &core->peers) {
        if (peer->has_no_requests_left || !is_active_member(core, id)) continue;
        if (tells_them) core_announce_leaving_to(core, id, peer);
        has_writers = true;
    }
    return has_writers;
}

/* A member that has joined during the upload may have written, so the upload is then repeated. */
static void on_last_upload_ended(void *data)
{
    struct myco_core *core = data;
    struct core_graceful_leave *leave = &core->lifecycle->leave;
    bool must_repeat =
        has_remote_writers(core, false) && myco_now_ms(core->env) < leave->upload_deadline_ms;
    leave->last_upload = must_repeat ? LAST_UPLOAD_NONE : LAST_UPLOAD_ENDED;
    if (must_repeat) return;
    core_uploads_send_report(core);
    core_announce_leaving(core);
}

static void on_stop_recorded(void *data)
{
    struct myco_core *core = data;
    core->lifecycle->leave.stop_record = STOP_RECORDED;
}

/* Tells a later cluster that it need not wait to take the store. Call it after all last uploads. */
static bool awaits_stop_record(struct myco_core *core)
{
    struct core_graceful_leave *leave = &core->lifecycle->leave;
    if (leave->stop_record == STOP_UNRECORDED && core_is_cluster_stopping(core) &&
        !only_transient_members_remain(core))
        leave->stop_record =
            core_store_record_stop(core, on_stop_recorded, core) ? STOP_RECORDING : STOP_RECORDED;
    return leave->stop_record == STOP_RECORDING;
}

/* Once no node remains to take over, only transient members can write. Stops their requests, and
 * uploads what has been written since the flush. Returns whether this node must wait, for its own
 * or others' uploads. */
static bool awaits_uploads(struct myco_core *core)
{
    struct core_graceful_leave *leave = &core->lifecycle->leave;
    uint64_t now_ms = myco_now_ms(core->env);
    bool is_last = !core_has_successor(core);
    if (!core_backup_store(core) || !core->joined) return false;
    if (!is_last) core_uploads_forget_unreachable_reports(core);
    if (leave->last_upload == LAST_UPLOAD_ENDED &&
        (!is_last || core_uploads_has_unreported_primary(core))) {
        core_uploads_withdraw_report(core);
        leave->last_upload = LAST_UPLOAD_NONE;
    }
    if (leave->last_upload != LAST_UPLOAD_RUNNING && !is_last)
        leave->last_upload = LAST_UPLOAD_NONE;
    if (leave->last_upload == LAST_UPLOAD_NONE && is_last) {
        leave->last_upload = LAST_UPLOAD_DRAINING;
        leave->drain_deadline_ms = has_remote_writers(core, true) ? now_ms + WRITERS_WAIT_MS : 0;
    }
    if (leave->last_upload == LAST_UPLOAD_DRAINING &&
        (now_ms >= leave->drain_deadline_ms || !has_remote_writers(core, false))) {
        leave->last_upload = LAST_UPLOAD_RUNNING;
        if (!core_backup_begin_flush(
                core, true, leave->upload_deadline_ms, on_last_upload_ended, core))
            on_last_upload_ended(core);
    }
    core->uploads->is_backup_final =
        core->options.store_lease_ms && leave->last_upload >= LAST_UPLOAD_RUNNING;
    if (leave->last_upload != (is_last ? LAST_UPLOAD_ENDED : LAST_UPLOAD_NONE)) return true;
    if (core->failed) return false;
    return ((is_last || !core->leaving) && awaits_uploads_of_peers(core, is_last)) ||
           awaits_stop_record(core);
}

static void advance_shutdown_handover_stage(struct myco_core *core)
{
    struct core_graceful_leave *leave = &core->lifecycle->leave;
    struct core_remaining_shards remaining = core_count_remaining_shards(core);
    uint64_t now_ms = myco_now_ms(core->env);
    extend_leave_deadline(core, &remaining);
    if (awaits_uploads(core)) return;
    if (myco_commands_leader(core->commands)) leave->leader_seen_ms = now_ms;
    bool is_leaderless = now_ms - leave->leader_seen_ms > RAFT_LEADER_WAIT_MS;
    bool must_give_up = is_past_deadline(core) || (is_leaderless && !remaining.durable_count);
    if (!can_submit_raft_command(core) || !core_has_successor(core)) {
        if (must_give_up || core->failed || !remaining.durable_count || !may_member_reconnect(core))
            drain_requests(core);
        return;
    }
    submit_leave(core);
    bool has_handovers =
             core_hand_over_primaries(core, true, &core->lifecycle->leave.handover_timer),
         is_voter = is_giving_up_vote(core);
    bool has_work_left = has_handovers || is_voter || remaining.needed_count || !has_departed(core);
    if (has_work_left && !must_give_up) return;
    if (!remaining.durable_count && core_handover_awaits_verification(core, leave->timeout_ms))
        return;
    if (has_work_left)
        MYCO_WARN(core->env->log, "hypha",
            "this node left the cluster before other nodes had taken over all its shards and its "
            "role as a Raft voter",
            "primaries=%u vote=%s", core_primary_count(core), is_voter ? "yes" : "no");
    drain_requests(core);
}

static void advance_shutdown_departure_stage(struct myco_core *core)
{
    if (!has_departed(core) && stage_elapsed_ms(core) < LEAVE_TIMEOUT_MS &&
        core_has_successor(core))
        return;
    if (core_is_client_node(core)) {
        drain_requests(core);
        return;
    }
    enter_stage(core, LEAVE_HAND_OVER);
    core->lifecycle->leave.leader_seen_ms = myco_now_ms(core->env);
    advance_shutdown_handover_stage(core);
}

/* From now on this node gets no new roles, and its leaderships end. It serves the shards of which
 * it is the primary until they are handed over. */
static void begin_departure(struct myco_core *core)
{
    core->leaving = true;
    enter_stage(core, LEAVE_DEPART);
    core_campaigns_on_lease_change(core); /* Reports the leaderships as lost. */
    core_locks_on_lease_change(core);
    if (!can_submit_raft_command(core)) {
        finish_leave(core);
    } else if (!core_has_successor(core)) {
        if (only_transient_members_remain(core))
            MYCO_WARN(core->env->log, "hypha",
                "stopped without leaving the cluster: the remaining nodes are transient and cannot "
                "vote, so they wait for a voter to return",
                NULL);
        drain_requests(core);
    } else if (core_holds_last_reachable_replica(core)) {
        MYCO_WARN(core->env->log, "hypha",
            "stopped without leaving the cluster: the other members expect this node to return",
            NULL);
        finish_leave(core);
    } else {
        transfer_raft_leadership(core); /* The next leader demotes this node. */
        submit_leave(core);
    }
}

static bool must_delay_departure(struct myco_core *core)
{
    if (awaits_uploads(core)) return true;
    if (!core->joined || core->failed || is_past_deadline(core)) return false;
    if (core_scrub_delays_shutdown(core)) return true;
    if (core_has_successor(core))
        return stage_elapsed_ms(core) < PEER_STOP_MS || core_holds_last_reachable_replica(core);
    return may_member_reconnect(core) && core_count_remaining_shards(core).durable_count;
}

void core_leave_tick(struct myco_core *core)
{
    switch (core->leave_stage) {
    case LEAVE_WAIT:
        if (!must_delay_departure(core)) begin_departure(core);
        break;
    case LEAVE_DEPART: advance_shutdown_departure_stage(core); break;
    case LEAVE_HAND_OVER: advance_shutdown_handover_stage(core); break;
    case LEAVE_DRAIN_REQUESTS: step_drain_requests(core); break;
    default: break;
    }
}

static void on_leave_step_timer(void *data)
{
    core_note_activity(data);
    core_leave_tick(data);
}

/* Tells peers that this node leaves only now, as the backup flush needed them for a quorum. */
static void on_store_flushed(void *data)
{
    struct myco_core *core = data;
    enter_stage(core, LEAVE_WAIT);
    core->lifecycle->leave.deadline_ms = myco_now_ms(core->env) + core->lifecycle->leave.timeout_ms;
    core_farewell_broadcast(core, CORE_FAREWELL_STOPPING, MYCO_FEATURE_DRAIN);
    myco_timer_start(&core->lifecycle->leave.step_timer, STEP_INTERVAL_MS,
        core_scan_interval_ms(core, STEP_INTERVAL_MS));
    core_leave_tick(core);
}

static void flush_backup(void *data)
{
    struct myco_core *core = data;
    if (core_is_client_node(core)) {
        myco_timer_start(&core->lifecycle->leave.step_timer, STEP_INTERVAL_MS, STEP_INTERVAL_MS);
        begin_departure(core);
        return;
    }
    /* Without a successor, the last upload follows at once. */
    uint64_t deadline_ms = core->lifecycle->leave.upload_deadline_ms;
    if (core_has_successor(core) &&
        core_backup_begin_flush(core, false, deadline_ms, on_store_flushed, core))
        core_farewell_broadcast(core, CORE_FAREWELL_FLUSHING, MYCO_FEATURE_INTACT_COPIES);
    else
        on_store_flushed(core);
}

static uint64_t upload_limit_ms(const struct myco_core *core)
{
    return min_u64(or_default(core->options.shutdown_upload_ms, UPLOAD_LIMIT_MS), UINT64_MAX / 2);
}

/* Waits for batches that send one request at a time, until their deadlines or until they stall. The
 * last upload keeps at least half of its time. */
static bool awaits_paced_batches(struct myco_core *core)
{
    struct core_graceful_leave *leave = &core->lifecycle->leave;
    size_t count = core_paced_change_count(core);
    if (!count || core->failed) return false;
    if (core_backup_store(core) && stage_elapsed_ms(core) >= upload_limit_ms(core) / 2)
        return false;
    if (count < leave->lowest_paced_change_count) {
        leave->lowest_paced_change_count = count;
        leave->deadline_ms = myco_now_ms(core->env) + leave->timeout_ms;
    }
    return !is_past_deadline(core);
}

static void flush_acks(void *data)
{
    struct myco_core *core = data;
    if (awaits_paced_batches(core) ||
        (core_consumers_have_pending_acks(core) && stage_elapsed_ms(core) < ACK_TIMEOUT_MS))
        myco_timer_start(&core->lifecycle->leave.ack_timer, STEP_INTERVAL_MS, 0);
    else
        flush_backup(core);
}

void myco_core_leave(
    struct myco_core *core, unsigned timeout_ms, void (*on_left)(void *data), void *data)
{
    struct core_graceful_leave *leave = &core->lifecycle->leave;
    core->lifecycle->on_left = on_left;
    core->is_leave_pending = on_left != NULL;
    core->lifecycle->on_left_data = data;
    if (!core->transport) { /* The core was never started, so it has no peers. */
        close_journal(core);
        return;
    }
    leave->timeout_ms = timeout_ms;
    leave->upload_deadline_ms = myco_now_ms(core->env) + upload_limit_ms(core);
    leave->lowest_held_replica_count = UINT32_MAX;
    leave->lowest_paced_change_count = SIZE_MAX;
    enter_stage(core, LEAVE_FLUSH);
    core_note_activity(core);
    core_consumers_leave(core);
    core_jobs_release_all(core, flush_acks);
}

const struct myco_err *myco_core_leave_result(const struct myco_core *core)
{
    return &core->lifecycle->leave.result;
}

void core_leave_open(struct myco_core *core)
{
    myco_timer_init(&core->lifecycle->leave.step_timer, core->env, on_leave_step_timer, core);
    myco_timer_init(&core->lifecycle->leave.handover_timer, core->env, on_leave_step_timer, core);
    myco_timer_init(&core->lifecycle->leave.ack_timer, core->env, flush_acks, core);
}

void core_leave_close(struct myco_core *core)
{
    myco_timer_stop(&core->lifecycle->leave.step_timer);
    myco_timer_stop(&core->lifecycle->leave.handover_timer);
    myco_timer_stop(&core->lifecycle->leave.ack_timer);
    myco_defer_cancel(&core->lifecycle->leave.completion);
    myco_map_free(&core->lifecycle->leave.reporting_nodes);
    myco_map_free(&core->lifecycle->leave.uploaded_shards);
    if (core->lifecycle->closing_journal)
        myco_journal_cancel_close_callback(core->lifecycle->closing_journal);
}
