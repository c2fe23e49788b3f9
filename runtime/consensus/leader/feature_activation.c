/* Activates cluster features once every member supports them. */
#include "base/log.h"
#include "consensus/leader/controller.h"

/* Returns a member's features. Its handshake supplies those that the state could not record. */
static struct myco_features member_features(
    const struct myco_controller *controller, const struct myco_member_record *record)
{
    const struct myco_controller_options *options = &controller->options;
    if (record->id == options->self) return options->state->features_supported;
    if (!options->peer_features) return record->features;
    return myco_features_union(
        record->features, options->peer_features(record->id, record->generation, options->data));
}

/* Returns whether every Raft server is a cluster member. No feature is activated until then: a
 * joining or leaving server may run an older release, but would have to apply the activation. */
static bool all_servers_are_members(const struct myco_controller *controller)
{
    struct myco_raft_server servers[64];
    size_t server_count = myco_raft_log_servers(controller->options.log, servers, 64);
    for (size_t i = 0; i < server_count; i++) {
        const struct myco_member_record *record =
            myco_state_member(controller->options.state, servers[i].id);
        if (!record || record->has_left) return false;
    }
    return true;
}

bool myco__controller_activate_features(struct myco_controller *controller)
{
    struct myco_state *state = controller->options.state;
    struct myco_features common = state->features_supported;
    state->features_proposed = (struct myco_features){0};
    if (myco_features_has_all(state->features_active, common)) return false;
    for (size_t i = 0; i < controller->member_count; i++)
        common = myco_features_common(
            common, member_features(controller, controller->members[i].record));
    if (!myco_features_has(common, MYCO_FEATURE_FEATURES) ||
        myco_features_has_all(state->features_active, common) || !controller->member_count ||
        !all_servers_are_members(controller))
        return false;
    struct myco_buf body = {0};
    char text[128];
    myco_command_activate_features(&body, common);
    for (size_t i = 0; i < controller->member_count; i++) {
        const struct myco_member_record *record = controller->members[i].record;
        myco_command_append_member_features(
            &body, common, record, member_features(controller, record));
    }
    state->features_proposed = common;
    MYCO_DEBUG(controller->options.env->log, "nodosum",
        "activating features that all members support", "features=\"%s\"",
        myco_features_text(
            myco_features_without(common, state->features_active), text, sizeof text));
    myco__controller_propose(controller,
        myco_features_has_extension(common) ? MYCO_COMMAND_MORE_FEATURES : MYCO_COMMAND_FEATURES,
        &body);
    return true;
}
