/* The inspection topic "health": which shards this node cannot use, which operations failed
 * recently, which write-behind writers and outboxes have a backlog, what hinders new replicas,
 * which messages keep failing, which links are broken, and which control loops are stalled. */
#include "consensus/state/policy_msgpack.h"
#include "core/client/recent_failures.h"
#include "core/inspect/inspect_internal.h"
#include "core/jobs/jobs.h"
#include "core/lifecycle/lifecycle.h"
#include "core/member/member.h"
#include "core/outbox/outbox.h"
#include "core/replication/replication.h"
#include "core/serve/write_behind_backlog.h"
#include "core/shards/replicas.h"
#include "core/stream/stream.h"

/* Why operations on a shard would fail now, in the order in which an operation meets them. */
enum outage_cause {
    NO_PRIMARY,
    PRIMARY_UNREACHABLE,
    SHARD_LOADING,
    NOT_SERVING,
    TOO_FEW_IN_SYNC,
    OBSTACLE_COUNT,
    NO_OBSTACLE = OBSTACLE_COUNT
};

static const char *const obstacle_names[OBSTACLE_COUNT] = {
    "no_primary", "primary_unreachable", "loading", "not_serving", "too_few_in_sync"};

struct unavailable_shards {
    uint32_t shard_count;
    uint64_t first_primary; /* The primary of the first of these unavailable shards. */
};

static bool is_serving(struct myco_core *core, const struct core_replica *replica)
{
    return replica && core_replica_is_serving(replica) && core_has_lease_or_sleeps(core);
}

static enum outage_cause find_shard_outage_cause(
    struct myco_core *core, const struct myco_septum_record *septum, uint32_t index)
{
    const struct myco_shard_record *shard = &septum->shards[index];
    bool is_local = shard->set.primary == core->identity.id;
    if (!shard->set.primary) return NO_PRIMARY;
    if (!is_local && !core_peer_is_up(core, shard->set.primary)) return PRIMARY_UNREACHABLE;
    if (shard->from_store) return SHARD_LOADING;
    if (is_local && !is_serving(core, core_replica_find(core, septum->id, index)))
        return NOT_SERVING;
    return shard->set.in_sync_count < septum->options.min_in_sync ? TOO_FEW_IN_SYNC : NO_OBSTACLE;
}

/* Counts the shards for each cause of unavailability, and returns how many causes occur. */
static uint32_t find_outage_causes(struct myco_core *core, const struct myco_septum_record *septum,
    struct unavailable_shards *found)
{
    uint32_t kind_count = 0;
    if (septum->is_hidden) return 0; /* A septum hidden during resharding serves no client. */
    for (uint32_t i = 0; i < septum->options.shard_count; i++) {
        enum outage_cause obstacle = find_shard_outage_cause(core, septum, i);
        if (obstacle == NO_OBSTACLE || found[obstacle].shard_count++) continue;
        found[obstacle].first_primary = septum->shards[i].set.primary;
        kind_count++;
    }
    return kind_count;
}

static void pack_shard_outage_causes(
    struct myco_core *core, const struct myco_septum_record *septum, msgpack_packer *pack)
{
    struct unavailable_shards by_obstacle[OBSTACLE_COUNT] = {0};
    find_outage_causes(core, septum, by_obstacle);
    for (int i = 0; i < OBSTACLE_COUNT; i++) {
        if (!by_obstacle[i].shard_count) continue;
        msgpack_pack_map(pack, 5);
        myco_pack_key_id(pack, "primary_id", by_obstacle[i].first_primary);
        myco_pack_key_str(pack, "septum", septum->name);
        myco_pack_key_str(pack, "reason", obstacle_names[i]);
        myco_pack_key_u64(pack, "shards", by_obstacle[i].shard_count);
        myco_pack_key_str(pack, "primary",
            by_obstacle[i].first_primary ? core_node_name(core, by_obstacle[i].first_primary) : "");
    }
}

static void pack_unavailable_shards(struct myco_core *core, msgpack_packer *pack)
{
    uint32_t outage_cause_count = 0;
    for (uint32_t i = 0; i < core->state->septum_count; i++) {
        struct unavailable_shards found[OBSTACLE_COUNT] = {0};
        outage_cause_count += find_outage_causes(core, core->state->septa[i], found);
    }
    msgpack_pack_array(pack, outage_cause_count);
    for (uint32_t i = 0; outage_cause_count && i < core->state->septum_count; i++)
        pack_shard_outage_causes(core, core->state->septa[i], pack);
}

static void pack_failures(struct myco_core *core, msgpack_packer *pack)
{
    const struct core_recent_failures *failures = core_prune_and_get_recent_failures(core);
    msgpack_pack_array(pack, failures->entry_count);
    for (uint32_t i = 0; i < failures->entry_count; i++) {
        const struct core_recent_shard_failure *entry = &failures->entries[i];
        msgpack_pack_map(pack, 7);
        myco_pack_key_str(pack, "septum", myco_state_septum(core->state, entry->septum)->name);
        myco_pack_key_u64(pack, "shard", entry->shard);
        myco_pack_key_u64(pack, "hypha", entry->shard);
        myco_pack_key_bool(pack, "write", entry->is_write);
        myco_pack_key_str(pack, "code", myco_errname(entry->status));
        myco_pack_key_str(pack, "message", entry->message);
        myco_pack_key_u64(pack, "age_ms", myco_now_ms(core->env) - entry->time_ms);
    }
}

static void pack_writer_backlog(struct myco_core *core, const struct myco_septum_record *septum,
    const struct myco_writer *writer, msgpack_packer *pack)
{
    struct core_backlog_size size = {0};
    for (uint32_t i = 0; i < septum->options.shard_count; i++) {
        struct core_replica *replica = core_replica_find(core, septum->id, i);
        if (replica) core_backlog_add_size(replica, writer->id, &size);
    }
    msgpack_pack_map(pack, 5);
    myco_pack_key_str(pack, "septum", septum->name);
    myco_pack_key_str(pack, "writer", writer->name);
    myco_pack_key_u64(pack, "changes", size.change_count);
    myco_pack_key_u64(pack, "age_ms", size.age_ms);
    myco_pack_key_bool(pack, "full", size.is_full);
}

static void pack_write_behind_backlogs(struct myco_core *core, msgpack_packer *pack)
{
    const struct myco_state *state = core->state;
    uint32_t backlog_count = 0;
    for (uint32_t i = 0; i < state->septum_count; i++)
        backlog_count += state->septa[i]->writer_count;
    msgpack_pack_array(pack, backlog_count);
    for (uint32_t i = 0; i < state->septum_count; i++)
        for (uint32_t w = 0; w < state->septa[i]->writer_count; w++)
            pack_writer_backlog(core, state->septa[i], &state->septa[i]->writers[w], pack);
}

/* Packs how much of each limit of the whole cluster is in use. */
static void pack_cluster_limits(struct myco_core *core, msgpack_packer *pack)
{
    const struct myco_state *state = core->state;
    const struct myco_septum_record *jobs = myco_state_septum_named(state, CORE_JOBS_SEPTUM);
    uint64_t election_count = 0, job_count = 0;
    for (uint32_t i = 0; jobs && i < jobs->options.shard_count; i++) {
        const struct core_replica *replica = core_replica_find(core, jobs->id, i);
        if (replica)
            job_count = max_u64(job_count, myco_table_count(myco_shard_table(replica->shard)));
    }
    for (uint32_t i = 0; i < state->election_count; i++)
        election_count += state->elections[i]->holder || state->elections[i]->candidate_count ||
                          !myco_state_feature(state, MYCO_FEATURE_FORGET_NAMES);
    const struct {
        const char *name;
        uint64_t count, max; /* A `max` of 0 is no limit. */
    } limits[] = {{"septa and streams", state->septum_count, MYCO_SEPTA_MAX},
        {"elections", election_count, MYCO_ELECTIONS_MAX},
        {"jobs and delayed messages in one shard of " CORE_JOBS_SEPTUM, job_count,
            jobs ? jobs->options.entries_max / jobs->options.shard_count : 0},
        {"locks and barriers", state->locks.count, MYCO_LOCKS_MAX},
        {"users, roles and used tokens", state->access.count, MYCO_ACCESS_RECORDS_MAX},
        /* Later epochs are negative in Lua and SQL, whose integers are signed. */
        {"restores", state->incarnation, INT16_MAX}};
    msgpack_pack_array(pack, sizeof limits / sizeof *limits);
    for (size_t i = 0; i < sizeof limits / sizeof *limits; i++) {
        msgpack_pack_map(pack, 3);
        myco_pack_key_str(pack, "name", limits[i].name);
        myco_pack_key_u64(pack, "count", limits[i].count);
        myco_pack_key_u64(pack, "max", limits[i].max);
    }
}

void inspect_health(struct myco_core *core, msgpack_packer *pack)
{
    msgpack_pack_map(pack, 11);
    myco_pack_str(pack, "limits");
    pack_cluster_limits(core, pack);
    myco_pack_str(pack, "failing_messages");
    core_streams_pack_failing_messages(core, pack);
    myco_pack_str(pack, "dead_jobs");
    core_dead_jobs_pack(core, pack);
    myco_pack_str(pack, "blocked_schedules");
    core_blocked_schedules_pack(core, pack);
    myco_pack_str(pack, "broken_links");
    core_pack_broken_links(core, pack);
    myco_pack_str(pack, "stalled_loops");
    core_control_loops_pack(core, pack);
    myco_pack_str(pack, "outbox");
    core_outbox_pack_stuck_deliveries(core, pack);
    myco_pack_str(pack, "replication");
    core_moves_pack_delay_reasons(core, pack);
    myco_pack_str(pack, "write_behind");
    pack_write_behind_backlogs(core, pack);
    myco_pack_str(pack, "unavailable");
    pack_unavailable_shards(core, pack);
    myco_pack_str(pack, "failures");
    pack_failures(core, pack);
}
