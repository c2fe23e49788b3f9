/* The wire format of a gossip datagram: little-endian, unpadded, and at most 1,347 bytes (1,400
 * when encrypted).
 *
 *    0        4     5          13        21           29
 *   +--------+-----+----------+---------+------------+----------------------------
 *   | magic  | ver | cluster  | sender  | generation | messages until the end …
 *   | "MYCG" |  1  | u64      | id u64  | u64        |
 *   +--------+-----+----------+---------+------------+----------------------------
 *
 * A message is a type byte and its fields:
 *
 *   1 PING      sequence u32, id u64, generation u64          probes that process
 *   2 PING_REQ  sequence u32, id u64, generation u64, addr    requests an indirect probe
 *   3 ACK       sequence u32, id u64, generation u64          the target responded
 *   4 NACK      sequence u32                                  an indirect probe has no ACK yet
 *   5 SYNC      flags u8, digest u64                          see sync.c; MEMBERs follow
 *   6 MEMBER    state u8, id u64, generation u64, incarnation u32, accusers,
 *               age_ms u32, addr, name (u8 size), meta (u16 size)
 *   7 UPDATE    state u8, id u64, generation u64, incarnation u32, accusers
 *
 * `accuser_ids` is a u8 count (at most 4) and the u64 IDs of the nodes that suspect the member.
 * UPDATE is enough for a member that the receiver knows, and reports a death in 23 bytes.
 *
 * A datagram is validated completely before any of it is applied. The same format is used over TCP,
 * with up to 32 KiB. Both are encrypted if there is a key (datagram_encryption.h). */
#include "base/internal_limits.h"
#include "gossip/swim_private.h"

#include <string.h>

static uint32_t state_age_ms(struct myco_swim *swim, const struct myco_member *pub)
{
    uint64_t now_ms = myco_now_ms(swim->env);
    return now_ms > pub->changed_ms ? (uint32_t)min_u64(now_ms - pub->changed_ms, UINT32_MAX) : 0;
}

bool myco__encode_member(struct myco_swim *swim, const struct myco__member *member, bool is_full)
{
    struct myco_buf *buf = &swim->out;
    const struct myco_member *public_member = &member->pub;
    size_t old_size = buf->size;
    myco_buf_u8(buf, is_full ? MYCO__MEMBER : MYCO__UPDATE);
    myco_buf_u8(buf, (uint8_t)public_member->state);
    myco_buf_u64(buf, public_member->id);
    myco_buf_u64(buf, public_member->generation);
    myco_buf_u32(buf, public_member->incarnation);
    unsigned accuser_count = member->suspicion ? member->suspicion->accuser_count : 0;
    myco_buf_u8(buf, (uint8_t)accuser_count);
    for (unsigned i = 0; i < accuser_count; i++)
        myco_buf_u64(buf, member->suspicion->accuser_ids[i]);
    if (is_full) {
        size_t name_size = strlen(public_member->name);
        myco_buf_u32(buf, state_age_ms(swim, public_member));
        myco_buf_addr(buf, &public_member->addr);
        myco_buf_u8(buf, (uint8_t)name_size);
        myco_buf_bytes(buf, public_member->name, name_size);
        myco_buf_u16(buf, public_member->meta_size);
        myco_buf_bytes(buf, public_member->meta, public_member->meta_size);
    }
    if (!MYCO_LIMIT_REACHED(GOSSIP_DATAGRAM_BYTES, buf->size > swim->out_buffer_bytes_max))
        return true;
    buf->size = old_size;
    return false;
}

void myco__begin_datagram_with(struct myco_swim *swim, const struct myco__swim_message *message)
{
    struct myco_buf *buf = &swim->out;
    myco__begin_datagram(swim);
    myco_buf_u8(buf, message->type);
    if (message->type == MYCO__SYNC) {
        myco_buf_u8(buf, message->flags);
        myco_buf_u64(buf, message->digest);
        return;
    }
    myco_buf_u32(buf, message->sequence);
    if (message->type == MYCO__NACK) return;
    myco_buf_u64(buf, message->id);
    myco_buf_u64(buf, message->generation);
    if (message->type == MYCO__PING_REQ) myco_buf_addr(buf, &message->addr);
}

static uint64_t sender_id(const struct myco_swim *swim)
{
    return swim->copy_check.alias_id ? swim->copy_check.alias_id : swim->self.pub.id;
}

void myco__begin_datagram(struct myco_swim *swim)
{
    struct myco_buf *buf = &swim->out;
    myco_buf_clear(buf);
    swim->out_buffer_bytes_max = MYCO_LIMIT(GOSSIP_DATAGRAM_BYTES) - MYCO_ENCRYPTION_OVERHEAD;
    myco_buf_u32(buf, MYCO__SWIM_MAGIC);
    myco_buf_u8(buf, MYCO__SWIM_VERSION);
    myco_buf_u64(buf, swim->cluster_hash);
    myco_buf_u64(buf, sender_id(swim));
    myco_buf_u64(buf, swim->self.pub.generation);
}

void myco__advance_nonce_counter(struct myco_swim *swim)
{
    struct myco_env *env = swim->env;
    if (swim->keyring && myco_keyring_key_count(swim->keyring))
        myco_keyring_advance_counter(swim->keyring, env->ops->wall_ms(env), myco_random_u64(env));
}

/* Gets the finished datagram, encrypted if there is a key. Returns false if memory ran out, or if
 * this node is muted. */
static bool finish_datagram(struct myco_swim *swim, uint64_t key, struct myco_slice *bytes)
{
    *bytes = myco_buf_unchecked_slice(&swim->out);
    if (swim->out.failed || swim->is_muted) {
        swim->out.failed = false;
        return false;
    }
    if (!swim->keyring || !myco_keyring_key_count(swim->keyring)) return true;
    if (!key && myco_keyring_mode(swim->keyring)->sends_unencrypted) return true;
    const struct myco_member *self = &swim->self.pub;
    myco_buf_clear(&swim->ciphertext);
    if (myco_keyring_encrypt(
            swim->keyring, sender_id(swim), self->generation, key, *bytes, &swim->ciphertext))
        return false;
    *bytes = myco_buf_as_slice(&swim->ciphertext);
    return true;
}

static void send_with_key(struct myco_swim *swim, const struct myco__swim_path *path, uint64_t key)
{
    struct myco_slice bytes;
    if (!finish_datagram(swim, key, &bytes)) return;
    if (!path->tcp_peer) /* Gossip tolerates loss. */
        (void)swim->env->ops->datagram_send(swim->env, &path->addr, bytes);
    else if (swim->events.send_tcp)
        /* Gossip tolerates loss. */
        (void)swim->events.send_tcp(path->tcp_peer, bytes, swim->events.data);
}

/* Sends the datagram. A reply uses its request's encryption key. Any other datagram may be sent
 * once with each key, because duplicates are harmless. */
void myco__send_via_udp_or_tcp(struct myco_swim *swim, const struct myco__swim_path *path)
{
    struct myco_keyring *ring = swim->keyring;
    bool try_all_keys =
        !path->key && ring && myco_keyring_mode(ring)->tries_all_keys && !swim->out.failed;
    send_with_key(swim, path, path->key);
    for (unsigned i = 1; try_all_keys && i < myco_keyring_key_count(ring); i++)
        send_with_key(swim, path, myco_key_fingerprint(myco_keyring_key(ring, i)));
}

void myco__send_udp(struct myco_swim *swim, const struct myco_addr *to)
{
    myco__send_via_udp_or_tcp(swim, &(struct myco__swim_path){.addr = *to});
}

bool myco__send_tcp(struct myco_swim *swim, uint64_t peer)
{
    struct myco_slice bytes;
    return swim->events.send_tcp && finish_datagram(swim, 0, &bytes) &&
           swim->events.send_tcp(peer, bytes, swim->events.data);
}

void myco__send_to_member(struct myco_swim *swim, const struct myco__member *to)
{
    if (to->tcp_only_acks >= MYCO__TCP_ONLY_ACKS_MAX && myco__send_tcp(swim, to->pub.id)) return;
    myco__send_udp(swim, &to->pub.addr);
}

bool myco__decode_header(struct myco_reader *reader, struct myco__swim_header *header)
{
    uint32_t magic = myco_read_u32(reader);
    uint8_t version = myco_read_u8(reader);
    header->cluster = myco_read_u64(reader);
    header->id = myco_read_u64(reader);
    header->generation = myco_read_u64(reader);
    return !reader->failed && magic == MYCO__SWIM_MAGIC && version == MYCO__SWIM_VERSION &&
           header->id != 0;
}

static bool decode_addr(struct myco_reader *reader, struct myco_addr *addr)
{
    *addr = myco_read_addr(reader);
    return !reader->failed && (addr->family == 4 || addr->family == 6) && addr->port != 0;
}

/* Rejects control characters, because names are printed to terminals and logs. */
static bool decode_name(struct myco_reader *reader, char name[MYCO_NAME_SIZE_MAX + 1])
{
    size_t name_size = myco_read_u8(reader);
    if (name_size > MYCO_NAME_SIZE_MAX) return false;
    struct myco_slice bytes = myco_read_bytes(reader, name_size);
    if (reader->failed) return false;
    const uint8_t *chars = bytes.data;
    for (size_t i = 0; i < name_size; i++) {
        if (chars[i] < 0x20 || chars[i] == 0x7f) return false;
        name[i] = (char)chars[i];
    }
    name[name_size] = '\0';
    return true;
}

static bool decode_member_details(struct myco_reader *reader, struct myco__member_update *record)
{
    record->age_ms = myco_read_u32(reader);
    if (!decode_addr(reader, &record->addr) || !decode_name(reader, record->name)) return false;
    size_t meta_size = myco_read_u16(reader);
    if (meta_size > MYCO_MEMBER_META_SIZE_MAX) return false;
    record->meta = myco_read_bytes(reader, meta_size);
    return !reader->failed;
}

static bool decode_member_update(
    struct myco_reader *reader, struct myco__member_update *record, bool is_full)
{
    unsigned member_state = myco_read_u8(reader);
    if (member_state > MYCO_MEMBER_LEFT) return false;
    record->state = (enum myco_member_state)member_state;
    record->id = myco_read_u64(reader);
    record->generation = myco_read_u64(reader);
    record->incarnation = myco_read_u32(reader);
    record->accuser_count = myco_read_u8(reader);
    if (record->accuser_count > MYCO__ACCUSERS_MAX) return false;
    for (unsigned i = 0; i < record->accuser_count; i++)
        record->accuser_ids[i] = myco_read_u64(reader);
    record->has_member_details = is_full;
    /* The highest incarnation is invalid, because it could never be refuted. */
    if (reader->failed || record->id == 0 || record->incarnation == UINT32_MAX) return false;
    return !is_full || decode_member_details(reader, record);
}

bool myco__decode_message(struct myco_reader *reader, struct myco__swim_message *message)
{
    memset(message, 0, sizeof(*message));
    message->type = myco_read_u8(reader);
    switch (message->type) {
    case MYCO__MEMBER:
    case MYCO__UPDATE:
        return decode_member_update(reader, &message->record, message->type == MYCO__MEMBER);
    case MYCO__SYNC:
        message->flags = myco_read_u8(reader);
        message->digest = myco_read_u64(reader);
        return !reader->failed;
    case MYCO__NACK: message->sequence = myco_read_u32(reader); return !reader->failed;
    case MYCO__PING:
    case MYCO__PING_REQ:
    case MYCO__ACK:
        message->sequence = myco_read_u32(reader);
        message->id = myco_read_u64(reader);
        message->generation = myco_read_u64(reader);
        if (message->type == MYCO__PING_REQ) return decode_addr(reader, &message->addr);
        return !reader->failed;
    default: return false;
    }
}
