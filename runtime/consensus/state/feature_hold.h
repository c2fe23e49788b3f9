/* The hold: after an upgrade, the features that the previous release lacks stay inactive for a
 * while, so that all nodes can return to that release. A stopped member of an older release also
 * blocks the features that it lacks. See docs/internals/consensus.md. */
#pragma once

#include "consensus/state/state.h"

#define MYCO_HOLD_DEFAULT_MS   (UINT64_C(24) * 3600 * 1000)
#define MYCO_HOLD_IMMEDIATE_MS 1
#define MYCO_HOLD_MANUAL_MS    UINT64_MAX
/* After this long without a running older member, the stopped ones no longer block features. */
#define MYCO_HOLD_ABSENCE_MS (UINT64_C(24) * 3600 * 1000)

struct myco_hold {
    uint64_t elapsed_ms; /* How long the cluster has run since an older member last did. */
    uint64_t length_ms;  /* The leader's setting, or 0 if no leader has stored it yet. */
    bool is_ended;       /* An operator has ended the hold. */
};

/* Returns the stored hold, whose fields are all zero if there is none. */
struct myco_hold myco_state_hold(const struct myco_state *state);
/* Encodes an ACCESS command that stores `hold`, unless another such command is applied first. */
void myco_command_hold(struct myco_buf *out, const struct myco_state *state, struct myco_hold hold);

/* Returns the features of this node that must wait for the end of the hold. There are none in a new
 * cluster, and none once the previous release can no longer join. */
struct myco_features myco_state_held_features(const struct myco_state *state);
/* If the feature is held, writes how to activate it, and returns true. */
bool myco_state_explain_held(
    const struct myco_state *state, enum myco_feature feature, char *message, size_t size);

/* Returns whether the member is known to lack a feature of this node. */
bool myco_member_is_outdated(
    const struct myco_state *state, const struct myco_member_record *member);
/* Also considers the features of the member's handshake, which are empty without a connection. */
bool myco_running_member_is_outdated(const struct myco_state *state,
    const struct myco_member_record *member, struct myco_features handshake);
/* Returns whether an outdated member that is not running may return, and has no replacement. */
bool myco_member_is_awaited(
    const struct myco_state *state, const struct myco_member_record *member);
