/* The simulator's pub/sub and election workload. Each node has a publisher, a subscriber, a queue
 * group member, and candidates in a few elections, which resign occasionally. It checks that:
 * - A subscription receives each message at most once, and each publisher's messages in order.
 * - At most one member of a queue group receives a message.
 * - A subscriber's loss notices cover every message it missed. After the faults, none is missed.
 * - At most one node at a time is notified that it leads an election, and leaders' epochs
 *   increase. */
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "pubsub/bus.h"
#include "sim/world.h"

#define PUBLISH_INTERVAL_MS 70
#define RESIGN_INTERVAL_MS  2500
#define ELECTION_COUNT      3

static const char *const election_names[ELECTION_COUNT] = {"alpha", "beta", "gamma"};

/* A node's subscriptions since its last start, and what they have received from each publisher. */
struct subscriber {
    struct sim_node *node;
    struct myco_bus_sub *plain_sub, *group_sub;
    struct myco_map last_numbers; /* Maps each publisher to its last message number received. */
    uint64_t missed_count, reported_gaps; /* Messages missed, and how many `on_gap` reported. */
    /* It started beside an older release, which reports no lost messages. */
    bool saw_old_version_node;
};

struct candidate {
    struct sim_node *node;
    struct myco_campaign *campaign; /* NULL after it has resigned. */
    unsigned election_index;
    bool is_leader;
    uint64_t epoch;
};

struct sim_pubsub_election_workload {
    struct sim_world *world;
    struct subscriber subscribers[SIM_NODES_MAX];
    struct candidate candidates[SIM_NODES_MAX][ELECTION_COUNT];
    uint64_t last_sent[SIM_NODES_MAX], final_sent[SIM_NODES_MAX]; /* Message numbers, per host. */
    uint64_t highest_epochs[ELECTION_COUNT]; /* The highest epoch held in each election. */
    struct myco_map group_received;          /* The messages that the queue group has received. */
    uint64_t publish_count, delivery_count, group_count, win_count;
    struct sim_workload_loop loop;
};

static void init_pubsub_election_workload(struct sim_world *world)
{
    struct sim_pubsub_election_workload *workload = myco_alloc(sizeof *workload);
    workload->world = world;
    world->events = workload;
}

static void free_workload(struct sim_world *world)
{
    struct sim_pubsub_election_workload *workload = world->events;
    for (unsigned i = 0; i < SIM_NODES_MAX; i++)
        myco_map_free(&workload->subscribers[i].last_numbers);
    myco_map_free(&workload->group_received);
    myco_free(workload);
}

/* Parses a payload: u32 host, u32 start count, u64 number. The first two identify the publisher. */

static bool parse_payload(const struct myco_msg *msg, uint64_t *publisher, uint64_t *number)
{
    struct myco_reader in = myco_reader(msg->data.data, msg->data.size);
    *publisher = (uint64_t)myco_read_u32(&in) << 32;
    *publisher |= myco_read_u32(&in);
    *number = myco_read_u64(&in);
    return myco_read_done(&in);
}

static void on_received(const struct myco_msg *msg, void *data)
{
    struct subscriber *subscriber = data;
    struct sim_world *world = subscriber->node->world;
    uint64_t publisher, number;
    if (!parse_payload(msg, &publisher, &number)) {
        sim_fail(world, "n%u heard a message that nobody sent", subscriber->node->host + 1);
        return;
    }
    uint64_t key = myco_hash_mix(publisher, 1);
    uint64_t last_number = myco_map_get_u64(&subscriber->last_numbers, key);
    if (number <= last_number)
        sim_fail(world, "n%u heard message %llu of n%llu after its message %llu",
            subscriber->node->host + 1, (unsigned long long)number,
            (unsigned long long)(publisher >> 32) + 1, (unsigned long long)last_number);
    if (last_number && !subscriber->saw_old_version_node)
        subscriber->missed_count += number - last_number - 1;
    myco_map_put_u64(&subscriber->last_numbers, key, number);
    world->events->delivery_count++;
    sim_mark_exercised(world, SIM_PUBSUB);
}

static void on_gap(uint64_t missed, bool has_ended, void *data)
{
    (void)has_ended;
    ((struct subscriber *)data)->reported_gaps += missed;
}

static void on_group_message(const struct myco_msg *msg, void *data)
{
    struct subscriber *subscriber = data;
    struct sim_pubsub_election_workload *workload = subscriber->node->world->events;
    uint64_t publisher, number;
    if (!parse_payload(msg, &publisher, &number)) return;
    if (myco_map_put(&workload->group_received, myco_hash_mix(myco_hash_mix(publisher, 2), number),
            subscriber))
        sim_fail(workload->world, "two members of a queue group heard message %llu of n%llu",
            (unsigned long long)number, (unsigned long long)(publisher >> 32) + 1);
    workload->group_count++;
}

static void publish_message(struct sim_pubsub_election_workload *events, struct sim_node *node)
{
    struct myco_buf data = {0};
    char subject[32];
    snprintf(subject, sizeof subject, "events.n%u", node->host + 1);
    myco_buf_u32(&data, node->host);
    myco_buf_u32(&data, node->start_count);
    myco_buf_u64(&data, ++events->last_sent[node->host]);
    if (myco_bus_publish(myco_core_bus(node->core), myco_str(subject), myco_buf_as_slice(&data),
            myco_bytes(NULL, 0), NULL, NULL) == MYCO_EFULL)
        events->last_sent[node->host]--; /* Nobody received it, so reuse its number. */
    events->publish_count++;
    myco_buf_free(&data);
}

static struct sim_node *pick_usable_node(struct sim_world *world)
{
    struct sim_node *node = sim_random_node(world);
    return sim_node_is_usable(node) ? node : NULL;
}

static void run_publish_step(void *data)
{
    struct sim_pubsub_election_workload *events = data;
    struct sim_world *world = events->world;
    if (!sim_workload_loop_continues(world, &events->loop)) return;
    struct sim_node *node = pick_usable_node(world);
    if (node) publish_message(events, node);
    myco_sim_schedule(world->sim, PUBLISH_INTERVAL_MS * MYCO_SIM_MS / world->options.nodes,
        run_publish_step, events);
}

void sim_pubsub_publish_final(struct sim_world *world)
{
    for (unsigned i = 0; i < world->options.nodes; i++) {
        publish_message(world->events, &world->nodes[i]);
        world->events->final_sent[i] = world->events->last_sent[i];
    }
}

static uint64_t publisher_on(const struct sim_world *world, unsigned host)
{
    return (uint64_t)host << 32 | world->nodes[host].start_count;
}

/* With small limits, other traffic can fill a send queue, so a final message can be a gap too. */
static bool has_final_messages(const struct sim_world *world, const struct subscriber *subscriber)
{
    uint64_t lacking_count = 0;
    for (unsigned sender = 0; sender < world->options.nodes; sender++)
        lacking_count +=
            world->events->final_sent[sender] - myco_map_get_u64(&subscriber->last_numbers,
                                                    myco_hash_mix(publisher_on(world, sender), 1));
    return (!lacking_count || sim_has_feature(world, SIM_SMALL_LIMITS)) &&
           subscriber->reported_gaps >= subscriber->missed_count + lacking_count;
}

bool sim_pubsub_all_received(struct sim_world *world)
{
    struct sim_pubsub_election_workload *workload = world->events;
    for (unsigned host = 0; host < world->options.nodes; host++) {
        uint64_t key =
            myco_hash_mix(myco_hash_mix(publisher_on(world, host), 2), workload->final_sent[host]);
        if (!has_final_messages(world, &workload->subscribers[host]) ||
            !myco_map_get(&workload->group_received, key))
            return false;
    }
    return true;
}

static void on_election_state(const struct myco_election_state *state, void *data)
{
    struct candidate *candidate = data;
    struct sim_world *world = candidate->node->world;
    struct sim_pubsub_election_workload *events = world->events;
    if (state->held) events->win_count += !candidate->is_leader;
    candidate->is_leader = state->held;
    candidate->epoch = state->epoch;
    if (!state->held) return;
    if (state->epoch < events->highest_epochs[candidate->election_index])
        sim_fail(world, "n%u leads %s with epoch %llx after %llx was held",
            candidate->node->host + 1, state->name, (unsigned long long)state->epoch,
            (unsigned long long)events->highest_epochs[candidate->election_index]);
    for (unsigned i = 0; i < world->options.nodes; i++) {
        const struct candidate *other = &events->candidates[i][candidate->election_index];
        if (other == candidate || !other->is_leader || !other->node->core) continue;
        if (other->epoch == state->epoch)
            sim_fail(world, "n%u and n%u were given the same epoch %llx of %s",
                candidate->node->host + 1, i + 1, (unsigned long long)state->epoch, state->name);
        /* Two nodes may both believe that they lead, because a paused former leader may not have
         * been notified yet. invariants.c checks that its lease has really expired. */
    }
    events->highest_epochs[candidate->election_index] = state->epoch;
    sim_check_invariants(world);
}

static void start_campaign(struct candidate *candidate)
{
    struct myco_campaign_options options = {.priority = (int)(candidate->node->host % 3) - 1,
        .labels = candidate->election_index ? "" : "warm",
        .cooldown_ms = candidate->node->host == 1 ? 500 : 0};
    candidate->campaign = myco_core_campaign_with_options(candidate->node->core,
        election_names[candidate->election_index], &options, on_election_state, candidate);
}

static void toggle_random_campaign(void *data)
{
    struct sim_pubsub_election_workload *workload = data;
    struct sim_world *world = workload->world;
    struct sim_node *node = pick_usable_node(world);
    uint64_t election_index = sim_random_below(world, ELECTION_COUNT);
    struct candidate *candidate = node ? &workload->candidates[node->host][election_index] : NULL;
    if (candidate && !node->is_leaving && !world->violation[0]) {
        if (candidate->campaign) {
            myco_core_resign(candidate->campaign);
            candidate->campaign = NULL;
            candidate->is_leader = false;
        } else {
            start_campaign(candidate);
        }
    }
    myco_sim_schedule(world->sim, RESIGN_INTERVAL_MS * MYCO_SIM_MS / world->options.nodes,
        toggle_random_campaign, workload);
}

static void pubsub_workload_on_node_up(struct sim_node *node)
{
    struct sim_pubsub_election_workload *events = node->world->events;
    struct subscriber *subscriber = &events->subscribers[node->host];
    struct myco_bus *bus = myco_core_bus(node->core);
    myco_map_free(&subscriber->last_numbers);
    *subscriber = (struct subscriber){.node = node};
    for (unsigned i = 0; i < node->world->options.nodes; i++)
        subscriber->saw_old_version_node |= node->world->nodes[i].is_old_version;
    struct myco_sub_options options = {.gap = on_gap};
    int rc = myco_bus_subscribe_with(
        bus, myco_str("events.*"), &options, on_received, subscriber, &subscriber->plain_sub, NULL);
    /* Only odd hosts join the queue group, or every message would go to a local member. */
    if (rc == 0 && (node->world->options.nodes == 1 || node->host % 2))
        rc = myco_bus_subscribe(bus, myco_str("events.>"), myco_str("group"), on_group_message,
            subscriber, &subscriber->group_sub, NULL);
    MYCO_ASSERT(rc == 0);
    for (unsigned election = 0; election < ELECTION_COUNT; election++) {
        events->candidates[node->host][election] =
            (struct candidate){.node = node, .election_index = election};
        start_campaign(&events->candidates[node->host][election]);
    }
}

/* Forgets the node's campaigns, whose handles are freed with its core. */
void sim_pubsub_on_node_down(struct sim_node *node)
{
    for (unsigned election = 0; election < ELECTION_COUNT; election++) {
        struct candidate *candidate = &node->world->events->candidates[node->host][election];
        candidate->campaign = NULL;
        candidate->is_leader = false;
    }
}

static void start_pubsub_election_workload(struct sim_world *world)
{
    struct sim_pubsub_election_workload *events = world->events;
    sim_workload_loop_start(world, &events->loop, run_publish_step, events);
    if (!events->publish_count) myco_sim_schedule(world->sim, 0, toggle_random_campaign, events);
}

static void stop_pubsub_election_workload(struct sim_world *world)
{
    world->events->loop.is_stopped = true;
}

static void print_pubsub_workload_counts(struct sim_world *world, FILE *file)
{
    const struct sim_pubsub_election_workload *workload = world->events;
    fprintf(file,
        "  %llu events published, %llu heard, %llu by the group; %llu times a leader was told\n",
        (unsigned long long)workload->publish_count, (unsigned long long)workload->delivery_count,
        (unsigned long long)workload->group_count, (unsigned long long)workload->win_count);
    uint64_t missed_count = 0, reported = 0;
    for (unsigned i = 0; i < workload->world->options.nodes; i++) {
        missed_count += workload->subscribers[i].missed_count;
        reported += workload->subscribers[i].reported_gaps;
    }
    fprintf(file, "  %llu missed by who lives still, who was told of %llu\n",
        (unsigned long long)missed_count, (unsigned long long)reported);
}

const struct sim_actor_hooks sim_events_actor = {
    .open = init_pubsub_election_workload,
    .close = free_workload,
    .node_up = pubsub_workload_on_node_up,
    .node_down = sim_pubsub_on_node_down,
    .start = start_pubsub_election_workload,
    .stop = stop_pubsub_election_workload,
    .report = print_pubsub_workload_counts,
};
