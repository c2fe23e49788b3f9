/* Routing for the Redis Cluster listener. Each shard is a Redis database with an equal range of the
 * hash slots. A client is redirected to the primary of its keys' shard. If there is no primary, or
 * that node has no Cluster listener, this node forwards the command itself. */
#include "base/mem.h"
#include "redis/server.h"

void redis_clear_node_addresses(struct redis_server *server)
{
    myco_map_free_with_values(&server->node_addresses);
    server->lowest_listener = redis_node_id(server);
}

void redis_add_node_address(struct redis_server *server, uint64_t node, const char *address)
{
    myco_free(myco_map_put(&server->node_addresses, node, myco_strdup(address)));
    if (node < server->lowest_listener) server->lowest_listener = node;
}

struct myco_redis_placement redis_placement_of(const struct redis_server *server, unsigned database)
{
    struct myco_septum *septum = server->databases[database].septum;
    return septum ? server->calls->redis_placement(septum) : (struct myco_redis_placement){0};
}

/* Returns the address of the shard's primary, or NULL if it is this node or has no listener. */
static const char *redirect_address(const struct redis_server *server, unsigned shard)
{
    uint64_t primary = redis_placement_of(server, shard).primary;
    return primary == redis_node_id(server) ? NULL : myco_map_get(&server->node_addresses, primary);
}

uint64_t redis_shard_owner_node(const struct redis_server *server, unsigned shard)
{
    uint64_t primary = redis_placement_of(server, shard).primary;
    bool has_listener =
        primary == redis_node_id(server) || myco_map_get(&server->node_addresses, primary);
    return has_listener ? primary : server->lowest_listener;
}

bool redis_owns_database(const struct redis_server *server, unsigned database)
{
    return !server->options.is_cluster ||
           redis_shard_owner_node(server, database) == redis_node_id(server);
}

/* Returns a shard whose primary is this node, preferably `current`, or `current` if there is none. */
static unsigned local_shard(const struct redis_server *server, unsigned current)
{
    for (unsigned i = 0; i < server->options.database_count; i++) {
        unsigned shard = (current + i) % server->options.database_count;
        if (redis_placement_of(server, shard).primary == redis_node_id(server)) return shard;
    }
    return current;
}

bool redis_route_command(struct redis_connection *connection, enum redis_command command,
    const struct myco_slice *arguments, uint32_t count, unsigned *shard)
{
    const struct redis_server *server = connection->server;
    struct redis_multi *multi = &connection->multi;
    struct redis_keys keys = redis_keys_of(command, arguments, count);
    bool is_channel = redis_specs[command].flags & (REDIS_PUBLISH | REDIS_SUBSCRIBE) ||
                      command == REDIS_DO_sunsubscribe;
    const char *reason = redis_refresh_reason(connection, command, arguments);
    if (reason) {
        myco_resp_error(
            &connection->out, "CLUSTERDOWN %s: refresh the cluster topology and retry", reason);
        return false;
    }
    *shard = connection->db_index;
    /* A script without keys must run on this node too, because PUBSUB counts where it runs. */
    if (redis_runs_script(command) && !redis_keys_count(keys) && !multi->has_slot &&
        !multi->watched_count)
        *shard = local_shard(server, *shard);
    if (!redis_keys_count(keys) || is_channel) return true; /* Every node serves all channels. */
    unsigned hash_slot = redis_slot_of(arguments[redis_key_argument_index(keys, 0)]);
    bool is_same_slot = !multi->is_open || !multi->has_slot || multi->hash_slot == hash_slot;
    for (uint32_t i = 1; i < redis_keys_count(keys) && is_same_slot; i++)
        is_same_slot = redis_slot_of(arguments[redis_key_argument_index(keys, i)]) == hash_slot;
    if (!is_same_slot) {
        myco_resp_error(&connection->out, "CROSSSLOT Keys in request don't hash to the same slot");
        return false;
    }
    *shard = redis_shard_of(hash_slot, server->options.database_count);
    const char *address = redirect_address(server, *shard);
    if (address) myco_resp_error(&connection->out, "MOVED %u %s", hash_slot, address);
    multi->has_slot = multi->is_open;
    multi->hash_slot = hash_slot;
    return !address;
}
