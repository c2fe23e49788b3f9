/* See feature_hold.h.
 *
 * The hold is stored as an access record, because older releases carry records with unknown names
 * through their log, snapshots and backups, and otherwise ignore them. The document has no secret,
 * and is one MessagePack string, since those releases decode every document:
 *
 *      u8 0, u8 0xB1, u64 elapsed_ms, u64 length_ms, u8 is_ended */
#include "consensus/state/feature_hold.h"

#include <stdio.h>
#include <string.h>

#include "consensus/state/internal.h"

#define HEADER_SIZE        2
#define FIELDS_SIZE        17
#define MSGPACK_FIXSTR     0xA0
#define PSEUDO_POLICY_KIND "features"

/* From the oldest to the newest. Each release has its own record, so that a hold never starts with
 * the progress of an earlier one. */
static const struct held_release {
    enum myco_release release;
    const char *record_name;
} held_releases[] = {{MYCO_RELEASE_0_3, "features/hold"}, {MYCO_RELEASE_0_4, "features/hold-0.4"}};
#define HELD_RELEASE_COUNT (sizeof held_releases / sizeof *held_releases)

static bool is_within(const struct held_release *held, struct myco_features features)
{
    return myco_features_has_all(myco_features_of_release(held->release), features);
}

/* Returns the oldest release that has all the active features, or else the newest one. */
static const struct held_release *release_to_hold(struct myco_features active)
{
    size_t i = 0;
    while (i < HELD_RELEASE_COUNT - 1 && !is_within(&held_releases[i], active)) i++;
    return &held_releases[i];
}

static const char *record_name(const struct myco_state *state)
{
    return release_to_hold(state->features_active)->record_name;
}

struct myco_hold myco_state_hold(const struct myco_state *state)
{
    const struct myco_access_record *record = myco_state_access(state, record_name(state));
    struct myco_hold hold = {0};
    if (!record) return hold;
    struct myco_reader in = myco_reader(record->document, record->document_size);
    myco_read_bytes(&in, HEADER_SIZE);
    hold.elapsed_ms = myco_read_u64(&in);
    hold.length_ms = myco_read_u64(&in);
    hold.is_ended = myco_read_u8(&in);
    return hold;
}

void myco_command_hold(struct myco_buf *out, const struct myco_state *state, struct myco_hold hold)
{
    const struct myco_access_record *stored = myco_state_access(state, record_name(state));
    struct myco_buf document = {0};
    myco_buf_u8(&document, 0);
    myco_buf_u8(&document, MSGPACK_FIXSTR | FIELDS_SIZE);
    myco_buf_u64(&document, hold.elapsed_ms);
    myco_buf_u64(&document, hold.length_ms);
    myco_buf_u8(&document, hold.is_ended);
    struct myco_access_record record = {.document = document.data, .document_size = document.size};
    snprintf(record.name, sizeof record.name, "%s", record_name(state));
    myco_command_access_record(out, &record, stored ? stored->version : 0, 0);
    out->failed |= document.failed;
    myco_buf_free(&document);
}

/* Sets the hold's fields to zero. A node of an older release does not do so, which is safe because
 * no command's result depends on a document. The record's version must not change. */
static void restart_hold(struct myco_state *state, const struct held_release *held)
{
    struct myco_access_record *record =
        (struct myco_access_record *)myco_state_access(state, held->record_name);
    if (record && record->document_size > HEADER_SIZE)
        memset(record->bytes + HEADER_SIZE, 0, record->document_size - HEADER_SIZE);
    state->hold_restart_count++;
}

struct myco_features myco_state_held_features(const struct myco_state *state)
{
    const struct held_release *held = release_to_hold(state->features_active);
    bool is_new_cluster = !myco_features_count(state->features_active);
    if (is_new_cluster || !is_within(held, state->features_active))
        return (struct myco_features){0};
    return myco_features_without(
        state->features_supported, myco_features_of_release(held->release));
}

bool myco_state_explain_held(
    const struct myco_state *state, enum myco_feature feature, char *message, size_t size)
{
    if (!myco_features_has(myco_state_held_features(state), feature)) return false;
    snprintf(message, size,
        "the feature '%s' is held so that the upgrade can be undone: to use it, run `pulse "
        "features activate`",
        myco_feature_name(feature));
    return true;
}

bool myco_member_is_outdated(
    const struct myco_state *state, const struct myco_member_record *member)
{
    struct myco_features recordable = state->features_supported;
    if (!myco_state_feature(state, MYCO_FEATURE_MORE_FEATURES))
        recordable = myco_features_first_word(recordable);
    return !myco_features_has_all(member->features, recordable);
}

bool myco_running_member_is_outdated(const struct myco_state *state,
    const struct myco_member_record *member, struct myco_features handshake)
{
    if (myco_member_is_outdated(state, member)) return true;
    return myco_features_count(handshake) &&
           !myco_features_has_all(handshake, state->features_supported);
}

bool myco_member_is_awaited(const struct myco_state *state, const struct myco_member_record *member)
{
    if (member->is_replaced || !myco_member_is_outdated(state, member)) return false;
    /* Each activation clears the features of the members that have left, which cannot return. */
    return !member->has_left || (!member->has_successor && myco_features_count(member->features) &&
                                    !myco_state_is_removed(state, member->id));
}

/* A node that joins for the first time succeeds the members with its name that have left, or else
 * one that is awaited. If there is none and the node is up to date, it succeeds the next outdated
 * member that departs. Snapshots omit these pairs, so loading one restores only those by name.
 * That skips a successor that has left, so a node also succeeds its namesakes when it rejoins. */

static bool succeed_namesakes(struct myco_state *state, const struct myco_member_record *successor)
{
    bool has_succeeded = false;
    MYCO_MAP_EACH (struct myco_member_record, member, &state->members)
        if (member->has_left && !member->has_successor && !strcmp(member->name, successor->name))
            has_succeeded = member->has_successor = true;
    return has_succeeded;
}

static bool succeed_awaited_member(struct myco_state *state)
{
    MYCO_MAP_EACH (struct myco_member_record, member, &state->members) {
        if (!member->has_left || !myco_member_is_awaited(state, member)) continue;
        member->has_successor = true;
        return true;
    }
    return false;
}

void myco__hold_on_join(struct myco_state *state, const struct myco_member_record *previous,
    struct myco_member_record *joiner)
{
    const struct held_release *held = release_to_hold(state->features_active);
    bool was_older = previous && is_within(held, previous->features);
    /* A further upgrade during a hold must be as reversible as the first one. */
    bool has_other_version = previous && strcmp(previous->version, joiner->version) != 0;
    if (is_within(held, joiner->features) || was_older || has_other_version)
        restart_hold(state, held);
    bool has_succeeded = succeed_namesakes(state, joiner);
    if (previous)
        joiner->is_spare = previous->is_spare && previous->generation == joiner->generation;
    else if (!has_succeeded && !succeed_awaited_member(state))
        joiner->is_spare = !myco_member_is_outdated(state, joiner);
}

void myco__hold_on_departure(struct myco_state *state, struct myco_member_record *departed)
{
    if (departed->has_successor || !myco_member_is_outdated(state, departed)) return;
    struct myco_member_record *successor = NULL;
    MYCO_MAP_EACH (struct myco_member_record, member, &state->members) {
        if (member == departed || member->has_left) continue;
        if (!strcmp(member->name, departed->name) || (member->is_spare && !successor))
            successor = member;
    }
    if (!successor) return;
    successor->is_spare = false;
    departed->has_successor = true;
}

void myco__hold_on_snapshot(struct myco_state *state)
{
    MYCO_MAP_EACH (struct myco_member_record, member, &state->members)
        if (!member->has_left) (void)succeed_namesakes(state, member); /* Few have a namesake. */
}

/* The last item of a manifest has the active features, and then those that its writer supports. It
 * is stored like a policy, of a kind that release 0.3.0 skips. Release 0.4.0 reads and writes only
 * the first set. If the held release wrote the manifest, then any hold in it belongs to an upgrade
 * that was undone. */

void myco__features_save_to_manifest(const struct myco_state *state, struct myco_buf *out)
{
    struct myco_buf features = {0};
    myco_features_write(&features, state->features_active);
    myco_features_write(&features, state->features_supported);
    myco__write_pseudo_policy(out, PSEUDO_POLICY_KIND, "", myco_buf_as_slice(&features));
    out->failed |= features.failed;
    myco_buf_free(&features);
}

bool myco__features_read_from_manifest(
    struct myco__apply_context *apply, struct myco_features *features)
{
    if (!myco__read_manifest_item(apply, PSEUDO_POLICY_KIND, NULL)) return false;
    struct myco_reader body = myco__read_nested(&apply->in);
    *features = myco_features_read(&body);
    struct myco_features of_writer = myco_read_left(&body)
                                         ? myco_features_read(&body)
                                         : myco_features_of_release(MYCO_RELEASE_0_4);
    const struct held_release *held = release_to_hold(*features);
    if (is_within(held, of_writer)) restart_hold(apply->state, held);
    return true;
}

int myco__features_restore(struct myco__apply_context *apply, struct myco_features features)
{
    struct myco_state *state = apply->state;
    if (!myco_features_count(features)) restart_hold(state, release_to_hold(features));
    /* Nodes of release 0.3.0 may apply this command too. The leader activates these features. */
    if (!myco_features_has_extension(features)) return 0;
    if (!myco_features_has_all(state->features_supported, features))
        return myco__halt_for_missing_features(apply, features);
    state->features_active = myco_features_union(state->features_active, features);
    return 0;
}
