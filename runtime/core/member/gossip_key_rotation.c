/* The gossip key ring, which is rotated online: install a key, use it, then remove the old one. The
 * Raft log defines the ring, but never contains a key in plaintext. The ring's document is:
 *
 *     u8 count, then a u64 fingerprint per key; the first key encrypts
 *     for each key i and each other key j: key i encrypted with key j
 *                                          (12 bytes of nonce, 32 of key, 16 of tag)
 *
 * So any one key decrypts all others, which helps a node that was offline during a rotation or has
 * only the old key. The ring is also saved in the data directory (file `keys`), because after a
 * restart a node needs working gossip to receive the log.
 *
 * A starting node cannot know which of its keys are current. It uses all of them, and requests its
 * peers' keys (on_keys_wanted), until it has joined. Then it drops the keys that are not in the
 * ring, and reports the ring (on_keys) so that the key file also outlives the data directory. If
 * not even the leader can decrypt the ring, the cluster was restored with other keys, which then
 * become the ring. */
#include "core/member/gossip_key_rotation.h"
#include "base/array.h"

#include <stdio.h>
#include <string.h>

#include "consensus/leader/command_submission.h"
#include "core/common/event_log.h"
#include "core/member/member_state.h"
#include "platform/text.h"

#define KEY_FILE_NAME             "keys"
#define KEY_FILE_SIZE_MAX         4096
#define KEY_WRAP_DERIVATION_LABEL "mycorrizal ring 1"
#define WRAPPED_KEY_SIZE          (MYCO_CIPHER_NONCE_SIZE + MYCO_CIPHER_KEY_SIZE + MYCO_CIPHER_TAG_SIZE)
#define KEY_CHANGE_TIMEOUT_MS     10000

#define KEY_REQUEST_WAIT_MS_MIN 1000 /* The time without a leader before keys are requested. */
#define KEY_REQUEST_WAIT_MS_MAX 8000
#define PEERS_ASKED_PER_ROUND   3     /* How many peers are asked for the gossip keys at a time. */
#define LEARNED_KEY_TTL_MS      10000 /* How long keys from peers are kept while Raft confirms them. */

struct core_gossip_keys {
    struct myco_keys ring;       /* The keys in use. Only a guess unless `ring_is_readable`. */
    struct myco_keys spare;      /* Keys from files and peers, tried until `ring_is_readable`. */
    struct myco_keys saved_keys; /* The keys in the data directory. */
    bool ring_is_readable;       /* `ring` was decrypted from the newest ring in the Raft log. */
    bool must_call_on_keys;      /* on_keys has yet to be called. */
    uint64_t spare_until_ms, publish_at_ms, request_at_ms;
    unsigned request_wait_ms, next_peer;
};

static bool wrap_key(struct myco_cipher *cipher, struct myco_env *env,
    const struct myco_cipher_key *key, const struct myco_cipher_key *wrapping_key,
    struct myco_buf *out)
{
    uint8_t bytes[WRAPPED_KEY_SIZE];
    struct myco_cipher_key derived_key;
    env->ops->random(env, bytes, MYCO_CIPHER_NONCE_SIZE);
    myco_derive_key(wrapping_key, KEY_WRAP_DERIVATION_LABEL, myco_bytes(NULL, 0), &derived_key);
    bool ok = myco_encrypt(cipher, &derived_key, bytes, myco_bytes(NULL, 0),
        myco_bytes(key->bytes, sizeof key->bytes), bytes + MYCO_CIPHER_NONCE_SIZE);
    myco_buf_bytes(out, bytes, sizeof bytes);
    myco_wipe(&derived_key, sizeof derived_key);
    return ok && !out->failed;
}

static bool unwrap_key(struct myco_cipher *cipher, struct myco_slice wrapped,
    const struct myco_cipher_key *wrapping_key, struct myco_cipher_key *key)
{
    const uint8_t *bytes = wrapped.data;
    struct myco_cipher_key derived_key;
    myco_derive_key(wrapping_key, KEY_WRAP_DERIVATION_LABEL, myco_bytes(NULL, 0), &derived_key);
    bool ok = myco_decrypt(cipher, &derived_key, bytes, myco_bytes(NULL, 0),
        myco_bytes(bytes + MYCO_CIPHER_NONCE_SIZE, WRAPPED_KEY_SIZE - MYCO_CIPHER_NONCE_SIZE),
        key->bytes);
    myco_wipe(&derived_key, sizeof derived_key);
    return ok;
}

static bool write_keyring(struct myco_env *env, const struct myco_keys *ring, struct myco_buf *out)
{
    struct myco_cipher *cipher = myco_cipher_new();
    bool ok = true;
    myco_buf_u8(out, (uint8_t)ring->count);
    for (unsigned i = 0; i < ring->count; i++)
        myco_buf_u64(out, myco_key_fingerprint(&ring->keys[i]));
    for (unsigned i = 0; i < ring->count; i++)
        for (unsigned j = 0; j < ring->count; j++)
            ok = ok && (i == j || wrap_key(cipher, env, &ring->keys[i], &ring->keys[j], out));
    myco_cipher_free(cipher);
    return ok;
}

/* Decodes the key ring in `doc`, in order. It yields the keys that are in `known`, or that a known
 * key decrypts. `*missing` counts the others. Returns false if `doc` is malformed. */
static bool decode_ring(
    const struct myco_keys *known, struct myco_slice doc, struct myco_keys *ring, unsigned *missing)
{
    struct myco_reader in = myco_reader(doc.data, doc.size);
    uint64_t fingerprints[MYCO_KEYRING_KEYS_MAX];
    struct myco_cipher_key keys[MYCO_KEYRING_KEYS_MAX];
    bool has_key[MYCO_KEYRING_KEYS_MAX] = {false};
    unsigned key_count = myco_read_u8(&in);
    if (key_count == 0 || key_count > MYCO_KEYRING_KEYS_MAX) return false;
    for (unsigned i = 0; i < key_count; i++) {
        fingerprints[i] = myco_read_u64(&in);
        const struct myco_cipher_key *key = myco_keys_find(known, fingerprints[i]);
        has_key[i] = key != NULL;
        if (key) keys[i] = *key;
    }
    struct myco_cipher *cipher = myco_cipher_new();
    for (unsigned i = 0; i < key_count && !in.failed; i++) {
        for (unsigned j = 0; j < key_count; j++) {
            if (i == j) continue;
            struct myco_slice wrapped = myco_read_bytes(&in, WRAPPED_KEY_SIZE);
            const struct myco_cipher_key *wrapping_key = myco_keys_find(known, fingerprints[j]);
            if (in.failed || has_key[i] || !wrapping_key) continue;
            has_key[i] = unwrap_key(cipher, wrapped, wrapping_key, &keys[i]) &&
                         myco_key_fingerprint(&keys[i]) == fingerprints[i];
        }
    }
    myco_cipher_free(cipher);
    ring->count = *missing = 0;
    for (unsigned i = 0; i < key_count; i++) {
        if (has_key[i]) ring->keys[ring->count++] = keys[i];
        *missing += !has_key[i];
    }
    myco_wipe(keys, sizeof keys);
    return myco_read_done(&in);
}

static int load_key_file(struct myco_core *core, struct myco_keys *keys, struct myco_err *err)
{
    char text[KEY_FILE_SIZE_MAX];
    size_t read_size;
    keys->count = 0;
    int rc =
        myco_disk_read_start(core->options.disk, KEY_FILE_NAME, text, sizeof text, &read_size, err);
    if (rc == MYCO_ENOTFOUND) return 0;
    if (rc == 0) rc = myco_keys_parse(myco_bytes(text, read_size), keys, err);
    myco_wipe(text, sizeof text);
    return rc ? myco_err_wrap(err, rc,
                    "cannot load the gossip keys from the file '%s' in the data directory",
                    KEY_FILE_NAME)
              : 0;
}

static void save_keyring_file(struct myco_core *core, const struct myco_keys *ring)
{
    static const struct core_small_file file = {.path = KEY_FILE_NAME,
        .flags = MYCO_DISK_PRIVATE,
        .risk = "after a restart, peers may reject this node's gossip"};
    struct myco_buf text = {0};
    myco_keys_format_file(ring, &text);
    core_small_file_save(core, &file, myco_buf_as_slice(&text));
    if (text.size) myco_wipe(text.data, text.size);
    myco_buf_free(&text);
}

/* Lists all known keys, the spare ones last, because the first key is used to encrypt. */
static void list_all_gossip_keys(const struct core_gossip_keys *keys, struct myco_keys *all)
{
    *all = keys->ring;
    for (unsigned i = 0; i < keys->spare.count; i++) myco_keys_add(all, &keys->spare.keys[i]);
}

static void apply_keys_to_keyring(struct myco_core *core)
{
    const struct core_gossip_keys *keys = core->member->keys;
    struct myco_keys all_keys;
    list_all_gossip_keys(keys, &all_keys);
    myco_keyring_set(core->keyring, all_keys.keys, all_keys.count);
    myco_keyring_mode(core->keyring)->tries_all_keys =
        keys->spare.count > 0 && (all_keys.count > keys->ring.count || !core->joined);
    myco_wipe(&all_keys, sizeof all_keys);
}

/* Adds keys to `spare`. They go first, so that older keys are dropped when it is full. */
static void add_spare_keys(struct core_gossip_keys *keys, const struct myco_keys *added)
{
    struct myco_keys spare = *added;
    for (unsigned i = 0; i < keys->spare.count; i++) myco_keys_add(&spare, &keys->spare.keys[i]);
    keys->spare = spare;
    myco_wipe(&spare, sizeof spare);
}

/* Loads the gossip keys. Keys saved by the last run take precedence over those in the option `key`,
 * which may have been rotated out. Without that option, gossip is not encrypted. */
int core_keys_open(struct myco_core *core, struct myco_err *err)
{
    struct core_gossip_keys *keys = myco_alloc(sizeof *keys);
    core->member->keys = keys;
    core->keyring = myco_keyring_new();
    if (!core->options.gossip_key_count) return 0;
    int rc = load_key_file(core, &keys->saved_keys, err);
    if (rc) return rc;
    for (unsigned i = 0; i < core->options.gossip_key_count; i++)
        myco_keys_add(&keys->spare, &core->options.gossip_keys[i]);
    keys->ring = keys->saved_keys.count ? keys->saved_keys : keys->spare;
    for (unsigned i = 0; i < keys->saved_keys.count; i++)
        myco_keys_add(&keys->spare, &keys->saved_keys.keys[i]);
    apply_keys_to_keyring(core);
    return 0;
}

void core_keys_start(struct myco_core *core)
{
    /* Any feature of release 0.5.0 shows that no older member remains. */
    if (myco_keyring_key_count(core->keyring) &&
        myco_state_feature(core->state, MYCO_FEATURE_GROUP_TAKEOVER))
        myco_keyring_randomize_counter(core->keyring, myco_random_u64(core->env));
}

void core_keys_close(struct myco_core *core)
{
    myco_keyring_free(core->keyring);
    core->keyring = NULL;
    if (!core->member->keys) return;
    myco_wipe(core->member->keys, sizeof *core->member->keys);
    myco_free(core->member->keys);
    core->member->keys = NULL;
}

/* Saves changed keys and tells the host, but only once joined: log replay yields outdated keys. */
static void save_and_report_ring(struct myco_core *core)
{
    struct core_gossip_keys *keys = core->member->keys;
    if (!keys->must_call_on_keys || !core->joined) return;
    keys->must_call_on_keys = false;
    if (keys->ring_is_readable && !myco_keys_equal(&keys->saved_keys, &keys->ring)) {
        keys->saved_keys = keys->ring;
        save_keyring_file(core, &keys->ring);
    }
    if (core->events.on_keys) core->events.on_keys(&keys->ring, core->events.data);
}

/* Adopts the gossip keys (the key ring) that the replicated state holds. */
void core_keys_on_ring_changed(struct myco_core *core)
{
    struct core_gossip_keys *keys = core->member->keys;
    struct myco_keys new_keyring = {0}, all;
    unsigned missing_count = 0;
    const struct myco_keyring_record *record = &core->state->keyring;
    if (!record->version || !keys->ring.count) return;
    list_all_gossip_keys(keys, &all);
    keys->ring_is_readable =
        decode_ring(&all, myco_buf_as_slice(&record->encoded_keys), &new_keyring, &missing_count) &&
        new_keyring.count > 0;
    myco_wipe(&all, sizeof all);
    if (!keys->ring_is_readable) return; /* The stored keys predate ours, or come from a backup. */
    keys->ring = new_keyring;
    keys->must_call_on_keys = true;
    if (core->joined && missing_count == 0 && !keys->spare_until_ms) keys->spare.count = 0;
    apply_keys_to_keyring(core);
    save_and_report_ring(core);
    char active_id[20];
    snprintf(active_id, sizeof active_id, "%016llx",
        (unsigned long long)myco_key_fingerprint(&new_keyring.keys[0]));
    struct event_builder event = event_builder(MYCO_EVENT_KEYS_ROTATED, core->cluster);
    event_add_number(&event, "version", record->version);
    event_add_number(&event, "keys", new_keyring.count);
    event_add_text(&event, "seals", active_id);
    event_log_emit(core->event_log, &event,
        "gossip key ring version %llu is active: %u keys, encrypting with %s",
        (unsigned long long)record->version, new_keyring.count, active_id);
    myco_wipe(&new_keyring, sizeof new_keyring);
}

static int install_key(
    struct myco_keys *ring, const struct myco_cipher_key *key, struct myco_err *err)
{
    if (myco_keys_find(ring, myco_key_fingerprint(key)))
        return myco_err(err, MYCO_EEXISTS, "this key is already installed in the gossip key ring");
    if (ring->count == MYCO_KEYRING_KEYS_MAX)
        return myco_err(err, MYCO_EFULL,
            "the key ring already has the maximum of %d keys: remove one first",
            MYCO_KEYRING_KEYS_MAX);
    myco_keys_add(ring, key);
    return 0;
}

static int find_key_index(
    const struct myco_keys *ring, const char *text, unsigned *index, struct myco_err *err)
{
    char name[17];
    for (*index = 0; *index < ring->count; ++*index) {
        snprintf(name, sizeof name, "%016llx",
            (unsigned long long)myco_key_fingerprint(&ring->keys[*index]));
        if (strcmp(name, text) == 0) return 0;
    }
    return myco_err(err, MYCO_ENOTFOUND, "there is no key '%.32s' in the ring", text);
}

static int apply_key_ring_change(
    struct myco_keys *ring, const char *verb, const char *text, struct myco_err *err)
{
    struct myco_cipher_key key;
    unsigned index;
    if (strcmp(verb, "install") == 0) {
        if (!myco_cipher_key_parse(&key, myco_str(text)))
            return myco_err(err, MYCO_EINVAL,
                "invalid key: expected 44 characters, as printed by `mycorrizal keygen`");
        return install_key(ring, &key, err);
    }
    int rc = find_key_index(ring, text, &index, err);
    if (rc) return rc;
    key = ring->keys[index];
    if (strcmp(verb, "use") == 0) {
        memmove(&ring->keys[1], &ring->keys[0], index * sizeof key);
        ring->keys[0] = key;
        return 0;
    }
    if (strcmp(verb, "remove") != 0)
        return myco_err(err, MYCO_EINVAL,
            "unknown key operation '%.32s': expected install, use or remove", verb);
    if (index == 0)
        return myco_err(err, MYCO_EBUSY,
            "cannot remove the key that encrypts gossip: switch to another key first");
    MYCO_ARRAY_REMOVE(ring->keys, ring->count, index, 1);
    return 0;
}

static int submit_ring(struct myco_core *core, const struct myco_keys *ring, struct myco_err *err)
{
    struct myco_buf document = {0}, body = {0};
    int rc =
        write_keyring(core->env, ring, &document) ? 0 : myco_err(err, MYCO_ENOMEM, "out of memory");
    if (rc == 0) {
        myco_command_keyring(&body, core->state->keyring.version, myco_buf_as_slice(&document));
        rc = myco_commands_submit(
            core->commands, MYCO_COMMAND_RING, &body, KEY_CHANGE_TIMEOUT_MS, NULL, NULL);
        if (rc) myco_err(err, rc, "%s", myco_strerror(rc));
    }
    myco_buf_free(&document);
    return rc;
}

int core_change_gossip_keys(
    struct myco_core *core, const char *verb, const char *text, struct myco_err *err)
{
    struct myco_keys ring = core->member->keys->ring;
    if (!ring.count)
        return myco_err(err, MYCO_EUNAVAILABLE,
            "this cluster does not encrypt its gossip: start its nodes with --key");
    if (core_check_formed(core, err)) return MYCO_EUNAVAILABLE;
    if (!myco_state_feature(core->state, MYCO_FEATURE_KEYRING))
        return myco_err(err, MYCO_EVERSION,
            "a member runs an older version that does not support key rotation");
    int rc = apply_key_ring_change(&ring, verb, text, err);
    if (rc == 0) rc = submit_ring(core, &ring, err);
    myco_wipe(&ring, sizeof ring);
    return rc;
}

bool core_keys_are_confirmed(const struct myco_core *core)
{
    return core->joined && myco_commands_leader(core->commands);
}

/* Returns whether the node has spare gossip keys, and cannot tell from Raft which are in use. */
static bool has_unconfirmed_spare_keys(const struct myco_core *core)
{
    const struct core_gossip_keys *keys = core->member->keys;
    return !keys->ring_is_readable && myco_keyring_key_count(core->keyring) > keys->ring.count;
}

const struct myco_keys *core_keys_get(const struct myco_core *core, bool *current)
{
    *current = core_keys_are_confirmed(core) && !has_unconfirmed_spare_keys(core);
    return &core->member->keys->ring;
}

bool core_learn_gossip_keys(struct myco_core *core, const struct myco_keys *learned, bool current)
{
    struct core_gossip_keys *keys = core->member->keys;
    if (!keys->ring.count) return false;
    bool is_new = false;
    for (unsigned i = 0; i < learned->count; i++) {
        uint64_t id = myco_key_fingerprint(&learned->keys[i]);
        is_new |= !myco_keys_find(&keys->ring, id) && !myco_keys_find(&keys->spare, id);
    }
    if (current && !keys->ring_is_readable) {
        keys->must_call_on_keys |= !myco_keys_equal(&keys->ring, learned);
        keys->ring = keys->spare = *learned;
    } else {
        add_spare_keys(keys, learned);
    }
    if (core->joined && is_new) keys->spare_until_ms = myco_now_ms(core->env) + LEARNED_KEY_TTL_MS;
    apply_keys_to_keyring(core);
    if (!keys->ring_is_readable) core_keys_on_ring_changed(core);
    return is_new;
}

/* Asks a peer for keys if it is among this round's PEERS_ASKED_PER_ROUND. Increments *visited. */
static void ask_peer_if_due(struct myco_core *core, const struct myco_addr *addr, unsigned *visited)
{
    unsigned first_peer = core->member->keys->next_peer;
    if (myco_addr_equal(addr, &core->addr)) return;
    if (*visited >= first_peer && *visited < first_peer + PEERS_ASKED_PER_ROUND)
        core->events.on_keys_wanted(addr, core->events.data);
    ++*visited;
}

static void request_keys_from_next_peers(struct myco_core *core)
{
    struct core_membership_state *member = core->member;
    unsigned visited_count = 0, next = member->keys->next_peer + PEERS_ASKED_PER_ROUND;
    if (member->store_owner_addr.family && !core->joined)
        ask_peer_if_due(core, &member->store_owner_addr, &visited_count);
    for (unsigned i = 0; i < member->join_addr_count; i++)
        ask_peer_if_due(core, &member->join_addrs[i], &visited_count);
    MYCO_MAP_EACH (struct myco_member_record, record, &core->state->members)
        if (!record->has_left) ask_peer_if_due(core, &record->addr, &visited_count);
    member->keys->next_peer = next < visited_count ? next : 0;
}

static void request_keys(struct myco_core *core, uint64_t now_ms)
{
    struct core_gossip_keys *keys = core->member->keys;
    if (!core->events.on_keys_wanted || (keys->request_wait_ms && now_ms < keys->request_at_ms))
        return;
    if (keys->request_wait_ms) request_keys_from_next_peers(core);
    if (keys->request_wait_ms < KEY_REQUEST_WAIT_MS_MAX)
        keys->request_wait_ms += KEY_REQUEST_WAIT_MS_MIN;
    keys->request_at_ms = now_ms + keys->request_wait_ms;
}

static void replace_unreadable_ring(struct myco_core *core, uint64_t now_ms)
{
    struct core_gossip_keys *keys = core->member->keys;
    struct myco_err err = {0};
    if (keys->ring_is_readable || !core->state->keyring.version || now_ms < keys->publish_at_ms)
        return;
    keys->publish_at_ms = now_ms + KEY_CHANGE_TIMEOUT_MS;
    if (submit_ring(core, &keys->ring, &err) == 0)
        MYCO_WARN(core->env->log, "gossip",
            "the cluster's stored gossip key ring contains none of this node's keys; replacing the "
            "stored keys with the keys in use",
            "version=%llu", (unsigned long long)core->state->keyring.version);
    else
        MYCO_ERROR(core->env->log, "gossip", "could not replace the stored key ring",
            "error=\"%s\"", err.message);
}

void core_keys_tick(struct myco_core *core)
{
    struct core_gossip_keys *keys = core->member->keys;
    if (!keys || !keys->ring.count || core->failed) return;
    uint64_t now_ms = myco_now_ms(core->env);
    bool is_confirmed = core_keys_are_confirmed(core),
         is_leader = is_confirmed && myco_raft_log_is_leader(core->log);
    if (is_confirmed && keys->spare.count && now_ms >= keys->spare_until_ms &&
        (is_leader || !has_unconfirmed_spare_keys(core))) {
        myco_wipe(&keys->spare, sizeof keys->spare);
        keys->spare_until_ms = 0;
        apply_keys_to_keyring(core);
    }
    if (is_leader) replace_unreadable_ring(core, now_ms);
    save_and_report_ring(core);
    if (is_confirmed && !has_unconfirmed_spare_keys(core))
        keys->request_wait_ms = 0;
    else
        request_keys(core, now_ms);
}

/* Packs [{id, seals, version}]. `seals` marks the key that encrypts. `version` is the key set's. */
void core_keys_pack(struct myco_core *core, msgpack_packer *pack)
{
    const struct myco_keys *ring = &core->member->keys->ring;
    unsigned key_count = ring->count;
    msgpack_pack_array(pack, key_count);
    for (unsigned i = 0; i < key_count; i++) {
        msgpack_pack_map(pack, 3);
        myco_pack_key_id(pack, "id", myco_key_fingerprint(&ring->keys[i]));
        myco_pack_key_bool(pack, "seals", i == 0);
        myco_pack_key_u64(pack, "version", core->state->keyring.version);
    }
}
