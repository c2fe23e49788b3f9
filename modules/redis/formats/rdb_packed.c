/* The compact encodings inside RDB strings.
 *
 *     listpack   u32 size │ u16 count │ cells │ 255              cell: tag │ data │ its own size
 *     ziplist    u32 size │ u32 last │ u16 count │ cells │ 255   cell: previous size │ tag │ data
 *     intset     u32 width │ u32 count │ integers */
#include "redis/formats/rdb_packed.h"

#include <string.h>

#include "platform/bytes.h"

#define PACK_TERMINATOR 255
#define COUNT_UNKNOWN   UINT16_MAX

int64_t rdb_decode_signed(struct myco_slice bytes)
{
    const uint8_t *octets = bytes.data;
    uint64_t value = bytes.size && octets[bytes.size - 1] & 0x80 ? UINT64_MAX : 0;
    for (size_t i = bytes.size; i > 0; i--) value = value << 8 | octets[i - 1];
    return (int64_t)value;
}

struct rdb_packed_cursor rdb_pack_open(enum rdb_packing packing, struct myco_slice bytes)
{
    struct rdb_packed_cursor pack = {.in = myco_reader(bytes.data, bytes.size), .packing = packing};
    if (packing == RDB_INTSET) {
        pack.integer_size = myco_read_u32(&pack.in);
        pack.declared_count = myco_read_u32(&pack.in);
        pack.in.failed |=
            pack.integer_size != 2 && pack.integer_size != 4 && pack.integer_size != 8;
        return pack;
    }
    size_t declared_size = myco_read_u32(&pack.in);
    if (packing == RDB_ZIPLIST) myco_read_u32(&pack.in);
    pack.declared_count = myco_read_u16(&pack.in);
    if (declared_size == bytes.size && myco_read_left(&pack.in) &&
        pack.in.end[-1] == PACK_TERMINATOR)
        pack.in.end--;
    else
        pack.in.failed = true;
    return pack;
}

bool rdb_pack_has_more(struct rdb_packed_cursor *pack)
{
    if (myco_read_left(&pack->in)) return !pack->in.failed;
    pack->in.failed |= pack->count != pack->declared_count && pack->declared_count != COUNT_UNKNOWN;
    return false;
}

static struct rdb_packed_element string_cell(struct myco_reader *in, size_t size)
{
    return (struct rdb_packed_element){.string = size ? myco_read_bytes(in, size) : myco_str("")};
}

static struct rdb_packed_element read_integer_element(struct myco_reader *in, size_t width)
{
    return (struct rdb_packed_element){.integer = rdb_decode_signed(myco_read_bytes(in, width))};
}

static struct rdb_packed_element read_listpack_element(struct myco_reader *in)
{
    unsigned encoding = myco_read_u8(in);
    if (encoding < 0x80) return (struct rdb_packed_element){.integer = encoding};
    if (encoding < 0xc0) return string_cell(in, encoding & 0x3f);
    if (encoding < 0xe0) {
        int64_t bits = (encoding & 0x1f) << 8 | myco_read_u8(in);
        return (struct rdb_packed_element){.integer = bits < 4096 ? bits : bits - 8192};
    }
    if (encoding < 0xf0) return string_cell(in, (encoding & 0x0f) << 8 | myco_read_u8(in));
    if (encoding == 0xf0) return string_cell(in, myco_read_u32(in));
    in->failed |= encoding > 0xf4;
    return read_integer_element(in, encoding < 0xf4 ? encoding - 0xf1 + 2 : 8);
}

/* Reads a listpack element, and checks the size that follows it (big-endian, 7 bits per byte). */
static struct rdb_packed_element read_listpack_cell(struct myco_reader *in)
{
    const uint8_t *cell_start = in->at;
    struct rdb_packed_element cell = read_listpack_element(in);
    uint64_t cell_size = (uint64_t)(in->at - cell_start), declared = 0;
    for (int i = 0; i < 5 && declared < cell_size; i++)
        declared = declared << 7 | (myco_read_u8(in) & 0x7f);
    in->failed |= declared != cell_size;
    return cell;
}

static struct rdb_packed_element read_ziplist_entry(struct myco_reader *in)
{
    if (myco_read_u8(in) == 0xfe) myco_read_u32(in);
    unsigned encoding = myco_read_u8(in);
    if (encoding < 0x40) return string_cell(in, encoding);
    if (encoding < 0x80) return string_cell(in, (encoding & 0x3f) << 8 | myco_read_u8(in));
    switch (encoding) {
    case 0x80: return string_cell(in, __builtin_bswap32(myco_read_u32(in)));
    case 0xc0: return read_integer_element(in, 2);
    case 0xd0: return read_integer_element(in, 4);
    case 0xe0: return read_integer_element(in, 8);
    case 0xf0: return read_integer_element(in, 3);
    case 0xfe: return read_integer_element(in, 1);
    default:
        in->failed |= encoding < 0xf1 || encoding == PACK_TERMINATOR;
        return (struct rdb_packed_element){.integer = encoding - 0xf1};
    }
}

struct rdb_packed_element rdb_pack_next_element(struct rdb_packed_cursor *pack)
{
    if (pack->in.failed) return (struct rdb_packed_element){0};
    pack->count++;
    if (pack->packing == RDB_INTSET) return read_integer_element(&pack->in, pack->integer_size);
    return pack->packing == RDB_LISTPACK ? read_listpack_cell(&pack->in)
                                         : read_ziplist_entry(&pack->in);
}

uint64_t rdb_pack_next_integer(struct rdb_packed_cursor *pack)
{
    struct rdb_packed_element cell = rdb_pack_next_element(pack);
    pack->in.failed |= cell.string.data != NULL;
    return (uint64_t)cell.integer;
}

/* Decompresses LZF. Control bytes below 32 start a literal run; others are back-references. */
bool rdb_lzf_expand(struct myco_slice compressed, uint8_t *out, size_t size)
{
    struct myco_reader in = myco_reader(compressed.data, compressed.size);
    size_t written_size = 0;
    while (myco_read_left(&in)) {
        size_t control = myco_read_u8(&in);
        if (control < 32) {
            struct myco_slice literal = myco_read_bytes(&in, control + 1);
            if (in.failed || literal.size > size - written_size) return false;
            memcpy(out + written_size, literal.data, literal.size);
            written_size += literal.size;
            continue;
        }
        size_t count = (control >> 5) + 2;
        if (control >> 5 == 7) count += myco_read_u8(&in);
        size_t distance = ((control & 31) << 8 | myco_read_u8(&in)) + 1;
        if (in.failed || distance > written_size || count > size - written_size) return false;
        for (; count; count--, written_size++) out[written_size] = out[written_size - distance];
    }
    return written_size == size;
}

void rdb_listpack_begin(struct myco_buf *out)
{
    out->size = 0;
    myco_buf_bytes(out, (uint8_t[RDB_LISTPACK_HEADER_SIZE]){0}, RDB_LISTPACK_HEADER_SIZE);
}

/* Ends a listpack cell with its size. */
static void append_listpack_entry_size(struct myco_buf *out, size_t start, bool is_padded)
{
    uint64_t cell_size = out->size - start;
    int shift = 0;
    while ((cell_size + (is_padded && cell_size > 127)) >> (shift + 7)) shift += 7;
    myco_buf_u8(out, (uint8_t)(cell_size >> shift));
    while ((shift -= 7) >= 0) myco_buf_u8(out, (uint8_t)(cell_size >> shift | 0x80));
}

void rdb_listpack_integer(struct myco_buf *out, int64_t integer)
{
    size_t cell_offset = out->size;
    if (integer >= 0 && integer < 0x80) {
        myco_buf_u8(out, (uint8_t)integer);
    } else if (integer >= INT16_MIN && integer <= INT16_MAX) {
        myco_buf_u8(out, 0xf1);
        myco_buf_u16(out, (uint16_t)integer);
    } else {
        myco_buf_u8(out, 0xf4);
        myco_buf_u64(out, (uint64_t)integer);
    }
    append_listpack_entry_size(out, cell_offset, false);
}

void rdb_listpack_string(struct myco_buf *out, struct myco_slice string, bool is_padded)
{
    size_t cell_offset = out->size;
    if (string.size < 64) {
        myco_buf_u8(out, (uint8_t)(0x80 | string.size));
    } else if (string.size < 4096) {
        myco_buf_u8(out, (uint8_t)(0xe0 | string.size >> 8));
        myco_buf_u8(out, (uint8_t)string.size);
    } else {
        myco_buf_u8(out, 0xf0);
        myco_buf_u32(out, (uint32_t)string.size);
    }
    myco_buf_bytes(out, string.data, string.size);
    append_listpack_entry_size(out, cell_offset, is_padded);
}

void rdb_listpack_end(struct myco_buf *out, size_t cell_count)
{
    myco_buf_u8(out, PACK_TERMINATOR);
    if (out->failed) return;
    uint32_t size_le = myco_le32((uint32_t)out->size);
    uint16_t count_le =
        myco_le16(cell_count < COUNT_UNKNOWN ? (uint16_t)cell_count : COUNT_UNKNOWN);
    memcpy(out->data, &size_le, sizeof size_le);
    memcpy(out->data + sizeof size_le, &count_le, sizeof count_le);
}
