/* Encodes and decodes RELAY messages. See relay_codec.h. */
#include "route/relay_codec.h"

#include "env/transport.h"

static bool are_fields_valid(const struct myco__relay_message *relay, uint16_t zero)
{
    bool kind_valid = relay->kind >= MYCO__RELAY_DATA && relay->kind < MYCO__RELAY_KIND_COUNT;
    bool type_valid = relay->kind == MYCO__RELAY_DATA || relay->type == 0;
    return kind_valid && type_valid && relay->sender_id != 0 && relay->lane < MYCO_LANE_COUNT &&
           relay->hops_left <= MYCO__RELAY_HOPS_MAX && relay->dest_count > 0 &&
           relay->dest_count <= MYCO__RELAY_DESTS_MAX && zero == 0;
}

int myco__relay_decode(struct myco__relay_message *relay, struct myco_slice bytes)
{
    if (bytes.size < MYCO__RELAY_TRAILER_SIZE) return MYCO_EPROTO;
    const uint8_t *begin = bytes.data, *end = begin + bytes.size - MYCO__RELAY_TRAILER_SIZE;
    struct myco_reader in = myco_reader(end, MYCO__RELAY_TRAILER_SIZE);
    relay->sender_id = myco_read_u64(&in);
    relay->kind = myco_read_u8(&in);
    relay->type = myco_read_u8(&in);
    relay->lane = myco_read_u8(&in);
    relay->hops_left = myco_read_u8(&in);
    relay->dest_count = myco_read_u16(&in);
    if (!are_fields_valid(relay, myco_read_u16(&in))) return MYCO_EPROTO;
    size_t destinations_size = (size_t)relay->dest_count * MYCO__RELAY_DEST_SIZE;
    if ((size_t)(end - begin) < destinations_size) return MYCO_EPROTO;
    relay->encoded_destinations = end - destinations_size;
    relay->payload = myco_bytes(begin, (size_t)(relay->encoded_destinations - begin));
    for (uint16_t i = 0; i < relay->dest_count; i++)
        if (myco__relay_dest(relay, i).node_id == 0) return MYCO_EPROTO;
    return 0;
}

struct myco__relay_dest myco__relay_dest(const struct myco__relay_message *relay, uint16_t index)
{
    struct myco_reader in = myco_reader(
        relay->encoded_destinations + (size_t)index * MYCO__RELAY_DEST_SIZE, MYCO__RELAY_DEST_SIZE);
    struct myco__relay_dest dest = {.node_id = myco_read_u64(&in)};
    dest.tag = myco_read_u32(&in);
    dest.sequence = myco_read_u32(&in);
    return dest;
}

void myco__relay_put_destination(struct myco_buf *buf, const struct myco__relay_dest *dest)
{
    myco_buf_u64(buf, dest->node_id);
    myco_buf_u32(buf, dest->tag);
    myco_buf_u32(buf, dest->sequence);
}

void myco__relay_put_trailer(
    struct myco_buf *buf, const struct myco__relay_message *relay, uint16_t count)
{
    myco_buf_u64(buf, relay->sender_id);
    myco_buf_u8(buf, relay->kind);
    myco_buf_u8(buf, relay->type);
    myco_buf_u8(buf, relay->lane);
    myco_buf_u8(buf, relay->hops_left);
    myco_buf_u16(buf, count);
    myco_buf_u16(buf, 0);
}

void myco__session_open_write(struct myco_buf *buf, const struct myco__session_open *open)
{
    myco_buf_u64(buf, open->sender_number);
    myco_buf_u64(buf, open->receiver_number);
    myco_buf_u64(buf, open->generation);
    myco_buf_u64(buf, open->features.words[0]);
    if (!open->omits_extension) myco_features_write_extension(buf, open->features);
}

int myco__session_open_read(struct myco__session_open *open, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    open->sender_number = myco_read_u64(&in);
    open->receiver_number = myco_read_u64(&in);
    open->generation = myco_read_u64(&in);
    open->features = (struct myco_features){{myco_read_u64(&in)}};
    open->omits_extension = myco_features_has_extension(open->features) && !myco_read_left(&in);
    if (!open->omits_extension) myco_features_read_extension(&in, &open->features);
    return myco_read_done(&in) && open->sender_number != 0 ? 0 : MYCO_EPROTO;
}
