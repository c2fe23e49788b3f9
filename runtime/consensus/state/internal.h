/* Private declarations for the files that apply commands and serialize the replicated state. */
#pragma once

#include "consensus/state/state.h"

struct myco__apply_context {
    struct myco_state *state;
    struct myco_command_header head;
    struct myco_member_record *sender; /* NULL if the sender is not a member. */
    struct myco_reader in;
    struct myco_command_result *result;
};

/* Rejects the command, which must have changed nothing, with this result. Always returns 0. */
int myco__reject(struct myco__apply_context *apply, int status, const char *message);
int myco__reject_malformed(struct myco__apply_context *apply);

bool myco__command_is_known(const struct myco_state *state, uint8_t kind);
/* Reads the features and the release of a JOIN command, and leaves `in` after the release. */
void myco__read_join_features(struct myco_reader *in, struct myco_member_record *joiner);
int myco__reject_outdated_joiner(
    struct myco__apply_context *apply, const struct myco_member_record *joiner);
int myco__apply_feature_activation(struct myco__apply_context *apply);
/* Explains that this node lacks some of `needed`, and returns EVERSION, at which the node halts. */
int myco__halt_for_missing_features(struct myco__apply_context *apply, struct myco_features needed);

/* state/feature_hold.c */
/* Call before `joiner` is stored. `previous` is the member's current record, or NULL. */
void myco__hold_on_join(struct myco_state *state, const struct myco_member_record *previous,
    struct myco_member_record *joiner);
void myco__hold_on_departure(struct myco_state *state, struct myco_member_record *departed);
void myco__hold_on_snapshot(struct myco_state *state); /* Call after loading a snapshot. */
void myco__features_save_to_manifest(const struct myco_state *state, struct myco_buf *out);
/* Returns false, and reads nothing, if the next entry is of another kind. */
bool myco__features_read_from_manifest(
    struct myco__apply_context *apply, struct myco_features *features);
int myco__features_restore(struct myco__apply_context *apply, struct myco_features features);

bool myco__is_client(const struct myco_state *state, uint64_t generation);
/* Returns `clients` or `members`, whichever holds the records of nodes with this generation. */
struct myco_map *myco__records_for(struct myco_state *state, uint64_t generation);

void myco__member_set_labels(struct myco_member_record *member, const char *labels);
void myco__member_clear(struct myco_member_record *member); /* Frees the memory that it owns. */
uint64_t myco__member_dedup_word(const struct myco_member_record *member, size_t index);
void myco__member_set_dedup_word(struct myco_member_record *member, size_t index, uint64_t word);
/* Records a command's sequence number, and returns whether the member has used it before. */
bool myco__member_test_and_mark_sequence(struct myco_member_record *member, uint64_t sequence);

void myco__member_mark_left(struct myco_state *state, struct myco_member_record *member);
/* Returns the member, or NULL if it is unknown or has left. */
const struct myco_member_record *myco__current_member(const struct myco_state *state, uint64_t id);
bool myco__is_current_run(const struct myco_state *state, uint64_t id, uint64_t generation);

/* state/elections.c */
void myco__forgotten_elections_save(const struct myco_state *state, struct myco_buf *out);
void myco__forgotten_elections_load(struct myco_state *state, struct myco_reader *in);
void myco__release_election_roles(struct myco_state *state, uint64_t node);
int myco__apply_campaign(struct myco__apply_context *apply); /* Also applies RESIGN. */
void myco__notify_election(struct myco_state *state, const struct myco_election_record *election);
int myco__apply_election_grant(struct myco__apply_context *apply);
int myco__apply_transfer_request(struct myco__apply_context *apply);
int myco__apply_election_release(struct myco__apply_context *apply);

/* state/candidates.c */
/* Sets a candidate's options. NULL removes them. */
void myco__candidacy_set(
    struct myco_election_record *election, uint64_t node, const struct myco_candidacy *candidacy);
void myco__candidacy_read(struct myco_reader *in, struct myco_candidacy *candidacy);
void myco__candidates_save(const struct myco_state *state, struct myco_buf *out);
void myco__candidates_load(struct myco_state *state, struct myco_reader *in);

/* state/lease_length.c */
int myco__apply_lease_length(struct myco__apply_context *apply);
void myco__lease_length_init(struct myco_state *state, uint32_t lease_ms);
void myco__lease_length_save(const struct myco_state *state, struct myco_buf *out);
void myco__lease_length_load(struct myco_state *state, struct myco_reader *in);

/* Implemented in state/banned_members.c. */
extern const char myco__removed_message[];
int myco__apply_member_removal(struct myco__apply_context *apply);
void myco__removed_members_save(const struct myco_state *state, struct myco_buf *out);
void myco__removed_members_load(struct myco_state *state, struct myco_reader *in);

/* state/forgotten_members.c */
void myco__member_forget(struct myco_state *state, struct myco_member_record *member);
int myco__apply_forget(struct myco__apply_context *apply);
/* Returns the initial `max_sequence` of a run that replaces `previous`, which may be zeroed. */
uint64_t myco__member_start_run(
    struct myco_state *state, const struct myco_member_record *previous);
void myco__forgotten_members_save(const struct myco_state *state, struct myco_buf *out);
void myco__forgotten_members_load(struct myco_state *state, struct myco_reader *in);

int myco__apply_drain(struct myco__apply_context *apply);
int myco__apply_member_replaced(struct myco__apply_context *apply);
void myco__drain_save(const struct myco_state *state, struct myco_buf *out);
void myco__drain_load(struct myco_state *state, struct myco_reader *in);

/* state/unverified_members.c */
/* Reads a JOIN's restart fields. Returns false if another process already used this generation. */
bool myco__check_join_restart(struct myco__apply_context *apply, struct myco_member_record *joiner);
int myco__apply_replicas_verified(struct myco__apply_context *apply);
void myco__restart_verification_save(const struct myco_state *state, struct myco_buf *out);
void myco__restart_verification_load(struct myco_state *state, struct myco_reader *in);

/* Implemented in state/offset_reservations.c. */
/* Starts a shard's new epoch. Also reserves log offsets if it is new or below level `disk`. */
void myco__shard_next_epoch(struct myco_state *state, const struct myco_septum_record *septum,
    struct myco_shard_record *shard);
/* Returns the lowest log offset, at least `floor`, that the shard has certainly never used. */
uint64_t myco__shard_first_unused_offset(
    const struct myco_state *state, const struct myco_shard_record *shard, uint64_t floor);
uint64_t myco__septum_highest_used_offset(
    const struct myco_state *state, const struct myco_septum_record *septum);
/* Moves the shard to an unused log offset of at least `floor`, and reserves offsets from there. */
void myco__shard_raise_offset_floor(
    const struct myco_state *state, struct myco_shard_record *shard, uint64_t floor);
int myco__apply_reserve_offsets(struct myco__apply_context *apply);
void myco__offset_reservations_save(const struct myco_state *state, struct myco_buf *out);
void myco__offset_reservations_load(struct myco_state *state, struct myco_reader *in);

int myco__apply_accept_loss(struct myco__apply_context *apply);
void myco__offset_floors_save(const struct myco_state *state, struct myco_buf *out);
void myco__offset_floors_load(struct myco_state *state, struct myco_reader *in);

/* state/backup_commands.c */
int myco__apply_store_ownership(struct myco__apply_context *apply);
int myco__apply_septum_restore(struct myco__apply_context *apply);
void myco__backup_save(const struct myco_state *state, struct myco_buf *out);
void myco__backup_load(struct myco_state *state, struct myco_reader *in);

/* state/replica_sets.c */
/* Recomputes the replicas that are assigned but not in sync yet. Returns whether they changed. */
MYCO_OPTIONAL_RESULT bool myco__sets_update_joining(
    const struct myco_state *state, struct myco_shard_record *shard);
void myco__placed_generations_save(const struct myco_state *state, struct myco_buf *out);
void myco__load_placed_generations(struct myco_state *state, struct myco_reader *in);
/* Implemented in state/septa.c. */
void myco__notify_septum_changed(const struct myco_state *state, struct myco_septum_record *septum);
/* Reads the body of myco_command_septum_create(), or of the legacy command. */
void myco__read_septum_definition(struct myco__apply_context *apply,
    char name[MYCO_STATE_NAME_MAX + 1], struct myco_septum_options *options);
int myco__apply_septum_create(struct myco__apply_context *apply);
void myco__sharding_save(const struct myco_state *state, struct myco_buf *out);
void myco__sharding_load(struct myco_state *state, struct myco_reader *in);
/* Activates a feature that the restored definitions need. */
void myco__activate_restored_feature(struct myco_state *state, enum myco_feature feature);
int myco__apply_septum_alter(struct myco__apply_context *apply);
int myco__apply_septum_delete(struct myco__apply_context *apply);
int myco__apply_septum_swap(struct myco__apply_context *apply);
/* Reads a stream's list of subjects from a command. The caller frees it. */
char *myco__read_stream_subjects(struct myco__apply_context *apply);
int myco__apply_stream_subjects_command(struct myco__apply_context *apply);
/* Writes an item of a backup manifest, encoded as a policy so that older releases skip it. */
void myco__write_pseudo_policy(
    struct myco_buf *out, const char *kind, const char *name, struct myco_slice source);
/* Reads the next item up to its source if it has this `kind`, and finds the septum with its name,
 * unless `septum` is NULL. Otherwise returns false and reads nothing, like each *_restore(). */
bool myco__read_manifest_item(
    struct myco__apply_context *apply, const char *kind, struct myco_septum_record **septum);
struct myco_reader myco__read_nested(struct myco_reader *in); /* Returns a reader of a slice. */
void myco__stream_subjects_save(const struct myco_state *state, struct myco_buf *out);
bool myco__streams_restore_from_backup(struct myco__apply_context *apply);
void myco__streams_save(const struct myco_state *state, struct myco_buf *out);
void myco__streams_load(struct myco_state *state, struct myco_reader *in);
void myco__relay_settings_save(const struct myco_state *state, struct myco_buf *out);
void myco__relay_settings_load(struct myco_state *state, struct myco_reader *in);

/* Implemented in write_behind_writers.c. */
int myco__apply_write_behind_command(struct myco__apply_context *apply);
void myco__writers_free(struct myco_septum_record *septum);
void myco__writers_write_definitions(const struct myco_state *state, struct myco_buf *out);
bool myco__writers_restore(struct myco__apply_context *apply);
void myco__writers_save(const struct myco_state *state, struct myco_buf *out);
void myco__writers_load(struct myco_state *state, struct myco_reader *in);
void myco__septa_save_extra_options(const struct myco_state *state, struct myco_buf *out);
bool myco__septa_restore(struct myco__apply_context *apply);
void myco__septa_save(const struct myco_state *state, struct myco_buf *out);
void myco__septa_load(struct myco_state *state, struct myco_reader *in);

int myco__apply_reshard(struct myco__apply_context *apply);
/* Ends a resharding, and deletes its hidden second septum. `reason` is "" unless it failed. */
void myco__reshard_end(
    struct myco_state *state, struct myco_septum_record *septum, const char *reason);
void myco__reshard_save(const struct myco_state *state, struct myco_buf *out);
void myco__reshard_load(struct myco_state *state, struct myco_reader *in);

/* state/access_records.c */
int myco__apply_access(struct myco__apply_context *apply);
void myco__access_clear(struct myco_access_table *access);
void myco__access_save(const struct myco_state *state, struct myco_buf *out);
void myco__access_load(struct myco_state *state, struct myco_reader *in);
/* Stores a copy of the record, replacing any record with the same name. */
void myco__access_put(struct myco_access_table *access, const struct myco_access_record *source);

/* state/access_backup.c */
void myco__security_save_to_manifest(const struct myco_state *state, struct myco_buf *out);
void myco__security_begin_restore(struct myco__apply_context *apply); /* Call before restoring. */
bool myco__security_restore_from_manifest(struct myco__apply_context *apply);
void myco__security_emit_change_events(struct myco_state *state);

int myco__apply_policy(struct myco__apply_context *apply); /* Also used to restore backups. */
int myco__apply_policy_rollback(struct myco__apply_context *apply);
int myco__apply_policy_revert(struct myco__apply_context *apply);
int myco__apply_policy_if_version(struct myco__apply_context *apply);
void myco__policy_record_clear(struct myco_policy_record *record);
void myco__policies_save(const struct myco_state *state, struct myco_buf *out);
void myco__policies_load(struct myco_state *state, struct myco_reader *in);

/* state/gossip_key_record.c */
int myco__apply_keyring(struct myco__apply_context *apply);
void myco__keyring_save(const struct myco_state *state, struct myco_buf *out);
void myco__keyring_load(struct myco_state *state, struct myco_reader *in);
