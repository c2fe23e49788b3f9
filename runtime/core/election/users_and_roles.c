#include "core/election/users_and_roles.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "consensus/state/policy_msgpack.h"
#include "core/election/election.h"

uint64_t core_access_now_s(const struct myco_core *core)
{
    return myco_trusted_wall_ms(core->env) / 1000;
}

void core_access_put_record(struct myco_core *core, const struct myco_access_record *record,
    uint64_t version_before, unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct myco_buf body = {0};
    myco_command_access_record(&body, record, version_before, core_access_now_s(core));
    myco_core_submit(core, MYCO_COMMAND_ACCESS, &body, timeout_ms, cb, data);
}

const struct myco_access_record *core_access_get(const struct myco_core *core, const char *name)
{
    return myco_state_access(core->state, name);
}

bool core_access_data_is_missing(const struct myco_core *core)
{
    return core_access_get(core, MYCO_ACCESS_MISSING_MARKER) != NULL;
}

/* Returns whether this node has applied every change that was committed before it started. */
static bool is_state_current(const struct myco_core *core)
{
    return core->joined && core->state->cluster;
}

uint64_t core_access_rules_version(const struct myco_core *core)
{
    const struct myco_policy_record *policy = &core->state->policies[MYCO_POLICY_AUTHZ];
    uint64_t change_stamp = (core->state->access.change_count << 24) + (policy->next_version << 8);
    return 2 * (change_stamp + policy->version_count + 1) + is_state_current(core);
}

/* Returns the size of the secret that begins `record->document`. Used join tokens have none. */
static size_t secret_size(const struct myco_access_record *record)
{
    const uint8_t *bytes = record->document;
    if (record->document_size == 0 || strncmp(record->name, "token/", 6) == 0) return 0;
    size_t secret_bytes = bytes[0] == 1 ? CORE_ACCESS_SECRET_SIZE : 1;
    return secret_bytes < record->document_size ? secret_bytes : record->document_size;
}

/* Packs {secured, known, documents = {{name, version, expires_s, document}, …}}. */
void core_access_pack(struct myco_core *core, msgpack_packer *pack)
{
    const struct myco_access_table *access = &core->state->access;
    msgpack_pack_map(pack, 3);
    myco_pack_key_bool(pack, "secured", core->options.requires_auth);
    myco_pack_key_bool(pack, "known", is_state_current(core));
    myco_pack_key_array(pack, "documents", access->count);
    for (uint32_t i = 0; i < access->count; i++) {
        const struct myco_access_record *record = access->records[i];
        size_t secret_bytes = secret_size(record);
        msgpack_pack_map(pack, 4);
        myco_pack_key_str(pack, "name", record->name);
        myco_pack_key_u64(pack, "version", record->version);
        myco_pack_key_u64(pack, "expires_s", record->expires_s);
        myco_pack_key_slice(pack, "document",
            myco_bytes((const uint8_t *)record->document + secret_bytes,
                record->document_size - secret_bytes));
    }
}

uint64_t core_access_revoked_at_s(const struct myco_core *core, const char *name)
{
    char document[MYCO_ACCESS_NAME_MAX + 1], digits[24] = "";
    snprintf(document, sizeof document, "revoked/%.63s", name);
    const struct myco_access_record *record = core_access_get(core, document);
    size_t secret_bytes = record ? secret_size(record) : 0;
    if (!record || record->document_size - secret_bytes >= sizeof digits) return 0;
    memcpy(digits, (const uint8_t *)record->document + secret_bytes,
        record->document_size - secret_bytes);
    return strtoull(digits, NULL, 10);
}

/* Returns whether `name` is a member, or got a certificate with a token and has yet to join. */
bool core_access_is_known_member(const struct myco_core *core, const char *name)
{
    const struct myco_access_table *access = &core->state->access;
    for (uint32_t i = 0; i < access->count; i++) {
        const struct myco_access_record *record = access->records[i];
        if (strncmp(record->name, "token/", 6) == 0 && record->document_size == strlen(name) &&
            memcmp(record->document, name, record->document_size) == 0)
            return true;
    }
    MYCO_MAP_EACH (struct myco_member_record, member, &core->state->members)
        if (strcmp(member->name, name) == 0) return true;
    return strcmp(core->options.name, name) == 0;
}

bool core_keys_format_active_key(const struct myco_core *core, char text[MYCO_CIPHER_KEY_TEXT_MAX])
{
    if (myco_keyring_key_count(core->keyring) == 0) return false;
    myco_cipher_key_format(myco_keyring_key(core->keyring, 0), text);
    return true;
}
