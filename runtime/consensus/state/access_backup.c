/* What guards a cluster, in the definitions of its manifests: users, roles, revocations and used
 * tokens, and the ring of gossip's keys, hashed and sealed as they are in the log. So a cluster
 * that is born from a manifest lets in whom the former one let in, and nobody else.
 *
 * Written as a policy, as in state/septa.c: its source is the access documents, then the ring, each
 * as in a snapshot. A manifest of a version that did not write them can't say whether there were
 * users: then the document MYCO_ACCESS_UNKNOWN stands for them, until somebody who may says what is
 * to be. */
#include <string.h>

#include "consensus/state/internal.h"

#define PSEUDO_KIND "guards"

void myco__guards_define(const struct myco_state *state, struct myco_buf *out)
{
    struct myco_buf bytes = {0};
    myco__access_save(state, &bytes);
    myco__state_ring_save(state, &bytes);
    myco_buf_str(out, PSEUDO_KIND);
    myco_buf_str(out, "");
    myco_buf_str(out, "");
    myco_buf_u64(out, 0);
    myco_buf_slice(out, myco_buf_as_slice(&bytes));
    myco_buf_free(&bytes);
}

/* Versions that leave these out apply INIT to another state: they are told to be too old. */
void myco__guards_begin(struct myco__apply *apply)
{
    struct myco_state *state = apply->state;
    static const uint8_t document[] = {0, 1}; /* no secret; something */
    struct myco_access_record unknown = {
        .name = MYCO_ACCESS_UNKNOWN, .version = 1, .document = document, .size = sizeof document};
    state->features_active |=
        MYCO_FEATURE_BIT(MYCO_FEATURE_FEATURES) | MYCO_FEATURE_BIT(MYCO_FEATURE_ACCESS) |
        MYCO_FEATURE_BIT(MYCO_FEATURE_KEYRING) | MYCO_FEATURE_BIT(MYCO_FEATURE_GUARDS);
    state->access.changes = 1;
    myco__access_put(&state->access, &unknown);
}

bool myco__guards_restore(struct myco__apply *apply)
{
    struct myco_reader in = apply->in;
    char kind[32], name[MYCO_STATE_NAME_MAX + 1], author[MYCO_STATE_NAME_MAX + 1];
    myco_read_str(&in, kind, sizeof kind);
    if (in.bad || strcmp(kind, PSEUDO_KIND) != 0) return false;
    myco_read_str(&in, name, sizeof name);
    myco_read_str(&in, author, sizeof author);
    myco_read_u64(&in);
    struct myco_slice bytes = myco_read_slice(&in);
    struct myco_reader body = myco_reader(bytes.data, bytes.size);
    apply->in = in;
    if (in.bad) return true;
    myco__access_load(apply->state, &body);
    myco__state_ring_load(apply->state, &body);
    return true;
}

void myco__guards_tell(struct myco_state *state)
{
    const struct myco_state_events *events = &state->events;
    if (events->on_features) events->on_features(state->features_active, events->data);
    if (state->ring.version && events->on_ring) events->on_ring(events->data);
    if (events->on_access) events->on_access(events->data);
}
