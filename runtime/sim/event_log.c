/* Follows the cluster events that each simulated node reports. A node's sequence numbers must have
 * no gaps, and no two nodes may report different holders of one election in one epoch. Once the
 * cluster is idle, the last holder that a node has reported must be the one in its state. */
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/mem.h"
#include "consensus/state/policy_msgpack.h"
#include "core/member/member.h"
#include "sim/world.h"

struct sim_event_log_checker {
    /* Maps the hash of (election, epoch) to the hash of the holder's name. */
    struct myco_map holder_hashes;
    struct listener {
        uint64_t last_sequence;
        struct myco_map last_holders; /* Hash of election name → hash of holder name (1: none). */
    } listeners[SIM_NODES_MAX];
    uint64_t event_count;
};

static void init_event_log_checker(struct sim_world *world)
{
    world->event_log = myco_alloc(sizeof *world->event_log);
}

static void free_event_log_checker(struct sim_world *world)
{
    struct sim_event_log_checker *event_log = world->event_log;
    for (unsigned i = 0; i < SIM_NODES_MAX; i++)
        myco_map_free(&event_log->listeners[i].last_holders);
    myco_map_free(&event_log->holder_hashes);
    myco_free(event_log);
}

static uint64_t hash_name(const char *text, size_t size)
{
    return myco_hash(text, size) | 2; /* Avoids 0 (absent) and 1 (no holder). */
}

static uint64_t hash_string_field(const msgpack_object *fields, const char *key)
{
    const msgpack_object *value = myco_doc_get(fields, key);
    if (!value || value->type != MSGPACK_OBJECT_STR) return 1;
    return hash_name(value->via.str.ptr, value->via.str.size);
}

static void check_election_event(
    struct sim_node *node, const struct myco_event *event, const msgpack_object *fields)
{
    struct sim_event_log_checker *event_log = node->world->event_log;
    uint64_t name_hash = hash_name(event->subject, strlen(event->subject)), epoch = 0;
    uint64_t holder_hash = hash_string_field(fields, "to");
    myco_map_put_u64(&event_log->listeners[node->host].last_holders, name_hash, holder_hash);
    if (holder_hash == 1) return;
    const msgpack_object *epoch_field = myco_doc_get(fields, "epoch");
    if (!epoch_field || !myco_doc_to_u64(epoch_field, &epoch)) {
        sim_fail(node->world, "n%u tells of %s without an epoch", node->host + 1, event->subject);
        return;
    }
    uint64_t previous_holder =
        myco_map_put_u64(&event_log->holder_hashes, myco_hash_mix(name_hash, epoch), holder_hash);
    if (previous_holder && previous_holder != holder_hash)
        sim_fail(node->world, "n%u tells of another holder of %s in epoch %llx than others",
            node->host + 1, event->subject, (unsigned long long)epoch);
}

static void on_event(const struct myco_event *event, void *data)
{
    struct sim_node *node = data;
    struct listener *listener = &node->world->event_log->listeners[node->host];
    msgpack_unpacked fields;
    node->world->event_log->event_count++;
    if (event->sequence != listener->last_sequence + 1)
        sim_fail(node->world, "n%u tells event %llu after %llu", node->host + 1,
            (unsigned long long)event->sequence, (unsigned long long)listener->last_sequence);
    listener->last_sequence = event->sequence;
    msgpack_unpacked_init(&fields);
    if (msgpack_unpack_next(&fields, event->fields.data, event->fields.size, NULL) !=
        MSGPACK_UNPACK_SUCCESS)
        sim_fail(node->world, "n%u tells nonsense", node->host + 1);
    else if (strncmp(event->kind, "election.", 9) == 0)
        check_election_event(node, event, &fields.data);
    msgpack_unpacked_destroy(&fields);
}

static void follow_events_on_node_up(struct sim_node *node)
{
    struct listener *listener = &node->world->event_log->listeners[node->host];
    listener->last_sequence = 0;
    myco_map_free(&listener->last_holders);
    myco_core_follow_events(node->core, 0, on_event, node);
}

/* Checks that each node's last event per election names its current leader, handovers aside. */
void sim_event_log_verify(struct sim_world *world)
{
    for (unsigned i = 0; i < world->options.nodes; i++) {
        struct myco_core *core = world->nodes[i].core;
        for (uint32_t e = 0; core && e < core->state->election_count; e++) {
            const struct myco_election_record *election = core->state->elections[e];
            size_t size = strlen(election->name);
            uint64_t reported_hash = myco_map_get_u64(
                &world->event_log->listeners[i].last_holders, hash_name(election->name, size));
            const char *holder = election->holder ? core_node_name(core, election->holder) : NULL;
            uint64_t actual_hash = holder ? hash_name(holder, strlen(holder)) : 1;
            if (reported_hash && reported_hash != actual_hash && !election->transfer_to)
                sim_fail(world, "n%u told last of another holder of %s than %s", i + 1,
                    election->name, holder ? holder : "nobody");
        }
    }
}

static void report_event_log_count(struct sim_world *world, FILE *file)
{
    fprintf(file, "  %llu events told to operators\n",
        (unsigned long long)world->event_log->event_count);
}

const struct sim_actor_hooks sim_event_log_actor = {
    .open = init_event_log_checker,
    .close = free_event_log_checker,
    .node_up = follow_events_on_node_up,
    .report = report_event_log_count,
};
