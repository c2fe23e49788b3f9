/* Encodes and decodes the link control frames, such as the handshake and pings. See frame.h. */
#include "base/err.h"
#include "wire/frame.h"

#define LINK_MAGIC 0x4f43594du /* "MYCO" */

const char *myco_goodbye_reason_text(uint8_t reason)
{
    switch (reason) {
#define X(symbol, number, text)                                                                    \
    case number: return text;
        MYCO_GOODBYES(X)
#undef X
    }
    return "unknown reason";
}

/* Reserves the header, which end_frame() fills in once the payload's size is known. */
static size_t begin_frame(struct myco_buf *buf)
{
    static const uint8_t header[MYCO_FRAME_HEADER_SIZE];
    size_t frame_start = buf->size;
    myco_buf_bytes(buf, header, sizeof header);
    return frame_start;
}

static void end_frame(struct myco_buf *buf, size_t start, enum myco_link_frame type)
{
    if (buf->failed) return;
    struct myco_frame frame = {
        .size = (uint32_t)(buf->size - start - MYCO_FRAME_HEADER_SIZE),
        .type = (uint8_t)type,
        .lane = MYCO_FRAME_LANE_LINK,
    };
    myco_frame_encode(buf->data + start, &frame);
}

void myco_link_put_hello(struct myco_buf *buf, const struct myco_hello *hello)
{
    size_t frame_start = begin_frame(buf);
    myco_buf_u32(buf, LINK_MAGIC);
    myco_buf_u8(buf, hello->version_lowest);
    myco_buf_u8(buf, hello->version_highest);
    myco_buf_u64(buf, hello->features.words[0]);
    myco_buf_u64(buf, hello->cluster);
    myco_buf_u64(buf, hello->id);
    myco_buf_u64(buf, hello->generation);
    myco_buf_u64(buf, hello->session);
    myco_buf_str(buf, hello->name);
    myco_buf_addr(buf, &hello->listen_address);
    if (hello->call_tag || myco_features_has_extension(hello->features))
        myco_buf_u64(buf, hello->call_tag);
    myco_features_write_extension(buf, hello->features);
    end_frame(buf, frame_start, MYCO_LINK_HELLO);
}

void myco_link_put_ready(struct myco_buf *buf, uint64_t session)
{
    size_t frame_start = begin_frame(buf);
    myco_buf_u64(buf, session);
    end_frame(buf, frame_start, MYCO_LINK_READY);
}

void myco_link_put_goodbye(struct myco_buf *buf, uint8_t reason)
{
    size_t frame_start = begin_frame(buf);
    myco_buf_u8(buf, reason);
    end_frame(buf, frame_start, MYCO_LINK_GOODBYE);
}

void myco_link_put_enrol(struct myco_buf *buf, const struct myco_enrol_request *enrol)
{
    size_t frame_start = begin_frame(buf);
    myco_buf_str(buf, enrol->name);
    myco_buf_slice(buf, enrol->token);
    myco_buf_slice(buf, enrol->request);
    end_frame(buf, frame_start, MYCO_LINK_ENROL);
}

void myco_link_put_enrolled(struct myco_buf *buf, const struct myco_enrol_reply *reply)
{
    size_t frame_start = begin_frame(buf);
    myco_buf_u32(buf, (uint32_t)reply->status);
    myco_buf_slice(buf, reply->message);
    myco_buf_slice(buf, reply->certificate);
    myco_buf_slice(buf, reply->gossip_key);
    end_frame(buf, frame_start, MYCO_LINK_ENROLLED);
}

void myco_link_put_keys_frame(
    struct myco_buf *buf, enum myco_link_frame type, const struct myco_link_keys_frame *keys)
{
    size_t frame_start = begin_frame(buf);
    myco_buf_str(buf, keys->name);
    myco_buf_u64(buf, keys->cluster_hash);
    myco_buf_u64(buf, keys->cluster_id);
    myco_buf_u8(buf, keys->are_keys_current);
    myco_buf_slice(buf, keys->key_file_bytes);
    end_frame(buf, frame_start, type);
}

int myco_link_decode_keys_frame(struct myco_link_keys_frame *keys, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    myco_read_str(&in, keys->name, sizeof keys->name);
    keys->cluster_hash = myco_read_u64(&in);
    keys->cluster_id = myco_read_u64(&in);
    keys->are_keys_current = myco_read_u8(&in) == 1;
    keys->key_file_bytes = myco_read_slice(&in);
    return in.failed ? MYCO_EPROTO : 0;
}

void myco_link_put_empty(struct myco_buf *buf, enum myco_link_frame type)
{
    end_frame(buf, begin_frame(buf), type);
}

void myco_link_put_ping(struct myco_buf *buf, uint32_t within_ms)
{
    size_t frame_start = begin_frame(buf);
    if (within_ms) myco_buf_u32(buf, within_ms);
    end_frame(buf, frame_start, MYCO_LINK_PING);
}

/* Names are logged, so reject characters that could forge a log line. */
static bool is_safe_to_log(const char *name)
{
    for (; *name != '\0'; name++) {
        if ((unsigned char)*name < ' ' || *name == '"' || *name == 0x7f) return false;
    }
    return true;
}

int myco_link_get_hello(struct myco_hello *hello, struct myco_slice payload, struct myco_err *err)
{
    struct myco_reader reader = myco_reader(payload.data, payload.size);
    *hello = (struct myco_hello){0};
    if (myco_read_u32(&reader) != LINK_MAGIC)
        return myco_err(err, MYCO_EPROTO,
            "the first frame is not a handshake: the sender is not a Mycorrizal node");
    hello->version_lowest = myco_read_u8(&reader);
    hello->version_highest = myco_read_u8(&reader);
    hello->features.words[0] = myco_read_u64(&reader);
    hello->cluster = myco_read_u64(&reader);
    hello->id = myco_read_u64(&reader);
    hello->generation = myco_read_u64(&reader);
    hello->session = myco_read_u64(&reader);
    myco_read_str(&reader, hello->name, sizeof hello->name);
    hello->listen_address = myco_read_addr(&reader);
    if (myco_read_left(&reader) >= sizeof(uint64_t)) hello->call_tag = myco_read_u64(&reader);
    myco_features_read_extension(&reader, &hello->features);
    if (reader.failed || !is_safe_to_log(hello->name) || hello->id == 0 ||
        hello->version_lowest == 0 || hello->version_lowest > hello->version_highest)
        return myco_err(err, MYCO_EPROTO, "malformed handshake");
    return 0;
}

int myco_link_get_ready(uint64_t *session, struct myco_slice payload)
{
    struct myco_reader reader = myco_reader(payload.data, payload.size);
    *session = myco_read_u64(&reader);
    return reader.failed || *session == 0 ? MYCO_EPROTO : 0;
}

int myco_link_get_ping(uint32_t *within_ms, struct myco_slice payload)
{
    struct myco_reader reader = myco_reader(payload.data, payload.size);
    *within_ms = payload.size ? myco_read_u32(&reader) : 0;
    return reader.failed ? MYCO_EPROTO : 0;
}

int myco_link_get_goodbye(uint8_t *reason, struct myco_slice payload)
{
    struct myco_reader reader = myco_reader(payload.data, payload.size);
    *reason = myco_read_u8(&reader);
    return reader.failed ? MYCO_EPROTO : 0;
}

int myco_link_get_enrol(struct myco_enrol_request *enrol, struct myco_slice payload)
{
    struct myco_reader reader = myco_reader(payload.data, payload.size);
    myco_read_str(&reader, enrol->name, sizeof enrol->name);
    enrol->token = myco_read_slice(&reader);
    enrol->request = myco_read_slice(&reader);
    return reader.failed || !is_safe_to_log(enrol->name) ? MYCO_EPROTO : 0;
}

int myco_link_decode_enrol_reply(struct myco_enrol_reply *reply, struct myco_slice payload)
{
    struct myco_reader reader = myco_reader(payload.data, payload.size);
    reply->status = (int)myco_read_u32(&reader);
    reply->message = myco_read_slice(&reader);
    reply->certificate = myco_read_slice(&reader);
    reply->gossip_key = myco_read_slice(&reader);
    return reader.failed || reply->status > 0 ? MYCO_EPROTO : 0;
}

uint8_t myco_hello_negotiate_version(
    const struct myco_hello *local, const struct myco_hello *remote)
{
    uint8_t max_version = local->version_highest < remote->version_highest
                              ? local->version_highest
                              : remote->version_highest;
    uint8_t min_version = local->version_lowest > remote->version_lowest ? local->version_lowest
                                                                         : remote->version_lowest;
    return max_version >= min_version ? max_version : 0;
}
