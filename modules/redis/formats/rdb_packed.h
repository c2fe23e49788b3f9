/* The compact encodings inside RDB strings: listpacks, ziplists, integer sets and LZF. */
#pragma once

#include "base/buf.h"

#define RDB_LISTPACK_HEADER_SIZE 6

enum rdb_packing { RDB_UNPACKED, RDB_LISTPACK, RDB_ZIPLIST, RDB_INTSET };

/* The flags of a stream entry in a listpack. */
enum { RDB_ENTRY_DELETED = 1, RDB_ENTRY_SAME_FIELDS = 2 };

/* A cursor over the cells of a packed collection. Malformed input sets `in.failed`. */
struct rdb_packed_cursor {
    struct myco_reader in;
    enum rdb_packing packing;
    size_t integer_size;          /* bytes of each integer in an intset */
    size_t count, declared_count; /* cells read so far; cells in the header */
};

struct rdb_packed_element {
    struct myco_slice string; /* `data` is NULL if the cell is an integer */
    int64_t integer;
};

struct rdb_packed_cursor rdb_pack_open(enum rdb_packing packing, struct myco_slice bytes);
bool rdb_pack_has_more(struct rdb_packed_cursor *pack);
struct rdb_packed_element rdb_pack_next_element(struct rdb_packed_cursor *pack);
uint64_t rdb_pack_next_integer(
    struct rdb_packed_cursor *pack); /* The next cell must be an integer. */

/* The functions below write a listpack, which occupies the whole buffer. */
void rdb_listpack_begin(struct myco_buf *out);
void rdb_listpack_integer(struct myco_buf *out, int64_t integer);
/* A cell ends with its size. For the sizes 2^14 - 1 and 2^21 - 1, older servers expect an extra
 * leading zero (`is_padded`), which newer ones reject. */
void rdb_listpack_string(struct myco_buf *out, struct myco_slice string, bool is_padded);
void rdb_listpack_end(struct myco_buf *out, size_t cell_count);

/* Decodes a little-endian signed integer of up to 8 bytes. */
int64_t rdb_decode_signed(struct myco_slice bytes);
/* Returns false unless the input expands to exactly `size` bytes. */
bool rdb_lzf_expand(struct myco_slice compressed, uint8_t *out, size_t size);
