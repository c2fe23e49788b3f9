/* Tracks which peers are connected and which features they support, and sends messages to them. */
#include "core/common/context.h"

bool core_peer_is_up(struct myco_core *core, uint64_t node)
{
    return myco_map_get(&core->peers, node) != NULL;
}

bool core_replica_set_is_unreachable(struct myco_core *core, const struct myco_replica_set *set)
{
    for (uint8_t i = 0; i < set->in_sync_count; i++) {
        uint64_t node = set->in_sync[i].node;
        if (node == core->identity.id || core_peer_is_up(core, node)) return false;
    }
    return set->in_sync_count > 0;
}

bool core_peer_supports(struct myco_core *core, uint64_t node, enum myco_feature feature)
{
    const struct core_peer *peer = myco_map_get(&core->peers, node);
    if (!peer || feature == MYCO_FEATURE_NONE) return peer != NULL;
    return myco_features_has(peer->features, feature) &&
           myco_features_has(core->state->features_supported, feature);
}

const char *core_member_name_or(const struct myco_core *core, uint64_t id, const char *fallback)
{
    const struct myco_member_record *member = myco_state_member(core->state, id);
    return member ? member->name : fallback;
}

struct myco_features myco_core_features(const struct myco_core *core)
{
    return core->state->features_supported;
}

struct myco_features core_peer_features(uint64_t node, uint64_t generation, void *data)
{
    struct myco_core *core = data;
    const struct core_peer *peer = myco_map_get(&core->peers, node);
    return peer && peer->generation == generation ? peer->features : (struct myco_features){0};
}

struct myco_features core_member_features(
    struct myco_core *core, const struct myco_member_record *member)
{
    if (member->id == core->identity.id) return core->state->features_supported;
    return myco_features_union(
        member->features, core_peer_features(member->id, member->generation, core));
}

static const uint16_t message_features[256] = {
#define X(symbol, number, lane, feature, owner) [number] = MYCO_FEATURE_##feature,
    MYCO_MESSAGES(X)
#undef X
};

bool core_peer_supports_message(uint64_t node, uint8_t type, void *core)
{
    return core_peer_supports(core, node, message_features[type]);
}

int core_send(struct myco_core *core, uint64_t to, uint8_t type, struct myco_buf *payload)
{
    static const uint8_t lanes[256] = {
#define X(symbol, number, lane, feature, owner) [number] = MYCO_LANE_##lane,
        MYCO_MESSAGES(X)
#undef X
    };
    bool is_supported =
        message_features[type] == MYCO_FEATURE_NONE || core_peer_supports_message(to, type, core);
    if (!core->transport || !is_supported) {
        myco_buf_free(payload);
        return MYCO_ENOTCONN;
    }
    int rc = core->transport->ops->send(core->transport, to, lanes[type], type, payload);
    if (rc)
        MYCO_TRACE(core->env->log, "net", "could not send a message to a peer", "type=%u error=%s",
            type, myco_errname(rc));
    return rc;
}

bool core_peer_accepts_requests(struct myco_core *core, uint64_t node)
{
    const struct core_peer *peer = myco_map_get(&core->peers, node);
    return peer && !peer->is_leaving;
}

void core_send_farewell(struct myco_core *core, uint64_t to, enum core_farewell kind)
{
    struct myco_buf out = {0};
    myco_buf_u8(&out, (uint8_t)kind);
    core_send(core, to, MYCO_MESSAGE_FAREWELL, &out);
}
