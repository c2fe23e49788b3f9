/* Stores the cluster's security data in backup manifests: users, roles, revocations, used tokens
 * and the gossip key ring, hashed and encrypted as in the log. So a restored cluster admits exactly
 * the users of the original.
 *
 * The data is stored like a policy (see state/septa.c), with the snapshot of the access records and
 * the key ring as its source. An older release's manifest does not show whether users existed, so
 * the placeholder user MYCO_ACCESS_MISSING_MARKER is added until an administrator decides. */
#include "consensus/state/internal.h"

#define PSEUDO_POLICY_KIND "guards"

void myco__security_save_to_manifest(const struct myco_state *state, struct myco_buf *out)
{
    struct myco_buf security_state = {0};
    myco__access_save(state, &security_state);
    myco__keyring_save(state, &security_state);
    myco__write_pseudo_policy(out, PSEUDO_POLICY_KIND, "", myco_buf_as_slice(&security_state));
    myco_buf_free(&security_state);
}

/* Adds a placeholder user, which stays if the backup has no access data. Also activates the
 * security features, so that older releases cannot join. */
void myco__security_begin_restore(struct myco__apply_context *apply)
{
    struct myco_state *state = apply->state;
    static const uint8_t document[] = {0, 1}; /* An empty secret, and a non-empty body. */
    struct myco_access_record unknown_access_record = {.name = MYCO_ACCESS_MISSING_MARKER,
        .version = 1,
        .document = document,
        .document_size = sizeof document};
    myco_features_add(&state->features_active, MYCO_FEATURE_FEATURES);
    myco_features_add(&state->features_active, MYCO_FEATURE_ACCESS);
    myco_features_add(&state->features_active, MYCO_FEATURE_KEYRING);
    myco_features_add(&state->features_active, MYCO_FEATURE_GUARDS);
    state->access.change_count = 1;
    myco__access_put(&state->access, &unknown_access_record);
}

bool myco__security_restore_from_manifest(struct myco__apply_context *apply)
{
    if (!myco__read_manifest_item(apply, PSEUDO_POLICY_KIND, NULL)) return false;
    struct myco_reader body = myco__read_nested(&apply->in);
    if (apply->in.failed) return true;
    myco__access_load(apply->state, &body);
    myco__keyring_load(apply->state, &body);
    return true;
}

void myco__security_emit_change_events(struct myco_state *state)
{
    const struct myco_state_events *events = &state->events;
    if (events->on_features) events->on_features(state->features_active, events->data);
    if (state->keyring.version && events->on_keyring) events->on_keyring(events->data);
    if (events->on_access) events->on_access(events->data);
}
