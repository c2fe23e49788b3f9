/* `mycorrizal sim --moves`: kills nodes while large shards are being transferred.
 *
 * In each round, a placement policy assigns every shard to the next nodes, and a slow balance
 * policy makes each transfer take about a second. At a random moment, the transfer's source, its
 * target or the Raft leader dies, in turn. The move must still complete, and no acknowledged write
 * (unique_writes.c) may be lost. Other keys and two long lists keep changing, and the replicas are
 * compared after each round.
 *
 * The run detects a partial replica that counts as complete or in sync, a move that is never
 * resumed, a transfer slot that is never released, and a change that a transfer or a snapshot
 * misses or repeats. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/assert.h"
#include "core/shards/replicas.h"
#include "sim/unique_writes.h"
#include "store/container.h"

#define SHARD_COUNT       2
#define REPLICA_COUNT     2
#define LARGE_VALUE_COUNT 16 /* These add up to about half a MiB in each shard. */
#define FILL_TIMEOUT_MS   30000
#define TRANSFER_START_TIMEOUT_MS                                                                  \
    10000                        /* Longest wait from a policy change until a transfer begins. */
#define TRANSFER_TIMEOUT_MS 5000 /* About ten times the duration of a transfer. */
#define SETTLE_TIMEOUT_MS   60000
#define DOWNTIME_MS_MAX     5000 /* So short that some killed nodes return before being replaced. */

#define CHURN_INTERVAL_MS  8
#define CHURN_KEYS         40
#define CHURN_VALUE_SIZE   2000
#define TEST_LIST_ELEMENTS 60 /* Long enough that a list is transferred in several pieces. */

enum victim_role { KILL_SOURCE, KILL_TARGET, KILL_LEADER, ROLE_COUNT };
static const char *const role_names[ROLE_COUNT] = {"sources", "targets", "leaders"};

struct sim_shard_transfers {
    struct sim_world *world;
    struct sim_writers *writers;
    struct sim_initial_policy policies[2]; /* The balance policy and the placement policy. */
    unsigned round;
    bool is_churning;
    /* The latest observed transfer of a shard: its nodes, and its progress in thousandths. */
    unsigned source_host;
    uint64_t target_node;
    unsigned sent_permille;
    unsigned kill_at_permille;
    unsigned kill_counts[ROLE_COUNT]; /* Counts only the kills during a transfer. */
};

static const char balance_policy[] =
    "return { kind = 'balance', doc = 'A MiB a second.',\n"
    "  moves = function() return { at_once = 1, bytes_per_s = 1048576 } end,\n"
    "  examples = { { given = { septa = {} }, expect = { at_once = 1, bytes_per_s = 1048576 } } } "
    "}";

/* A format string for the placement policy. %u is the round number, which shifts the placement. */
static const char placement_policy[] =
    "return { kind = 'placement', doc = 'One after the other, from another one each time.',\n"
    "  place = function(world)\n"
    "    local answer, count = {}, #world.members\n"
    "    for hypha = 1, world.hyphae do\n"
    "      answer[hypha] = {}\n"
    "      for copy = 1, math.min(world.copies, count) do\n"
    "        answer[hypha][copy] = world.members[(hypha + copy + %u) %% count + 1].id\n"
    "      end\n"
    "    end\n"
    "    return answer\n"
    "  end,\n"
    "  examples = { { given = { septum = 'a', hyphae = 1, copies = 1, current = {},\n"
    "    members = { { id = 'a', name = 'n', labels = {}, weight = 1.0 } } },\n"
    "    expect = { { 'a' } } } } }";

/* Returns the node on which the test's current placement policy puts a replica of a shard. */
static uint64_t expected_node_id(
    const struct sim_shard_transfers *moves, const uint64_t *ids, uint32_t shard, int replica)
{
    unsigned node_count = moves->world->options.nodes;
    MYCO_ASSERT(node_count > 0);
    return ids[(shard + 1 + (unsigned)replica + 1 + moves->round) % node_count];
}

static void set_policies(struct sim_shard_transfers *moves)
{
    char source[sizeof placement_policy + 16];
    struct sim_initial_policy *policy = &moves->policies[1];
    snprintf(source, sizeof source, placement_policy, moves->round);
    snprintf(policy->name, sizeof policy->name, "round-%u", moves->round);
    myco_buf_clear(&policy->source);
    myco_buf_bytes(&policy->source, source, strlen(source));
    (void)sim_apply_initial_policies(moves->world); /* It reports its own violation. */
}

/* Sends a put, delete or list edit. The result is unchecked, except that replicas must agree. */
static void send_random_change(struct sim_shard_transfers *moves, struct myco_core *core)
{
    static uint64_t value_words[CHURN_VALUE_SIZE / sizeof(uint64_t)];
    struct myco_sim_random *random = myco_sim_random(moves->world->sim);
    struct myco_put_options options = {.timeout_ms = 1000};
    struct myco_slice value = myco_bytes(value_words, sizeof value_words);
    struct myco_buf edits = {0};
    uint64_t septum = sim_writers_septum_id(moves->writers),
             choice = myco_sim_random_below(random, 4);
    char key[16];
    value_words[0] = myco_sim_random_below(random, UINT32_MAX);
    snprintf(key, sizeof key, choice < 2 ? "list %u" : "key %u",
        (unsigned)myco_sim_random_below(random, choice < 2 ? SHARD_COUNT : CHURN_KEYS));
    if (choice == 2)
        myco_core_put(core, septum, myco_str(key), value, &options, sim_ignore_result, NULL);
    if (choice == 3) myco_core_del(core, septum, myco_str(key), &options, sim_ignore_result, NULL);
    if (choice >= 2) return;
    myco_edits_begin(&edits, MYCO_TYPE_LIST);
    myco_edit_insert(&edits, (int64_t)myco_sim_random_below(random, TEST_LIST_ELEMENTS), value);
    myco_edit_remove_range(&edits, TEST_LIST_ELEMENTS, 1);
    struct myco_change change = {
        .kind = MYCO_CHANGE_EDIT, .key = myco_str(key), .value = myco_buf_as_slice(&edits)};
    myco_core_change(core, septum, &change, options.timeout_ms, NULL, sim_ignore_result, NULL);
    myco_buf_free(&edits);
}

static void run_churn_step(void *data)
{
    struct sim_shard_transfers *moves = data;
    struct sim_world *world = moves->world;
    struct myco_core *core = sim_random_node(world)->core;
    if (world->is_closing) return;
    if (moves->is_churning && core && myco_core_is_ready(core)) send_random_change(moves, core);
    myco_sim_schedule(world->sim, CHURN_INTERVAL_MS * MYCO_SIM_MS, run_churn_step, moves);
}

static bool find_active_transfer(void *data)
{
    struct sim_shard_transfers *moves = data;
    struct myco_full_sync_status transfers[MYCO_REPLICAS_MAX];
    for (unsigned i = 0; i < moves->world->options.nodes; i++) {
        struct myco_core *core = moves->world->nodes[i].core;
        for (uint32_t h = 0; core && h < SHARD_COUNT; h++) {
            struct core_replica *replica =
                core_replica_find(core, sim_writers_septum_id(moves->writers), h);
            size_t count =
                replica ? myco_shard_list_full_syncs(replica->shard, transfers, MYCO_REPLICAS_MAX)
                        : 0;
            for (size_t c = 0; c < count; c++) {
                if (!transfers[c].sent_bytes || transfers[c].total_bytes < SIM_LARGE_VALUE_SIZE)
                    continue;
                moves->source_host = i;
                moves->target_node = transfers[c].node;
                moves->sent_permille =
                    (unsigned)(transfers[c].sent_bytes * 1000 / transfers[c].total_bytes);
                return true;
            }
        }
    }
    return false;
}

static void kill_victim(struct sim_shard_transfers *moves)
{
    struct sim_world *world = moves->world;
    struct myco_sim_random *random = myco_sim_random(world->sim);
    enum victim_role role = moves->round % ROLE_COUNT;
    bool is_transferring =
        find_active_transfer(moves); /* If none, the last one's hosts are used. */
    struct myco_core *leader = sim_find_leader(world);
    unsigned victim =
        role == KILL_SOURCE ? moves->source_host : sim_find_host_of_node(world, moves->target_node);
    if (role == KILL_LEADER && leader) victim = sim_find_host_of_node(world, leader->identity.id);
    moves->kill_counts[role] += is_transferring;
    myco_sim_note(world->sim, victim, "dies in round %u%s", moves->round,
        is_transferring ? ", while a table is copied" : "");
    myco_sim_crash_kind(
        world->sim, victim, myco_sim_random_below(random, 2) ? MYCO_SIM_KILL : MYCO_SIM_POWER_LOSS);
    sim_node_restart(&world->nodes[victim], myco_sim_random_between(random, 50, DOWNTIME_MS_MAX));
}

static void wait_or_fail(
    struct sim_shard_transfers *moves, bool (*is_done)(void *), uint64_t ms, const char *failure)
{
    if (!sim_run_until(moves->world, is_done, moves, ms))
        sim_fail(moves->world, "round %u: %s", moves->round, failure);
}

static bool is_septum_filled(void *data)
{
    struct sim_shard_transfers *moves = data;
    return sim_writers_acked_count(moves->writers) > LARGE_VALUE_COUNT;
}

/* Returns true once the transfer's progress has reached `kill_at_permille`, or it has ended. */
static bool is_time_to_kill(void *data)
{
    struct sim_shard_transfers *moves = data;
    return !find_active_transfer(moves) || moves->sent_permille >= moves->kill_at_permille;
}

static int compare_ids(const void *a, const void *b)
{
    uint64_t left = *(const uint64_t *)a, right = *(const uint64_t *)b;
    return left < right ? -1 : left > right;
}

/* Returns true if all nodes are ready, and all replicas are in sync on the policy's nodes. */
static bool is_placed(void *data)
{
    struct sim_shard_transfers *moves = data;
    struct sim_world *world = moves->world;
    struct myco_core *leader = sim_find_leader(world);
    uint64_t node_ids[SIM_NODES_MAX];
    if (!sim_all_nodes_ready(world)) return false;
    for (unsigned i = 0; i < world->options.nodes; i++) node_ids[i] = world->nodes[i].identity.id;
    qsort(node_ids, world->options.nodes, sizeof *node_ids, compare_ids);
    const struct myco_septum_record *septum =
        leader ? myco_state_septum(leader->state, sim_writers_septum_id(moves->writers)) : NULL;
    for (uint32_t h = 0; septum && h < SHARD_COUNT; h++) {
        const struct myco_replica_set *set = &septum->shards[h].set;
        if (set->in_sync_count != REPLICA_COUNT || set->joining_count) return false;
        for (int replica = 0; replica < REPLICA_COUNT; replica++)
            if (!myco_set_has_in_sync(set, expected_node_id(moves, node_ids, h, replica), 0))
                return false;
    }
    return septum != NULL;
}

static bool replicas_know_commits(void *data)
{
    struct sim_shard_transfers *moves = data;
    return sim_replicas_know_commits(moves->world);
}

static void run_kill_round(struct sim_shard_transfers *moves)
{
    struct sim_world *world = moves->world;
    moves->round++;
    moves->is_churning = true;
    set_policies(moves);
    wait_or_fail(moves, find_active_transfer, TRANSFER_START_TIMEOUT_MS, "no table is copied");
    moves->kill_at_permille = (unsigned)sim_random_below(world, 1000);
    wait_or_fail(moves, is_time_to_kill, TRANSFER_TIMEOUT_MS, "a copy does not get on");
    if (world->violation[0]) return;
    kill_victim(moves);
    wait_or_fail(moves, is_placed, SETTLE_TIMEOUT_MS, "the hyphae do not get to where they belong");
    moves->is_churning = false;
    wait_or_fail(
        moves, replicas_know_commits, SETTLE_TIMEOUT_MS, "backups do not hear what is committed");
    sim_check_replicas(world);
}

static void run_transfer_scenario(struct sim_shard_transfers *moves)
{
    struct sim_world *world = moves->world;
    if (!sim_form_cluster(world)) return;
    sim_writers_start(moves->writers);
    wait_or_fail(moves, is_septum_filled, FILL_TIMEOUT_MS, "the septum does not take what is put");
    run_churn_step(moves);
    set_policies(moves);
    wait_or_fail(moves, is_placed, SETTLE_TIMEOUT_MS, "the hyphae do not get to where they belong");
    while (moves->round < world->options.kill_count && !world->violation[0]) run_kill_round(moves);
    sim_writers_stop(moves->writers);
    if (!sim_writers_read_back(moves->writers))
        sim_fail(world, "round %u: what was acknowledged can't be read", moves->round);
    wait_or_fail(
        moves, replicas_know_commits, SETTLE_TIMEOUT_MS, "backups do not hear what is committed");
    sim_check_replicas(world);
    for (int role = 0; role < ROLE_COUNT; role++)
        if (!moves->kill_counts[role] && moves->round >= 3 * ROLE_COUNT)
            sim_fail(world, "none of the %s died while a table was copied", role_names[role]);
}

void sim_shard_transfers_run_seed(const struct sim_options *options, struct sim_outcome *outcome)
{
    struct sim_options run_options = *options;
    struct sim_shard_transfers moves = {.policies = {{.kind = MYCO_POLICY_BALANCE, .name = "slow"},
                                            {.kind = MYCO_POLICY_PLACEMENT}}};
    char spec[64];
    myco_buf_bytes(&moves.policies[0].source, balance_policy, strlen(balance_policy));
    run_options.has_store = false;
    run_options.policies = moves.policies;
    run_options.policy_count = 2;
    struct sim_world *world = moves.world = sim_world_new(&run_options);
    snprintf(
        spec, sizeof spec, "kind=durable hyphae=%d replicas=%d", SHARD_COUNT, REPLICA_COUNT - 1);
    moves.writers = sim_writers_new(world, &(struct sim_writers_options){.septum_name = "large",
                                               .spec = spec,
                                               .writers_per_node = 1,
                                               .large_value_count = LARGE_VALUE_COUNT});
    run_transfer_scenario(&moves);
    sim_finish_run(world, outcome);
    if (!options->quiet) {
        printf("  %u moves; while a table was copied", moves.round);
        for (int role = 0; role < ROLE_COUNT; role++)
            printf("%s %u %s died", role ? "," : "", moves.kill_counts[role], role_names[role]);
        printf("\n");
        sim_writers_report(moves.writers, stdout);
    }
    sim_world_free(world);
    sim_writers_free(moves.writers);
    for (int i = 0; i < 2; i++) myco_buf_free(&moves.policies[i].source);
}
