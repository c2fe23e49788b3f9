/* The interface through which the core evaluates policies. The input and the result are MessagePack
 * documents. The Lua sandbox (bridge/sandbox/policies.h) implements it; without one, built-in rules
 * apply. Policies run only after a change, and never in the path of a get, put or publish. */
#pragma once

#include "base/buf.h"

/* X(symbol, "kind", "function"): the function is called with (world, options). scripts/reference
 * takes the description of each kind from this list:
 *
 * - discovery: Finds the addresses of other nodes before a node joins a cluster.
 * - topology: Decides which nodes connect directly to each other.
 * - voters: Decides which nodes vote in the consensus (Raft) group, and which are standbys that can
 *   replace a failed voter.
 * - election: Decides which candidate leads an election.
 * - placement: Decides which nodes hold each shard.
 * - balance: Decides how many shards are moved between nodes at a time during rebalancing, and how
 *   fast.
 * - persistence: Decides when a durable septum is uploaded to the object store, and how long
 *   backups are retained.
 * - topics: Decides which stream stores a published message, based on the message's subject.
 * - queue: Decides what share of the messages each member of a queue group receives.
 * - slow_subscriber: Decides what happens when a subscriber's queue is full.
 * - eviction: Decides which entries a full cache evicts.
 * - authz: Determines a user's permissions.
 * - processor: Defines entry processors: Lua functions that update a key's value on the primary
 *   node of its shard.
 * - assignment: Decides which daemon runs a workflow that must run on only one daemon at a time.
 * - rollout: Decides whether a new workflow version is deployed to more daemons or rolled back.
 * - sharding: Decides which shard of a septum holds each key. */
#define MYCO_POLICY_KINDS(X)                                                                       \
    X(DISCOVERY, "discovery", "discover")                                                          \
    X(TOPOLOGY, "topology", "links")                                                               \
    X(VOTERS, "voters", "choose")                                                                  \
    X(ELECTION, "election", "elect")                                                               \
    X(PLACEMENT, "placement", "place")                                                             \
    X(BALANCE, "balance", "moves")                                                                 \
    X(PERSISTENCE, "persistence", "plan")                                                          \
    X(TOPICS, "topics", "topic")                                                                   \
    X(QUEUE, "queue", "weights")                                                                   \
    X(SLOW_SUBSCRIBER, "slow_subscriber", "react")                                                 \
    X(EVICTION, "eviction", "evict")                                                               \
    X(AUTHZ, "authz", "allow")                                                                     \
    X(PROCESSOR, "processor", "process")                                                           \
    X(ASSIGNMENT, "assignment", "assign")                                                          \
    X(ROLLOUT, "rollout", "judge")                                                                 \
    X(SHARDING, "sharding", "shard")

enum myco_policy_kind {
#define X(symbol, kind, function) MYCO_POLICY_##symbol,
    MYCO_POLICY_KINDS(X)
#undef X
        MYCO_POLICY_KIND_COUNT
};
/* The kinds of policy that a node applies without a caller to whom it could report a failure, as
 * bit masks. A node that cannot run policies must not be in a cluster that has such a policy. */
#define MYCO_POLICIES_OF_CLIENT_NODES                                                              \
    (1u << MYCO_POLICY_TOPOLOGY | 1u << MYCO_POLICY_QUEUE | 1u << MYCO_POLICY_SLOW_SUBSCRIBER)
#define MYCO_POLICIES_OF_MEMBERS                                                                   \
    (MYCO_POLICIES_OF_CLIENT_NODES | 1u << MYCO_POLICY_VOTERS | 1u << MYCO_POLICY_ELECTION |       \
        1u << MYCO_POLICY_PLACEMENT | 1u << MYCO_POLICY_BALANCE | 1u << MYCO_POLICY_PERSISTENCE |  \
        1u << MYCO_POLICY_TOPICS | 1u << MYCO_POLICY_EVICTION)

const char *myco_policy_kind_name(int kind);
int myco_policy_kind_from_name(struct myco_slice name); /* -1 if the name is unknown. */
const char *myco_policy_function_name(int kind);

/* Settings that a placement policy declares. They need the cluster feature `policy_traits`. */
struct myco_placement_policy_settings {
    bool fail_closed;    /* A failing policy stays active, and no shard is placed or moved. */
    uint32_t measure_ms; /* How often the policy gets the size and load of shards. 0: never. */
};

struct myco_policy_engine {
    /* Makes `source` the active policy of its kind on this node. It was validated earlier. */
    int (*set)(
        int kind, const char *name, struct myco_slice source, struct myco_err *err, void *data);
    /* Compiles and tests a policy (contract and examples) without activating it. Error: EPOLICY. */
    int (*check)(
        int kind, const char *name, struct myco_slice source, struct myco_err *err, void *data);
    /* Runs the policy on `input`, a MessagePack map, and appends its result to `result`. Fails with
     * EPOLICY if the policy is missing, raises an error, or exceeds its limits. */
    int (*evaluate)(int kind, struct myco_slice input, struct myco_buf *result,
        struct myco_err *err, void *data);
    void *data;
    /* Reads the settings that a placement policy declares. If NULL, none are declared. */
    int (*read_traits)(const char *name, struct myco_slice source,
        struct myco_placement_policy_settings *traits, struct myco_err *err);
    /* The asynchronous form of `evaluate`, for an input that would stall the event loop, or both
     * NULL. Both return EBUSY while an evaluation is running. `start` discards a result that
     * `finish` has not collected. If `start` fails with another error, use `evaluate`. */
    int (*start)(int kind, struct myco_slice input, void *data);
    int (*finish)(int kind, struct myco_buf *result, struct myco_err *err, void *data);
    bool lacks_defaults; /* It evaluates only the policies that were applied to the cluster. */
};

struct myco_state;
/* Returns whether `engine` makes this kind of decision. If not, the built-in rule does. */
bool myco_policy_decides(
    const struct myco_policy_engine *engine, const struct myco_state *state, int kind);

/* The input → result of each policy that the core evaluates. In placement, election and voters,
 * each member or candidate also has `slow`, which means that its event loop lags
 * (core/member/loop_lag_and_slow_node.c). That changes often, so it does not trigger a new
 * placement.
 *
 * - placement: {septum = "carts", hyphae = 64, copies = 2, members = {{id = 16 hex digits, name,
 *   labels, weight = 1.0}, …} sorted by id, current = {{"id", …}, …}, spread = "zone" or nil} → for
 *   each shard {"id" of the primary, "id" of a replica, …}. Replicas should differ in the label
 *   `spread`. An empty list leaves the shard as it is. With measure_ms, the input also has shards =
 *   {{bytes, load}, …}, and each member has bytes, load, copies and primaries.
 * - election: {name = "mycel", candidates = {{id, name, labels, leads = n, priority = 0, slow}, …}
 *   sorted by id, holder = "id" or nil, leaderships = {nodosum = "id", …}} → the "id" of the
 *   leader. A campaign's labels override the node's. `leads` counts the candidate's leaderships. A
 *   slow candidate is listed only if there is no other. `leaderships` is empty with more than 256
 *   elections, because thousands may be evaluated per second.
 * - voters: {members = {{id, name, labels, load = n, slow}, …} sorted by id, current = {{id, role},
 *   …}, leader = "id", voters_max = 5, standbys_max = 2} → {voters = {"id", …}, standbys = {"id",
 *   …}, dead_voter_ms = 5000 (optional)}. The voters do not change if the policy would choose
 *   differently afterwards. Transient members are not listed (leader/transient_non_voters.c).
 * - topology: {members = {{id, name, labels}, …} sorted by id} → {mesh = true}, or {hubs = {1, 1,
 *   3, …}, standbys = {2, 2, 0, …}}: for each member, the list position of its hub (its own if it
 *   is a hub) and of its standby hub (0: none). Each node evaluates it, on the members alone.
 * - balance: {septa = {{name, kind = "durable", hyphae = 64, copies = 2}, …}} → {at_once = 4,
 *   bytes_per_s = 33554432, share = 2, order = {"carts", …}}: how many shards a node transfers
 *   concurrently, how fast, and with what percentage of its event loop. Under-replicated shards go
 *   first and get five times that share; the others follow `order`. The last two fields are
 *   optional. Each node evaluates it when it has shards to move.
 * - slow_subscriber: {subject, queue = "" or its name, waiting = messages, bytes} → "block",
 *   "drop_oldest", "drop_newest" or "disconnect". The subscriber's node evaluates it when the queue
 *   is first full, and after the policy changes.
 * - persistence: {septum = "carts", kind = "durable", level = "disk", hyphae = 64} → {every_ms =
 *   5000, snapshot_segments = 16, retain_ms = 600000}. Other upload triggers, which make every_ms
 *   optional, are bytes and writes (new ones on a node) and cron = "0 3 * * 1-5 Europe/Berlin"
 *   (base/cron.h). thin = {{after_ms, every_ms}, …} keeps one restore point per every_ms among
 *   those older than after_ms.
 * - topics: {streams = {{name, subjects = "orders.> invoices.*"}, …}} → {streams = {{name =
 *   "orders", subjects = "orders.>", options = "ttl=7d replicas=2 hyphae=4 key=2"}, …}}, with
 *   options as for myco_stream(). The leader of `cytoplasm` evaluates and applies it. Streams that
 *   the result omits are unchanged.
 * - queue: {queue = "billing", here = "id" of this node, members = {{id, name, labels}, …} sorted
 *   by id} → {["id"] = weight, …}: each node's relative share of the group's messages, from 0 (only
 *   as a last resort) to 1000, by default 1. Each node evaluates it, also with a service's name, to
 *   weight which instance a lookup returns first.
 * - eviction: {septum = "pages", size = 1073741824, entries = 0, hyphae = 64, idle_ms = 0} →
 *   {algorithm = "lfu", "lru" or "none" (rejects writes), samples = 12, decay_s = 60}. It applies
 *   only to a cache with a limit and eviction=auto.
 * - processor: a table {name = function(value, argument, entry)}. Each function runs on the key's
 *   primary, with entry = {septum, key, now_ms, version}, and returns the new value (nil deletes
 *   the key) and the caller's result.
 * - assignment: {workflow = "orders", holder = "berlin-1" or nil, daemons = {{id = "berlin-1",
 *   labels, runs = n, away_ms = 0}, …} sorted by id} → the ID of a daemon, or nil for none. Only
 *   daemons with matching labels are listed, and away_ms is the time since their last contact. The
 *   control plane's leader evaluates it for workflows that only one daemon may run.
 * - rollout: {workflow = "orders", version = 5, state = "trying" or "spreading", for_ms = n, now =
 *   {daemons = 1, stopped = 0, records = n, failed = n}, before = the same for the previous
 *   version} → {next = "wait", "on" or "back", reason = "…"}. One daemon tries a new version before
 *   the others get it. The control plane's leader evaluates it once a second.
 * - sharding: {septum = "carts", kind = "durable", hyphae = 64} → {strategy = "hash", "segment" or
 *   "range", segment = 1, separator = ":", splits = {"g", …}, pins = {["a:"] = 0}}. The result is
 *   compiled (sharding.h) and logged with the septum.
 * - authz: {user = "alice", roles = {"reader"}, rights = {"mycel:read:*", …} of these roles} → the
 *   user's effective permissions, {"mycel:read:carts", …}. Each node evaluates it when a user
 *   connects and after a change, except for users with the role admin. */
