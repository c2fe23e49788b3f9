/* A growable buffer for encoding, and a cursor for decoding that never reads past the end.
 * Integers are little-endian and unaligned, without padding. */
#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "mycorrizal.h"
#include "platform/optional_result.h"
#include "platform/text.h"

/* A zeroed buffer is empty. `failed` stays set once a large allocation has failed (see mem.h) or a
 * non-zero `size_max` was exceeded, so callers can write everything and check once. A caller that
 * forgets the check aborts in myco_buf_as_slice(), instead of using truncated contents. */
struct myco_buf {
    uint8_t *data;
    size_t size, capacity;
    size_t size_max;
    bool failed;
    bool lacks_memory; /* If `failed` is set: an allocation was the cause. */
};

/* Returns a new buffer with the header that most messages have: a u8 kind and a u64. */
struct myco_buf myco_buf_message(uint8_t kind, uint64_t value);
void myco_buf_free(struct myco_buf *buf);  /* leaves it empty and reusable */
void myco_buf_clear(struct myco_buf *buf); /* retains the memory, and resets `failed` */
/* Makes room for `more` bytes. Returns false if `failed` is set. Only a caller that writes to
 * `data` itself needs the result. */
MYCO_OPTIONAL_RESULT bool myco_buf_reserve(struct myco_buf *buf, size_t more);
void myco_buf_bytes(struct myco_buf *buf, const void *bytes, size_t size);
void myco_buf_u8(struct myco_buf *buf, uint8_t value);
void myco_buf_u16(struct myco_buf *buf, uint16_t value);
void myco_buf_u32(struct myco_buf *buf, uint32_t value);
void myco_buf_u64(struct myco_buf *buf, uint64_t value);
void myco_buf_slice(struct myco_buf *buf, struct myco_slice slice); /* u32 size, then the bytes */
/* These append `part` like myco_buf_bytes() and myco_buf_slice(). If `part` failed, `buf` fails. */
void myco_buf_append(struct myco_buf *buf, const struct myco_buf *part);
void myco_buf_nest(struct myco_buf *buf, const struct myco_buf *part);
void myco_buf_str(struct myco_buf *buf, const char *text); /* like myco_buf_slice(); no NUL */
void myco_buf_printf(struct myco_buf *buf, const char *format, ...) MYCO_PRINTF(2, 3);
void myco_buf_drop_front(struct myco_buf *buf, size_t size);
struct myco_slice myco_buf_as_slice(const struct myco_buf *buf); /* valid until the next write */
/* Returns the contents even if they are truncated, for a caller that checks `failed` afterwards. */
struct myco_slice myco_buf_unchecked_slice(const struct myco_buf *buf);
/* Lets a result borrow the contents as its value. If the buffer has failed, so does the result. */
void myco_result_set_value(struct myco_result *result, const struct myco_buf *value);
/* Transfers the contents to `to`, and leaves `from` empty. */
void myco_buf_move(struct myco_buf *to, struct myco_buf *from);

/* Fills `value` with a NUL-terminated copy of the bytes, which the caller frees. Errors: ENOMEM. */
int myco_value_copy(
    struct myco_value *value, struct myco_slice bytes, uint64_t version, uint64_t expires_in_ms);

/* A cursor over borrowed bytes. Reading past the end yields zeros and sets `failed`, which stays
 * set, so callers can read everything and check once. */
struct myco_reader {
    const uint8_t *at, *end;
    bool failed;
};

struct myco_reader myco_reader(const void *bytes, size_t size);
uint8_t myco_read_u8(struct myco_reader *reader);
uint16_t myco_read_u16(struct myco_reader *reader);
uint32_t myco_read_u32(struct myco_reader *reader);
uint64_t myco_read_u64(struct myco_reader *reader);
struct myco_slice myco_read_slice(struct myco_reader *reader); /* u32 size and bytes; not copied */
struct myco_slice myco_read_bytes(struct myco_reader *reader, size_t size);
/* Copies a slice into `text` as a string. The reader fails if it is too long or contains a NUL. */
void myco_read_str(struct myco_reader *reader, char *text, size_t size);
/* Reads a slice as a new string, never NULL. The reader fails if it exceeds `size_max`. */
char *myco_read_strdup(struct myco_reader *reader, size_t size_max);
size_t myco_read_left(const struct myco_reader *reader);
bool myco_read_done(const struct myco_reader *reader); /* All bytes were read without error. */
