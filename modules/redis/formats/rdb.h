/* Redis' serialization format (RDB), without I/O.
 *
 *     file      "REDIS0011" or "VALKEY080" │ records │ 255 │ u64 CRC
 *     record    [252 │ u64 expiry] │ u8 type │ key │ value;  or another opcode with its operands
 *     payload   u8 type │ value │ u16 version │ u64 CRC      (DUMP and RESTORE)
 *
 * The reader turns every encoding of a value into the same sequence of items. The writer uses the
 * oldest encoding that can hold a value, so that as many servers as possible can load it. */
#pragma once

#include "base/buf.h"
#include "mycorrizal_types.h"

#define RDB_HEADER_SIZE    9
#define RDB_TRAILER_SIZE   10 /* the RDB version and CRC that end a DUMP payload */
#define RDB_VERSION_VALKEY 80 /* Valkey's own format: types from 22 on differ from Redis's. */

/* The first byte of a record: the type of a value, or an opcode. */
enum rdb_type_or_opcode {
    RDB_STRING = 0,
    RDB_LIST = 1,
    RDB_SET = 2,
    RDB_HASH = 4,
    RDB_SORTED = 5,
    RDB_MODULE = 7,
    RDB_LIST_ZIPLIST = 10,
    RDB_SET_INTSET = 11,
    RDB_SORTED_ZIPLIST = 12,
    RDB_HASH_ZIPLIST = 13,
    RDB_LIST_ZIPLISTS = 14,
    RDB_STREAM = 15,
    RDB_HASH_LISTPACK = 16,
    RDB_SORTED_LISTPACK = 17,
    RDB_LIST_NODES = 18,
    RDB_STREAM_COUNTERS = 19, /* Each later stream format extends the one before it. */
    RDB_SET_LISTPACK = 20,
    RDB_STREAM_ACTIVITY = 21,
    RDB_HASH_TTL_VALKEY = 22,
    RDB_HASH_TTL = 24,
    RDB_HASH_TTL_LISTPACK = 25,
    RDB_STREAM_PRODUCERS = 26,
    RDB_STREAM_RELEASED = 27,
    RDB_ARRAY = 28,
    RDB_OP_SLOT_SIZES = 244,
    RDB_OP_LIBRARY = 245,
    RDB_OP_MODULE_DATA = 247,
    RDB_OP_IDLE = 248,
    RDB_OP_FREQUENCY = 249,
    RDB_OP_PROPERTY = 250,
    RDB_OP_TABLE_SIZES = 251,
    RDB_OP_EXPIRY_MS = 252,
    RDB_OP_EXPIRY_S = 253,
    RDB_OP_DATABASE = 254,
    RDB_OP_END = 255,
};

struct rdb_id {
    uint64_t ms, sequence;
};

/* Updates a CRC-64 checksum, which starts at 0. */
uint64_t rdb_crc(uint64_t crc, struct myco_slice bytes);

/* ── Items ── */

/* The comments list the fields that are set. Times are Unix times, and an expiry of 0 means none.
 * The kinds from ELEMENT to PENDING are sent between nodes, so their numbers must not change. */
enum rdb_item_kind {
    RDB_ITEM_NONE,
    /* The fields set depend on the type. String: value. List: value, number (index). Set: name.
     * Sorted set: name, score. Hash: name, value, number (expiry). */
    RDB_ITEM_ELEMENT,
    RDB_ITEM_ENTRY,    /* Sets id, and value (the fields and their values, each as a slice) */
    RDB_ITEM_COUNTERS, /* id (last), deleted, number (entries ever added) */
    RDB_ITEM_GROUP,    /* group, id (last delivered), number (entries read, or -1) */
    RDB_ITEM_CONSUMER, /* group, name, time_ms (last seen), number (last active, or -1) */
    RDB_ITEM_PENDING,  /* group, name (consumer), id, time_ms (delivered), number (deliveries) */
    RDB_ITEM_KEY,      /* name, type, number (expiry). The items of its value follow. */
    RDB_ITEM_KEY_END,
    RDB_ITEM_DATABASE,    /* number */
    RDB_ITEM_LIBRARY,     /* value (source code) */
    RDB_ITEM_UNSUPPORTED, /* value (why data was skipped), name (its key, or a NULL slice) */
    RDB_ITEM_END,
};

struct rdb_item {
    enum rdb_item_kind kind;
    enum myco_type type;
    struct myco_slice name, value, group;
    struct rdb_id id, deleted;
    uint64_t time_ms;
    union {
        uint64_t number;
        double score;
    };
};

/* Encode and decode one item of a value in Mycorrizal's own format, which, unlike RDB, lets a value
 * be split between any two items. rdb_item_decode() returns false for malformed input. */
void rdb_item_encode(struct myco_buf *out, const struct rdb_item *item);
bool rdb_item_decode(struct myco_reader *in, struct rdb_item *item);

/* How a part of an imported value applies to its key. The numbers are sent between nodes. */
enum rdb_import_part_mode {
    RDB_PART_REPLACES,
    RDB_PART_EXTENDS,
    RDB_PART_MAY_CREATE, /* Extends a hash, or recreates it if its earlier fields have expired. */
};

/* ── Reading ── */

struct rdb_reader;

/* Creates a reader for an RDB file. `string_max` limits each decompressed string or collection. */
struct rdb_reader *rdb_file_reader_new(size_t string_max);
/* Creates a reader for a DUMP payload without its trailer: one unnamed key, to RDB_ITEM_KEY_END. */
struct rdb_reader *rdb_payload_reader_new(unsigned version, size_t string_max);
void rdb_reader_free(struct rdb_reader *reader);
bool rdb_version_supported(unsigned version);

/* Parses the next item, possibly RDB_ITEM_NONE, and advances *input. The item borrows from the
 * input and the reader until the next call. On EBUSY, nothing was consumed: retry with at least
 * rdb_reader_needed_size() bytes. ECORRUPT, ENOTSUP, ETOOBIG and ENOMEM are final; see
 * rdb_reader_error(). */
int rdb_read_next_item(struct rdb_reader *reader, struct myco_slice *input, struct rdb_item *item);
size_t rdb_reader_needed_size(const struct rdb_reader *reader);
const char *rdb_reader_error(const struct rdb_reader *reader);

/* ── Writing ── */

/* What the server that will load the data understands. */
struct rdb_target {
    unsigned version;     /* the newest RDB version that it loads */
    bool pads_cell_sizes; /* See rdb_listpack_string(). */
};
#define RDB_TARGET_NEWEST ((struct rdb_target){.version = RDB_VERSION_VALKEY})

/* Returns the oldest RDB version that supports `code`, but at least that of Redis 5. */
unsigned rdb_min_version(enum rdb_type_or_opcode code);
void rdb_write_header(struct myco_buf *out, unsigned version);
void rdb_write_length(struct myco_buf *out, uint64_t length);
void rdb_write_string(struct myco_buf *out, struct myco_slice string);
void rdb_write_score(struct myco_buf *out, double score);
void rdb_write_id(struct myco_buf *out, struct rdb_id id); /* as two RDB-encoded lengths */
void rdb_write_raw_stream_id(struct myco_buf *out, struct rdb_id id); /* as 16 bytes */

/* Writes the entries of a Redis stream, which RDB groups into listpacks ("nodes"). */
struct rdb_entry_writer {
    struct myco_buf *out;
    bool pads_cell_sizes;
    uint32_t listpack_count;
    /* The listpack that is being filled. */
    struct myco_buf node;
    struct myco_buf first_field_names; /* the field names of its first entry */
    struct rdb_id first_id;
    size_t entry_count, cell_count;
};
void rdb_entries_begin(
    struct rdb_entry_writer *writer, struct myco_buf *out, struct rdb_target target);
/* `fields` is encoded like the value of RDB_ITEM_ENTRY. IDs must increase. */
void rdb_entries_add(struct rdb_entry_writer *writer, struct rdb_id id, struct myco_slice fields);
/* Returns the number of nodes written. In RDB, the number of all of a stream's nodes precedes them. */
uint32_t rdb_entries_end(struct rdb_entry_writer *writer);
