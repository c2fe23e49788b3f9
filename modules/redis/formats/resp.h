/* Parses Redis commands, and encodes replies in RESP2 and RESP3. A command is an array of bulk
 * strings, starting with its name, or else a typed-in line such as `GET carts` ("inline"). */
#pragma once

#include "base/buf.h"

#include "platform/text.h"

#define MYCO_RESP_INLINE_MAX    (64u * 1024)   /* in bytes */
#define MYCO_RESP_ARGUMENTS_MAX (1024u * 1024) /* including the command's name */

/* ── Commands ── */

enum myco_resp_status {
    MYCO_RESP_INCOMPLETE, /* More input is needed. */
    MYCO_RESP_COMMAND,    /* A complete command ends at `offset`. */
    MYCO_RESP_EMPTY,      /* An empty line or array ends at `offset`. */
    MYCO_RESP_INLINE, /* An inline command ends at `offset`: see myco_resp_parse_inline_command(). */
    MYCO_RESP_INVALID, /* Malformed (see `error`), so parsing cannot continue. */
};

/* An argument's position, relative to the start of its command. */
struct myco_resp_argument {
    size_t offset, size;
};

/* An incremental command parser, which never rereads bytes. Zero it, and then set the limits. */
struct myco_resp_reader {
    size_t argument_size_max; /* bytes; a longer argument is skipped */
    size_t command_size_max;  /* Arguments beyond this total size in bytes are skipped. */
    uint32_t argument_count_max;

    size_t offset;        /* The bytes of this command that have been parsed so far. */
    size_t discard_bytes; /* The caller must drop this many bytes at `offset`, and subtract them. */
    bool has_oversized_argument; /* An argument was skipped. */
    uint32_t argument_count;
    struct myco_resp_argument *arguments;
    const char *error; /* a static string */
    /* private */
    uint32_t expected_count, capacity;
    size_t total_size; /* The total size of the arguments read so far. */
};

/* Returns a parser without size limits, for commands that were already validated. */
static inline struct myco_resp_reader myco_resp_trusted_reader(void)
{
    return (struct myco_resp_reader){.argument_size_max = SIZE_MAX / 4,
        .command_size_max = SIZE_MAX / 4,
        .argument_count_max = MYCO_RESP_ARGUMENTS_MAX};
}

/* Continues parsing. `bytes` must start at the beginning of the command. */
enum myco_resp_status myco_resp_read(struct myco_resp_reader *reader, struct myco_slice bytes);
void myco_resp_reader_reset(struct myco_resp_reader *reader); /* Resets it for the next command. */
void myco_resp_reader_free(struct myco_resp_reader *reader);
/* Appends an inline command as a RESP array. Returns false if its quotes are unbalanced. */
bool myco_resp_parse_inline_command(struct myco_slice line, struct myco_buf *out);
void myco_resp_command(struct myco_buf *out, const struct myco_slice *arguments, size_t count);

/* ── Replies ── These functions append to `out`. `version` is 2 or 3. */

void myco_resp_text(struct myco_buf *out, const char *text); /* a simple string, such as +OK */
/* Appends an error such as "ERR syntax error". Programs compare its first word, the code. */
void myco_resp_error(struct myco_buf *out, const char *format, ...) MYCO_PRINTF(2, 3);
void myco_resp_integer(struct myco_buf *out, int64_t number);
void myco_resp_bytes(struct myco_buf *out, struct myco_slice bytes);
void myco_resp_null(struct myco_buf *out, unsigned version);
void myco_resp_null_array(struct myco_buf *out, unsigned version);
void myco_resp_array(struct myco_buf *out, size_t count); /* only the header */
void myco_resp_set_header(struct myco_buf *out, size_t count, unsigned version);
void myco_resp_map(struct myco_buf *out, size_t count, unsigned version); /* `count` pairs */
void myco_resp_double(struct myco_buf *out, struct myco_slice text, unsigned version);

/* Removes the first `count` replies from *replies (all, if there are fewer) and returns them. The
 * replies must have been written by the functions in this header. */
struct myco_slice myco_resp_take_replies(struct myco_slice *replies, size_t count);

/* Parses an integer as strictly as Redis: no blanks, plus signs or leading zeros. */
bool myco_resp_number(struct myco_slice text, int64_t *number);
