/* The parts of RDB that the reader and the writer share: checksums, versions and item encoding. */
#include "redis/formats/rdb.h"

#include "platform/thread.h"

#define CRC64_POLYNOMIAL       0x95ac9329ac4bc9b5u /* CRC-64/Jones, reflected */
#define RDB_FORMAT_VERSION_MAX 15

static uint64_t crc_table[256];

static void fill_crc_table(void)
{
    for (unsigned byte = 0; byte < 256; byte++) {
        uint64_t crc = byte;
        for (int bit = 0; bit < 8; bit++) crc = crc >> 1 ^ (crc & 1) * CRC64_POLYNOMIAL;
        crc_table[byte] = crc;
    }
}

uint64_t rdb_crc(uint64_t crc, struct myco_slice bytes)
{
    static myco_once once = MYCO_ONCE_INIT;
    const uint8_t *octets = bytes.data;
    myco_call_once(&once, fill_crc_table);
    for (size_t i = 0; i < bytes.size; i++) crc = crc_table[(crc ^ octets[i]) & 255] ^ crc >> 8;
    return crc;
}

bool rdb_version_supported(unsigned version)
{
    return (version >= 5 && version <= RDB_FORMAT_VERSION_MAX) || version == RDB_VERSION_VALKEY;
}

unsigned rdb_min_version(enum rdb_type_or_opcode code)
{
    if (code == RDB_HASH_TTL_VALKEY) return RDB_VERSION_VALKEY;
    if (code == RDB_HASH_TTL) return 12;
    if (code == RDB_STREAM_ACTIVITY) return 11;
    return code == RDB_STREAM_COUNTERS || code == RDB_OP_LIBRARY ? 10 : 9;
}

void rdb_item_encode(struct myco_buf *out, const struct rdb_item *item)
{
    myco_buf_u8(out, (uint8_t)item->kind);
    myco_buf_slice(out, item->name);
    myco_buf_slice(out, item->value);
    myco_buf_u64(out, item->number);
    if (item->kind == RDB_ITEM_ELEMENT) return;
    myco_buf_slice(out, item->group);
    myco_buf_u64(out, item->id.ms);
    myco_buf_u64(out, item->id.sequence);
    myco_buf_u64(out, item->deleted.ms);
    myco_buf_u64(out, item->deleted.sequence);
    myco_buf_u64(out, item->time_ms);
}

bool rdb_item_decode(struct myco_reader *in, struct rdb_item *item)
{
    *item = (struct rdb_item){.kind = myco_read_u8(in)};
    item->name = myco_read_slice(in);
    item->value = myco_read_slice(in);
    item->number = myco_read_u64(in);
    if (item->kind == RDB_ITEM_ELEMENT) return !in->failed;
    item->group = myco_read_slice(in);
    item->id.ms = myco_read_u64(in);
    item->id.sequence = myco_read_u64(in);
    item->deleted.ms = myco_read_u64(in);
    item->deleted.sequence = myco_read_u64(in);
    item->time_ms = myco_read_u64(in);
    return !in->failed && item->kind >= RDB_ITEM_ENTRY && item->kind <= RDB_ITEM_PENDING;
}
