/* Encodes and applies bootstrap and membership commands, and dispatches all others. */
#include <string.h>

#include "base/mem.h"
#include "base/parse_units.h"
#include "consensus/state/internal.h"

/* A command is u8 kind, u64 node, u64 generation and u64 sequence, followed by its body. */

void myco_command_begin(
    struct myco_buf *out, uint8_t kind, uint64_t node, uint64_t generation, uint64_t sequence)
{
    myco_buf_u8(out, kind);
    myco_buf_u64(out, node);
    myco_buf_u64(out, generation);
    myco_buf_u64(out, sequence);
}

/* Hosts also remember the versions of lost access records: 65,536 are skipped per lost cluster. */
#define ACCESS_VERSIONS_PER_SKIPPED_ID (65536 / MYCO_SEPTA_MAX)

void myco_command_init(struct myco_buf *out, uint64_t cluster, const char *name, uint32_t lease_ms,
    uint64_t incarnation, uint64_t epoch, uint64_t sequence, struct myco_slice definitions)
{
    myco_buf_u64(out, cluster);
    myco_buf_str(out, name);
    myco_buf_u32(out, lease_ms);
    myco_buf_u64(out, incarnation);
    myco_buf_u64(out, epoch);
    myco_buf_u64(out, sequence);
    myco_buf_slice(out, definitions);
}

void myco_command_init_skip_septum_ids(struct myco_buf *out, uint64_t count)
{
    myco_buf_u64(out, count);
}

void myco_command_join(struct myco_buf *out, const struct myco_member_record *member, bool clean)
{
    myco_buf_str(out, member->name);
    myco_buf_str(out, myco_member_labels(member));
    myco_buf_addr(out, &member->addr);
    myco_buf_u8(out, clean);
    if (!member->features.words[0]) return; /* The JOIN of a release without features ends here. */
    myco_buf_u64(out, member->features.words[0]);
    myco_buf_str(out, member->version);
}

void myco_command_place_shard(
    struct myco_buf *out, uint64_t septum, uint32_t shard, const uint64_t *targets, uint8_t count)
{
    myco_buf_u64(out, septum);
    myco_buf_u32(out, shard);
    myco_buf_u8(out, count);
    for (uint8_t i = 0; i < count; i++) myco_buf_u64(out, targets[i]);
}

void myco_command_change_set(struct myco_buf *out, enum myco_set_change change, uint64_t septum,
    uint32_t shard, uint64_t epoch, uint64_t version, uint64_t node, uint64_t generation)
{
    myco_buf_u8(out, (uint8_t)change);
    myco_buf_u64(out, septum);
    myco_buf_u32(out, shard);
    myco_buf_u64(out, epoch);
    myco_buf_u64(out, version);
    myco_buf_u64(out, node);
    myco_buf_u64(out, generation);
}

bool myco_command_read_header(struct myco_slice command, struct myco_command_header *head)
{
    struct myco_reader in = myco_reader(command.data, command.size);
    head->kind = myco_read_u8(&in);
    head->node = myco_read_u64(&in);
    head->generation = myco_read_u64(&in);
    head->sequence = myco_read_u64(&in);
    return !in.failed;
}

int myco__reject(struct myco__apply_context *apply, int status, const char *message)
{
    apply->result->status = status;
    myco_text_copy(apply->result->message, sizeof apply->result->message, message);
    return 0;
}

int myco__reject_malformed(struct myco__apply_context *apply)
{
    return myco__reject(
        apply, MYCO_EINVAL, "cannot apply a consensus log entry: the command is malformed");
}

static void notify_member_changed(struct myco_state *state, uint64_t id)
{
    if (state->events.on_member) state->events.on_member(id, state->events.data);
}

static int apply_join(struct myco__apply_context *apply)
{
    struct myco_state *state = apply->state;
    struct myco_member_record record = {
        .id = apply->head.node, .generation = apply->head.generation};
    myco_read_str(&apply->in, record.name, sizeof record.name);
    char labels[MYCO_LABELS_SIZE_MAX + 1];
    myco_read_str(&apply->in, labels, sizeof labels);
    record.addr = myco_read_addr(&apply->in);
    bool stopped_cleanly = myco_read_u8(&apply->in) == 1;
    myco__read_join_features(&apply->in, &record);
    if (apply->in.failed || !record.id || !myco__state_name_is_valid(record.name))
        return myco__reject(apply, MYCO_EINVAL, "malformed");
    if (myco_state_is_removed(state, record.id))
        return myco__reject(apply, MYCO_EDENIED, myco__removed_message);
    if (!myco_features_has_all(record.features, state->features_active))
        return myco__reject_outdated_joiner(apply, &record);
    if (!myco_state_feature(state, MYCO_FEATURE_MORE_FEATURES))
        record.features = myco_features_first_word(record.features);
    struct myco_member_record *member = apply->sender;
    bool is_client = myco__is_client(state, record.generation);
    if (member != myco_state_member(state, record.id)) /* A node cannot change its kind. */
        return myco__reject_malformed(apply);
    if ((member && member->generation > record.generation) ||
        (!is_client && !myco__check_join_restart(apply, &record)))
        return myco__reject(apply, MYCO_EDENIED, myco_rolled_back_message);
    if (!is_client) myco__hold_on_join(state, member, &record);
    if (!member) {
        member = myco_alloc(sizeof *member);
        myco_map_put(myco__records_for(state, record.generation), record.id, member);
    } else if (member->generation < record.generation) {
        myco__release_election_roles(state, record.id);
    } else {
        record.generation_at_last_placement = member->generation_at_last_placement;
        record.max_sequence = member->max_sequence;
        record.seen_sequences_first_word = member->seen_sequences_first_word;
        record.seen_commands_bitmap = member->seen_commands_bitmap;
        member->seen_commands_bitmap = NULL; /* `record` owns the bitmap now. */
    }
    record.is_draining = member->is_draining;
    bool has_restarted = member->generation < record.generation;
    if (has_restarted) record.max_sequence = myco__member_start_run(state, member);
    myco__member_clear(member);
    *member = record;
    myco__member_set_labels(member, labels);
    if (has_restarted && !is_client)
        myco__sets_on_restart(state, record.id, record.generation, stopped_cleanly);
    notify_member_changed(state, record.id);
    return 0;
}

void myco__member_mark_left(struct myco_state *state, struct myco_member_record *member)
{
    member->has_left = true;
    myco__hold_on_departure(state, member);
    myco__release_election_roles(state, member->id);
    myco__replica_sets_on_leave(state, member->id);
    notify_member_changed(state, member->id);
}

static int apply_leave(struct myco__apply_context *apply)
{
    if (!apply->sender)
        return myco__reject(apply, MYCO_ENOTFOUND, "the node is not a member of the cluster");
    if (myco__is_client(apply->state, apply->sender->generation))
        myco__member_forget(apply->state, apply->sender);
    else
        myco__member_mark_left(apply->state, apply->sender);
    return 0;
}

/* Writes the septa and policies for a backup manifest: u64 next septum ID, u32 count, each septum's
 * ID, name and options, and then policies up to the end, as in the POLICY command. */
void myco_state_write_definitions(const struct myco_state *state, struct myco_buf *out)
{
    myco_buf_u64(out, state->next_septum_id);
    myco_buf_u32(out, state->septum_count);
    for (uint32_t i = 0; i < state->septum_count; i++) {
        myco_buf_u64(out, state->septa[i]->id);
        myco_buf_str(out, state->septa[i]->name);
        myco__state_write_options(out, &state->septa[i]->options);
    }
    for (int kind = 0; kind < MYCO_POLICY_KIND_COUNT; kind++) {
        const struct myco_policy_version *version = myco_state_policy(state, kind);
        if (!version) continue;
        myco_command_policy(out, kind, version->name,
            myco_bytes(version->source, version->source_size), version->author, version->time_ms);
    }
    myco__septa_save_extra_options(state, out);
    myco__stream_subjects_save(state, out);
    myco__writers_write_definitions(state, out);
    myco__security_save_to_manifest(state, out);
    myco__features_save_to_manifest(state, out);
}

static void restore_septa(struct myco__apply_context *apply, struct myco_reader *in)
{
    struct myco_state *state = apply->state;
    uint64_t next_id = myco_read_u64(in);
    uint32_t septum_count = myco_read_u32(in);
    for (uint32_t i = 0; i < septum_count && !in->failed; i++) {
        char name[MYCO_STATE_NAME_MAX + 1];
        struct myco_septum_options options;
        uint64_t id = myco_read_u64(in);
        myco_read_str(in, name, sizeof name);
        myco__state_read_options(in, &options);
        if (i > 0 && id <= state->septa[i - 1]->id) in->failed = true; /* IDs must ascend. */
        if (in->failed) return;
        state->next_septum_id = id; /* Reuse the septum's ID from the backup. */
        struct myco_septum_record *septum = myco__state_septum_add(state, name, &options);
        for (uint32_t index = 0; index < options.shard_count; index++)
            septum->shards[index].from_store = options.kind == MYCO_SEPTUM_DURABLE;
        myco__notify_septum_changed(state, septum);
    }
    state->next_septum_id = next_id;
}

static int apply_cluster_init(struct myco__apply_context *apply)
{
    struct myco_state *state = apply->state;
    uint64_t cluster_id = myco_read_u64(&apply->in);
    char name[MYCO_STATE_NAME_MAX + 1];
    myco_read_str(&apply->in, name, sizeof name);
    uint32_t lease_ms = myco_read_u32(&apply->in);
    uint64_t incarnation = myco_read_u64(&apply->in);
    uint64_t epoch = myco_read_u64(&apply->in), sequence = myco_read_u64(&apply->in);
    struct myco_slice definitions = myco_read_slice(&apply->in);
    uint64_t skipped_ids = myco_read_left(&apply->in) ? myco_read_u64(&apply->in) : 0;
    if (apply->in.failed || !cluster_id) return myco__reject(apply, MYCO_EINVAL, "malformed");
    if (state->cluster)
        return myco__reject(apply, MYCO_EEXISTS, "the cluster is already bootstrapped");
    state->cluster = cluster_id;
    myco__lease_length_init(state, lease_ms);
    state->incarnation = incarnation;
    state->restored_from_epoch = epoch;
    state->restored_from_sequence = sequence;
    memcpy(state->cluster_name, name, sizeof name);
    if (state->events.on_cluster) state->events.on_cluster(state->events.data);
    apply->in = myco_reader(definitions.data, definitions.size);
    state->next_septum_id += skipped_ids;
    if (!definitions.size) return 0;
    myco__security_begin_restore(apply);
    restore_septa(apply, &apply->in);
    state->next_septum_id += skipped_ids;
    struct myco_features features = {0};
    while (myco_read_left(&apply->in) && !apply->in.failed)
        if (!myco__septa_restore(apply) && !myco__streams_restore_from_backup(apply) &&
            !myco__writers_restore(apply) && !myco__security_restore_from_manifest(apply) &&
            !myco__features_read_from_manifest(apply, &features))
            (void)myco__apply_policy(apply); /* It returns 0, and reports in apply->result. */
    state->access.change_count += skipped_ids * ACCESS_VERSIONS_PER_SKIPPED_ID;
    int rc = myco__features_restore(apply, features);
    if (rc == 0) myco__security_emit_change_events(state);
    return rc;
}

int myco_state_apply(
    struct myco_state *state, struct myco_slice command, struct myco_command_result *result)
{
    struct myco__apply_context apply = {
        .state = state, .in = myco_reader(command.data, command.size), .result = result};
    memset(result, 0, sizeof *result);
    if (!myco_command_read_header(command, &apply.head))
        return myco__reject(&apply, MYCO_EINVAL, "malformed");
    if (!myco__command_is_known(state, apply.head.kind)) return MYCO_EVERSION;
    myco_read_bytes(&apply.in, MYCO_COMMAND_HEADER_SIZE);
    apply.sender = myco_map_get(myco__records_for(state, apply.head.generation), apply.head.node);
    if (!apply.sender && apply.head.sequence && !myco_command_precedes_join(apply.head.kind) &&
        myco_state_feature(state, MYCO_FEATURE_FORGET_MEMBERS))
        return myco__reject(&apply, MYCO_EDENIED,
            "the command was rejected: the node that sent it is no longer a member of the cluster");
    if (apply.sender && apply.head.kind != MYCO_COMMAND_JOIN && apply.head.sequence) {
        if (apply.sender->generation != apply.head.generation)
            return myco__reject(&apply, MYCO_EDENIED,
                "the command was rejected as outdated: the node that sent it has restarted since "
                "then");
        result->is_duplicate =
            myco__member_test_and_mark_sequence(apply.sender, apply.head.sequence);
        if (result->is_duplicate)
            return myco__reject(&apply, MYCO_EEXISTS,
                "the command has already been applied, so this duplicate is ignored");
    }
    switch (apply.head.kind) {
    case MYCO_COMMAND_INIT: return apply_cluster_init(&apply);
    case MYCO_COMMAND_JOIN: return apply_join(&apply);
    case MYCO_COMMAND_LEAVE: return apply_leave(&apply);
    case MYCO_COMMAND_CAMPAIGN:
    case MYCO_COMMAND_CAMPAIGN_WITH:
    case MYCO_COMMAND_RESIGN: return myco__apply_campaign(&apply);
    case MYCO_COMMAND_GRANT: return myco__apply_election_grant(&apply);
    case MYCO_COMMAND_SEPTUM:
    case MYCO_COMMAND_SEPTUM_MAKE:
    case MYCO_COMMAND_SEPTUM_SHARDED: return myco__apply_septum_create(&apply);
    case MYCO_COMMAND_RESHARD: return myco__apply_reshard(&apply);
    case MYCO_COMMAND_SEPTUM_ALTER: return myco__apply_septum_alter(&apply);
    case MYCO_COMMAND_SEPTUM_DELETE: return myco__apply_septum_delete(&apply);
    case MYCO_COMMAND_SEPTUM_SWAP: return myco__apply_septum_swap(&apply);
    case MYCO_COMMAND_SEPTUM_RESTORE: return myco__apply_septum_restore(&apply);
    case MYCO_COMMAND_STORE: return myco__apply_store_ownership(&apply);
    case MYCO_COMMAND_WRITER: return myco__apply_write_behind_command(&apply);
    case MYCO_COMMAND_SUBJECTS: return myco__apply_stream_subjects_command(&apply);
    case MYCO_COMMAND_PLACE: myco__sets_apply_placement(state, &apply.in); return 0;
    case MYCO_COMMAND_PLACED: myco__load_placed_generations(state, &apply.in); return 0;
    case MYCO_COMMAND_SETS: myco__replica_sets_apply_changes(state, &apply.in, result); return 0;
    case MYCO_COMMAND_POLICY:
    case MYCO_COMMAND_POLICY_WITH: return myco__apply_policy(&apply);
    case MYCO_COMMAND_ROLLBACK: return myco__apply_policy_rollback(&apply);
    case MYCO_COMMAND_POLICY_BACK: return myco__apply_policy_revert(&apply);
    case MYCO_COMMAND_POLICY_IF: return myco__apply_policy_if_version(&apply);
    case MYCO_COMMAND_TRANSFER: return myco__apply_transfer_request(&apply);
    case MYCO_COMMAND_LOCK: return myco__apply_lock(&apply);
    case MYCO_COMMAND_UNLOCK: return myco__apply_unlock(&apply);
    case MYCO_COMMAND_UNLOCK_NODE: return myco__apply_unlock_node(&apply);
    case MYCO_COMMAND_RELEASE: return myco__apply_election_release(&apply);
    case MYCO_COMMAND_LEASE: return myco__apply_lease_length(&apply);
    case MYCO_COMMAND_BARRIER: return 0;
    case MYCO_COMMAND_FEATURES:
    case MYCO_COMMAND_MORE_FEATURES: return myco__apply_feature_activation(&apply);
    case MYCO_COMMAND_REMOVE: return myco__apply_member_removal(&apply);
    case MYCO_COMMAND_REPLACED: return myco__apply_member_replaced(&apply);
    case MYCO_COMMAND_FORGET: return myco__apply_forget(&apply);
    case MYCO_COMMAND_DRAIN: return myco__apply_drain(&apply);
    case MYCO_COMMAND_ACCEPT_LOSS: return myco__apply_accept_loss(&apply);
    case MYCO_COMMAND_VERIFIED: return myco__apply_replicas_verified(&apply);
    case MYCO_COMMAND_RESERVE: return myco__apply_reserve_offsets(&apply);
    case MYCO_COMMAND_ACCESS: return myco__apply_access(&apply);
    case MYCO_COMMAND_RING: return myco__apply_keyring(&apply);
    default: return MYCO_EVERSION;
    }
}
