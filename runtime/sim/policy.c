/* Runs user-supplied policies in the simulated cluster: `mycorrizal sim --policy FILE`. They are
 * checked, and then applied through the Raft log as an operator would apply them. Their effects are
 * counted from the leader's events. A policy that fails when it is evaluated is a violation. */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/parse_units.h"
#include "consensus/state/policy_msgpack.h"
#include "sandbox/lua_files.h"
#include "sandbox/policy_source.h"
#include "sim/world.h"

#define APPLY_TIMEOUT_MS 10000

/* Reads the source of a built-in policy. `path` has the form KIND/NAME. */
static bool read_built_in(const char *path, struct myco_buf *source)
{
    char lua_path[MYCO_LUA_PATH_MAX], kind[64];
    const char *slash = strchr(path, '/');
    if (!slash || strpbrk(slash + 1, "./") || myco_lua_override_dir(NULL, lua_path, NULL))
        return false;
    snprintf(kind, sizeof kind, "%.*s", (int)(slash - path), path);
    return myco_lua_policy_read(lua_path, kind, slash + 1, source, NULL) == 0;
}

static int read_file(const char *path, struct myco_buf *source, struct myco_err *err)
{
    char bytes[4096];
    FILE *file = fopen(path, "rbe");
    if (!file && read_built_in(path, source)) return 0;
    if (!file) return myco_err(err, MYCO_ENOTFOUND, "there is no file %s", path);
    for (size_t size;
         source->size <= MYCO_POLICY_SIZE_MAX && (size = fread(bytes, 1, sizeof bytes, file)) > 0;)
        myco_buf_bytes(source, bytes, size);
    fclose(file);
    return 0;
}

static int read_policy_kind(
    const struct sim_initial_policy *policy, int *kind, struct myco_err *err)
{
    struct myco_buf description = {0};
    msgpack_unpacked doc;
    int rc =
        myco__policy_describe(policy->name, myco_buf_as_slice(&policy->source), &description, err);
    msgpack_unpacked_init(&doc);
    *kind = -1;
    if (rc == 0 && msgpack_unpack_next(&doc, (const char *)description.data, description.size,
                       NULL) == MSGPACK_UNPACK_SUCCESS) {
        const msgpack_object *name = myco_doc_get(&doc.data, "kind");
        if (name && name->type == MSGPACK_OBJECT_STR)
            *kind = myco_policy_kind_from_name(myco_bytes(name->via.str.ptr, name->via.str.size));
    }
    msgpack_unpacked_destroy(&doc);
    myco_buf_free(&description);
    if (rc == 0 && *kind < 0) rc = myco_err(err, MYCO_EPOLICY, "does not say its kind");
    return rc;
}

int sim_policy_read(struct sim_initial_policy *policy, const char *path, struct myco_err *err)
{
    const char *slash = strrchr(path, '/');
    myco_text_copy(policy->name, sizeof policy->name, slash ? slash + 1 : path);
    char *extension = strstr(policy->name, ".lua");
    if (extension) *extension = 0;
    int rc = read_file(path, &policy->source, err);
    if (rc == 0) rc = read_policy_kind(policy, &policy->kind, err);
    if (rc == 0)
        rc =
            myco__policy_check(policy->kind, policy->name, myco_buf_as_slice(&policy->source), err);
    return rc ? myco_err_wrap(err, rc, "%s", path) : 0;
}

struct policy_rollout {
    struct sim_world *world;
    bool is_submitted;
};

static bool is_policy_active(const struct sim_world *world, const struct sim_initial_policy *policy)
{
    for (unsigned i = 0; i < world->options.nodes; i++) {
        const struct myco_core *core = world->nodes[i].core;
        const struct myco_policy_version *version =
            core ? myco_state_policy(core->state, policy->kind) : NULL;
        if (!version || strcmp(version->name, policy->name) != 0) return false;
    }
    return true;
}

static bool poll_rollout(void *data)
{
    struct policy_rollout *rollout = data;
    struct sim_world *world = rollout->world;
    struct myco_core *leader = sim_find_leader(world);
    bool all_active = true;
    if (!leader) return false;
    for (unsigned i = 0; i < world->options.policy_count; i++) {
        const struct sim_initial_policy *policy = &world->options.policies[i];
        struct myco_buf body = {0};
        all_active &= is_policy_active(world, policy);
        if (rollout->is_submitted) continue;
        myco_command_policy(
            &body, policy->kind, policy->name, myco_buf_as_slice(&policy->source), "sim", 0);
        myco_core_submit(leader, MYCO_COMMAND_POLICY, &body, APPLY_TIMEOUT_MS, NULL, NULL);
    }
    rollout->is_submitted = true;
    return all_active;
}

bool sim_apply_initial_policies(struct sim_world *world)
{
    struct policy_rollout rollout = {.world = world};
    if (!sim_run_until(world, poll_rollout, &rollout, APPLY_TIMEOUT_MS))
        sim_fail(world, "the policies did not come into force");
    return !world->violation[0];
}

static uint64_t read_event_count(const struct myco_event *event)
{
    uint64_t event_count = 1;
    msgpack_unpacked doc;
    msgpack_unpacked_init(&doc);
    if (msgpack_unpack_next(&doc, event->fields.data, event->fields.size, NULL) ==
        MSGPACK_UNPACK_SUCCESS)
        /* An event without this field counts once. */
        (void)myco_doc_to_u64(myco_doc_get(&doc.data, "count"), &event_count);
    msgpack_unpacked_destroy(&doc);
    return event_count;
}

static void on_event(const struct myco_event *event, void *data)
{
    struct sim_node *node = data;
    struct sim_world *world = node->world;
    struct sim_policy_effects *effects = &world->policy_effects;
    if (strcmp(event->kind, "policy.failed") == 0) sim_fail(world, "%s", event->text);
    if (sim_find_leader(world) != node->core) return;
    if (strcmp(event->kind, "hyphae.moved") == 0)
        effects->moved_primaries += read_event_count(event);
    effects->moved_leaderships += strcmp(event->kind, "election.moved") == 0;
}

static void follow_policy_events_on_node_up(struct sim_node *node)
{
    if (node->world->options.policy_count) myco_core_follow_events(node->core, 0, on_event, node);
}

static void report_node(const struct myco_state *state, const struct sim_node *node, FILE *file)
{
    unsigned elections_held = 0, primaries = 0, replicas = 0;
    uint64_t id = node->identity.id;
    for (uint32_t i = 0; i < state->election_count; i++)
        elections_held += state->elections[i]->holder == id;
    for (uint32_t s = 0; s < state->septum_count; s++) {
        for (uint32_t h = 0; h < state->septa[s]->options.shard_count; h++) {
            const struct myco_replica_set *set = &state->septa[s]->shards[h].set;
            primaries += set->primary == id;
            replicas += myco_set_has_in_sync(set, id, 0);
        }
    }
    fprintf(file, "    n%u leads %u, is primary of %u hyphae, and holds %u\n", node->host + 1,
        elections_held, primaries, replicas);
}

static void policy_report(struct sim_world *world, FILE *file)
{
    const struct sim_options *options = &world->options;
    struct myco_core *leader = sim_find_leader(world);
    if (!options->policy_count) return;
    fprintf(file, "  under");
    for (unsigned i = 0; i < options->policy_count; i++)
        fprintf(file, "%s %s/%s", i ? "," : "", myco_policy_kind_name(options->policies[i].kind),
            options->policies[i].name);
    fprintf(file, ": %llu times a hypha got another primary, %llu leaderships moved\n",
        (unsigned long long)world->policy_effects.moved_primaries,
        (unsigned long long)world->policy_effects.moved_leaderships);
    if (world->policy_effects.forced_upload)
        fprintf(
            file, "    what the plan lets wait was uploaded before the nodes lost everything\n");
    for (unsigned i = 0; leader && i < options->nodes; i++)
        report_node(leader->state, &world->nodes[i], file);
}

const struct sim_actor_hooks sim_policy_actor = {
    .node_up = follow_policy_events_on_node_up,
    .report = policy_report,
};
