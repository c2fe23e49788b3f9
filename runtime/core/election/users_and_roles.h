/* Reads and changes the users, roles and tokens in the Raft state
 * (consensus/state/access_records.c). */
#pragma once

#include "core/common/context.h"

/* A user's or role's document starts with u8 1, a salt and a hash, or with u8 0 for no secret. */
#define CORE_SECRET_SALT_SIZE   16
#define CORE_ACCESS_HASH_SIZE   32
#define CORE_ACCESS_SECRET_SIZE (1 + CORE_SECRET_SALT_SIZE + CORE_ACCESS_HASH_SIZE)

/* Stores a copy of the record, or deletes it if its document is empty. Fails with ECONFLICT unless
 * its version is `version_before` (0: absent). result->version is the new version. */
void core_access_put_record(struct myco_core *core, const struct myco_access_record *record,
    uint64_t version_before, unsigned timeout_ms, myco_result_cb cb, void *data);
/* Returns the record from this node's copy of the state, or NULL. */
const struct myco_access_record *core_access_get(const struct myco_core *core, const char *name);
/* Returns whether the cluster was restored from a backup without users, and still has none. */
bool core_access_data_is_missing(const struct myco_core *core);
/* Returns a number that changes whenever an access record or the `authz` policy changes. */
uint64_t core_access_rules_version(const struct myco_core *core);
void core_access_pack(struct myco_core *core, struct msgpack_packer *pack); /* without secrets */
uint64_t core_access_now_s(const struct myco_core *core);                   /* Unix time */
/* Returns the time before which the certificates of node `name` are revoked, or 0. The document
 * "revoked/NAME" stores it in decimal. */
uint64_t core_access_revoked_at_s(const struct myco_core *core, const char *name);
/* Returns whether a member with this name exists or has existed. */
bool core_access_is_known_member(const struct myco_core *core, const char *member);
/* Formats the secret key that encrypts gossip. Returns false if gossip is not encrypted. */
bool core_keys_format_active_key(const struct myco_core *core, char text[MYCO_CIPHER_KEY_TEXT_MAX]);
