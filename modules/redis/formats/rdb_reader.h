/* The internals of the RDB reader. It is a state machine whose steps each read a few fields.
 *
 * The first failure of a step sticks, and later reads return zeros, so a step need not check each
 * read. If the input runs out, rdb_read() restores `position`, and the step later runs again. */
#pragma once

#include "platform/optional_result.h"
#include "platform/text.h"
#include "redis/formats/rdb.h"
#include "redis/formats/rdb_packed.h"

typedef void rdb_step(struct rdb_reader *reader, struct rdb_item *item);

struct rdb_parse_state {
    rdb_step *step;
    uint64_t iterations_left[3]; /* remaining iterations of the nested loops, outermost first */
    uint64_t element_count;      /* elements or entries of this value so far */
    uint64_t expires_ms;         /* the expiry time of the next key */
};

struct rdb_stream_state {
    struct rdb_id base_id, last_id; /* the current node's base ID; the previous entry's ID */
    /* Field names shared by the entries of a stream's listpack node. */
    struct rdb_packed_cursor shared_field_names;
    uint64_t name_count;
    struct myco_buf fields, group, consumer;
    struct myco_buf pending_entries; /* the current group's pending entries, sorted by ID */
    size_t unowned_count;            /* pending entries whose consumer has not been read yet */
};

struct rdb_reader {
    struct rdb_parse_state position;
    struct myco_slice input;
    size_t used, needed_size, string_max;
    int status;
    char message[160];
    bool is_file;
    unsigned version;
    uint64_t crc;
    enum rdb_type_or_opcode code;  /* of the current record */
    uint64_t field_expiry_base_ms; /* the time that a hash's field expiry times are relative to */
    struct rdb_packed_cursor packed_cursor; /* a cursor over `packed` */
    struct myco_buf key, packed; /* Unlike `name` and `value`, these outlive a parsing step. */
    struct myco_buf name, value; /* decoded strings of the current step */
    struct rdb_stream_state stream;
};

void rdb_fail(struct rdb_reader *reader, int status, const char *format, ...) MYCO_PRINTF(3, 4);
/* Fails with ECORRUPT unless `condition` holds. Returns whether the step can continue.
 * The reader keeps the first error, and its later reads return nothing. */
MYCO_OPTIONAL_RESULT bool rdb_require(
    struct rdb_reader *reader, bool condition, const char *problem);
/* Returns the contents of a buffer, and fails if it could not be allocated. */
struct myco_slice rdb_buffer_contents(struct rdb_reader *reader, const struct myco_buf *buffer);

struct myco_slice rdb_take(struct rdb_reader *reader, size_t size);
uint64_t rdb_take_u64(struct rdb_reader *reader);
uint64_t rdb_take_length(struct rdb_reader *reader);
/* Reads a string. The result points into the input, or into `buffer` if it had to be decoded. */
struct myco_slice rdb_take_string(struct rdb_reader *reader, struct myco_buf *buffer);
/* Like rdb_take_string(), but the result is always a copy in `buffer`. */
struct myco_slice rdb_take_string_copy(struct rdb_reader *reader, struct myco_buf *buffer);
void rdb_read_packed_value(struct rdb_reader *reader, enum rdb_packing packing);
/* Returns the next cell as a string. An integer is formatted in `buffer`. */
struct myco_slice rdb_cell_text(
    struct rdb_reader *reader, struct rdb_packed_cursor *pack, struct myco_buf *buffer);

/* Reads the iteration count of the loop at `depth`, and continues with its body. */
void rdb_begin_loop(struct rdb_reader *reader, int depth, rdb_step *body);
/* Starts the next iteration of the loop at `depth`, or returns false and moves on to `after`. */
bool rdb_next_loop_iteration(struct rdb_reader *reader, int depth, rdb_step *after);

rdb_step rdb_step_stream_node, rdb_step_key_end;
