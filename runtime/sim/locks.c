/* The simulator's lock workload. Each node has two clients that wait for a mutex or a semaphore,
 * hold it for a while and release it, or occasionally stop waiting. Nodes also meet at a barrier.
 *
 * At no instant does a lock have more holders than permits, or do two holders share a fencing
 * token's name. The epochs of each name increase. No party passes the barrier before all have
 * arrived. After the faults have ended, every waiting client acquires its lock. */
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "sim/client_nodes.h"

#define CLIENTS_PER_NODE 2
#define BARRIER_PARTIES  2
#define THINK_TIME_MS    400
#define LOCK_HOLD_MS_MAX 300
#define WAIT_TIMEOUT_MS  3000
#define PERMIT_COUNT(n)  ((n) == 0 ? 1u : 2u)

static const char *const lock_names[2] = {"mutex", "semaphore"};

struct client {
    struct sim_node *node;
    struct myco_core_lock *lock;
    unsigned lock_index;
    bool is_holder;
    char fence[MYCO_FENCE_NAME_SIZE_MAX + 1];
    unsigned timer_id; /* Timers with an older ID are ignored. */
    bool has_acquired; /* It has held a lock since sim_locks_begin_final_round(). */
};

struct sim_locks {
    struct sim_world *world;
    struct client clients[SIM_NODES_MAX][CLIENTS_PER_NODE];
    struct myco_core_lock *barrier_waits[SIM_NODES_MAX];
    struct myco_map newest_epochs; /* Maps the hash of a fence's name to its newest epoch. */
    struct myco_list timers;
    uint64_t acquired_count, given_up_count, lost_count, arrival_count, passed_count;
    struct sim_workload_loop loop;
};

struct lock_timer {
    struct myco_list link;
    struct client *client;
    unsigned timer_id;
};

static void new_locks_workload(struct sim_world *world)
{
    struct sim_locks *locks = myco_alloc(sizeof *locks);
    locks->world = world;
    myco_list_init(&locks->timers);
    world->locks = locks;
}

static void free_locks_workload(struct sim_world *world)
{
    struct sim_locks *locks = world->locks;
    struct myco_list *timer_link;
    while (
        (timer_link = myco_list_pop(&locks->timers))) /* The run ended before these timers fired. */
        myco_free(MYCO_CONTAINER(timer_link, struct lock_timer, link));
    myco_map_free(&locks->newest_epochs);
    myco_free(locks);
}

void sim_locks_check(struct sim_world *world)
{
    struct sim_locks *locks = world->locks;
    for (unsigned lock_index = 0; locks && lock_index < 2; lock_index++) {
        struct myco_map fences = {0};
        unsigned holders = 0;
        for (unsigned i = 0; i < sim_host_count(world) * CLIENTS_PER_NODE; i++) {
            struct client *client = &locks->clients[i / CLIENTS_PER_NODE][i % CLIENTS_PER_NODE];
            if (!client->lock || client->lock_index != lock_index ||
                !myco_core_lock_is_held(client->lock))
                continue;
            holders++;
            if (!client->is_holder) continue; /* Its callback has not reported the lock yet. */
            uint64_t key = myco_hash(client->fence, strlen(client->fence));
            if (myco_map_put(&fences, key, client))
                sim_fail(world, "two hold the fence %s, one of them n%u", client->fence,
                    client->node->host + 1);
        }
        myco_map_free(&fences);
        if (holders > PERMIT_COUNT(lock_index))
            sim_fail(world, "%u hold %s, which has %u permits", holders, lock_names[lock_index],
                PERMIT_COUNT(lock_index));
    }
}

static void schedule_step(struct client *client, uint64_t ms);

static void on_lock_state(const struct myco_lock_state *state, void *data)
{
    struct client *client = data;
    struct sim_locks *locks = client->node->world->locks;
    struct sim_world *world = locks->world;
    if (!state->held) {
        locks->lost_count += client->is_holder;
        client->is_holder = false;
        schedule_step(client, 1);
        return;
    }
    client->is_holder = client->has_acquired = true;
    snprintf(client->fence, sizeof client->fence, "%s", state->fence.name);
    uint64_t key = myco_hash(client->fence, strlen(client->fence));
    uint64_t previous_epoch = myco_map_get_u64(&locks->newest_epochs, key);
    if (state->epoch <= previous_epoch)
        sim_fail(world, "n%u was given %s with epoch %llx after %llx", client->node->host + 1,
            client->fence, (unsigned long long)state->epoch, (unsigned long long)previous_epoch);
    myco_map_put_u64(&locks->newest_epochs, key, state->epoch);
    locks->acquired_count++;
    sim_mark_exercised(world, SIM_LOCKS);
    sim_locks_check(world);
    schedule_step(client, sim_random_below(world, LOCK_HOLD_MS_MAX));
}

static void release_lock(struct client *client)
{
    if (client->lock) myco_core_unlock(client->lock);
    client->lock = NULL;
    client->is_holder = false;
}

static void run_client_step(void *data)
{
    struct lock_timer *timer = data;
    struct client *client = timer->client;
    bool is_latest_timer = timer->timer_id == client->timer_id;
    myco_list_remove(&timer->link);
    myco_free(timer);
    struct sim_node *node = client->node;
    if (!is_latest_timer || !node || !node->core || node->world->violation[0]) return;
    struct sim_world *world = node->world;
    struct sim_locks *locks = world->locks;
    struct myco_sim_random *random = myco_sim_random(world->sim);
    if (client->lock) { /* The hold time is over, the request failed, or the client gives up. */
        locks->given_up_count += !client->is_holder;
        release_lock(client);
        schedule_step(client, myco_sim_random_below(random, THINK_TIME_MS));
    } else if (!locks->loop.is_stopped && myco_core_is_ready(node->core)) {
        client->lock_index = (unsigned)myco_sim_random_below(random, 2);
        bool is_try_lock = myco_sim_random_below(random, 4) == 0;
        client->lock = myco_core_lock(node->core, MYCO_LOCK_LOCK, lock_names[client->lock_index],
            PERMIT_COUNT(client->lock_index), is_try_lock, WAIT_TIMEOUT_MS, on_lock_state, client);
        client->timer_id++;
        if (myco_sim_random_below(random, 8) == 0)
            schedule_step(client, myco_sim_random_below(random, WAIT_TIMEOUT_MS));
    } else {
        schedule_step(client, THINK_TIME_MS);
    }
}

static void schedule_step(struct client *client, uint64_t ms)
{
    struct lock_timer *timer = myco_alloc(sizeof *timer);
    timer->client = client;
    timer->timer_id = ++client->timer_id;
    myco_list_append(&client->node->world->locks->timers, &timer->link);
    myco_sim_schedule(client->node->world->sim, ms * MYCO_SIM_MS, run_client_step, timer);
}

static void on_barrier_state(const struct myco_lock_state *state, void *data)
{
    struct sim_node *node = data;
    struct sim_locks *locks = node->world->locks;
    if (state->status == 0 && ++locks->passed_count > locks->arrival_count)
        sim_fail(node->world, "%llu passed the barrier, and %llu came to it",
            (unsigned long long)locks->passed_count, (unsigned long long)locks->arrival_count);
    if (!locks->barrier_waits[node->host]) return;
    myco_core_unlock(locks->barrier_waits[node->host]);
    locks->barrier_waits[node->host] = NULL;
}

static void run_barrier_step(void *data)
{
    struct sim_locks *locks = data;
    struct sim_world *world = locks->world;
    if (!sim_workload_loop_continues(world, &locks->loop)) return;
    uint64_t host = sim_random_below(world, world->options.nodes);
    struct sim_node *node = &world->nodes[host];
    if (node->core && myco_core_is_ready(node->core) && !locks->barrier_waits[host] &&
        world->options.nodes > 1) {
        locks->arrival_count++;
        locks->barrier_waits[host] = myco_core_lock(node->core, MYCO_LOCK_BARRIER, "meeting",
            BARRIER_PARTIES, false, WAIT_TIMEOUT_MS, on_barrier_state, node);
    }
    myco_sim_schedule(world->sim, 500 * MYCO_SIM_MS, run_barrier_step, locks);
}

static void locks_node_up(struct sim_node *node)
{
    for (unsigned i = 0; i < CLIENTS_PER_NODE; i++) {
        struct client *client = &node->world->locks->clients[node->host][i];
        client->node = node;
        schedule_step(client, 10 + i);
    }
}

/* Releases the node's locks before its core is freed, so that no callback reports their loss. */
static void locks_node_down(struct sim_node *node)
{
    struct sim_locks *locks = node->world->locks;
    locks->barrier_waits[node->host] = NULL;
    for (unsigned i = 0; i < CLIENTS_PER_NODE; i++) {
        struct client *client = &locks->clients[node->host][i];
        if (client->lock) myco_core_unlock(client->lock);
        unsigned next_timer_id = client->timer_id + 1;
        *client = (struct client){.node = node, .timer_id = next_timer_id};
    }
}

static void start_locks_workload(struct sim_world *world)
{
    sim_workload_loop_start(world, &world->locks->loop, run_barrier_step, world->locks);
}

void sim_locks_begin_final_round(struct sim_world *world)
{
    for (unsigned i = 0; i < sim_host_count(world) * CLIENTS_PER_NODE; i++)
        world->locks->clients[i / CLIENTS_PER_NODE][i % CLIENTS_PER_NODE].has_acquired = false;
}

bool sim_locks_all_acquired(struct sim_world *world)
{
    for (unsigned i = 0; i < sim_host_count(world) * CLIENTS_PER_NODE; i++)
        if (!world->locks->clients[i / CLIENTS_PER_NODE][i % CLIENTS_PER_NODE].has_acquired)
            return false;
    return true;
}

void sim_locks_stop(struct sim_world *world)
{
    world->locks->loop.is_stopped = true;
}

static void report_locks_workload(struct sim_world *world, FILE *file)
{
    const struct sim_locks *locks = world->locks;
    fprintf(file, "  %llu locks acquired, %llu not got, %llu lost; %llu of %llu passed a barrier\n",
        (unsigned long long)locks->acquired_count, (unsigned long long)locks->given_up_count,
        (unsigned long long)locks->lost_count, (unsigned long long)locks->passed_count,
        (unsigned long long)locks->arrival_count);
}

const struct sim_actor_hooks sim_locks_actor = {
    .open = new_locks_workload,
    .close = free_locks_workload,
    .node_up = locks_node_up,
    .node_down = locks_node_down,
    .start = start_locks_workload,
    .report = report_locks_workload,
};
