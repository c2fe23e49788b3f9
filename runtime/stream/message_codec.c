/* Encodes and decodes stream messages:
 *
 *     u8 format │ u64 time_ms │ u64 publisher │ sizes: u8 subject │ u8 key │ u8 id │ u16 headers
 *     the bytes of those four fields │ the data, to the end
 *
 * Format 2 is only for subjects of more than 255 bytes, whose size is a u16. */
#include "stream/message_codec.h"

#define FORMAT_SHORT        1
#define FORMAT_LONG_SUBJECT 2

void myco_entry_write(const struct myco_stream_entry *entry, struct myco_buf *out)
{
    bool has_long_subject = entry->subject.size > UINT8_MAX;
    myco_buf_reserve(out, MYCO_ENTRY_HEADER_SIZE + (size_t)has_long_subject + entry->subject.size +
                              entry->key.size + entry->id.size + entry->headers.size +
                              entry->data.size);
    myco_buf_u8(out, has_long_subject ? FORMAT_LONG_SUBJECT : FORMAT_SHORT);
    myco_buf_u64(out, entry->time_ms);
    myco_buf_u64(out, entry->publisher_id);
    if (has_long_subject)
        myco_buf_u16(out, (uint16_t)entry->subject.size);
    else
        myco_buf_u8(out, (uint8_t)entry->subject.size);
    myco_buf_u8(out, (uint8_t)entry->key.size);
    myco_buf_u8(out, (uint8_t)entry->id.size);
    myco_buf_u16(out, (uint16_t)entry->headers.size);
    myco_buf_bytes(out, entry->subject.data, entry->subject.size);
    myco_buf_bytes(out, entry->key.data, entry->key.size);
    myco_buf_bytes(out, entry->id.data, entry->id.size);
    myco_buf_bytes(out, entry->headers.data, entry->headers.size);
    myco_buf_bytes(out, entry->data.data, entry->data.size);
}

bool myco_entry_read(struct myco_slice bytes, struct myco_stream_entry *entry)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    uint8_t format = myco_read_u8(&in);
    entry->time_ms = myco_read_u64(&in);
    entry->publisher_id = myco_read_u64(&in);
    size_t subject_size = format == FORMAT_LONG_SUBJECT ? myco_read_u16(&in) : myco_read_u8(&in);
    bool is_known_format = format == FORMAT_SHORT ||
                           (subject_size > UINT8_MAX && subject_size <= MYCO_LONG_SUBJECT_SIZE_MAX);
    uint8_t key_size = myco_read_u8(&in), id_size = myco_read_u8(&in);
    uint16_t headers_size = myco_read_u16(&in);
    entry->subject = myco_read_bytes(&in, subject_size);
    entry->key = myco_read_bytes(&in, key_size);
    entry->id = myco_read_bytes(&in, id_size);
    entry->headers = myco_read_bytes(&in, headers_size);
    entry->data = myco_read_bytes(&in, myco_read_left(&in));
    return is_known_format && !in.failed;
}

struct myco_slice myco_offset_key(uint8_t kind, uint64_t offset, uint8_t key[MYCO_ENTRY_KEY_SIZE])
{
    key[0] = kind;
    for (int i = 0; i < 8; i++) key[1 + i] = (uint8_t)(offset >> (56 - 8 * i));
    return myco_bytes(key, MYCO_ENTRY_KEY_SIZE);
}

uint64_t myco_offset_from_key(uint8_t kind, struct myco_slice key)
{
    const uint8_t *bytes = key.data;
    uint64_t offset = 0;
    if (key.size != MYCO_ENTRY_KEY_SIZE || bytes[0] != kind) return 0;
    for (size_t i = 1; i < key.size; i++) offset = offset << 8 | bytes[i];
    return offset;
}

uint64_t myco_entry_offset_from_key(struct myco_slice key)
{
    return myco_offset_from_key(MYCO_ENTRY_KIND, key);
}
