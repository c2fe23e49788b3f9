/* Variable-length integers (unsigned LEB128): seven bits per byte, lowest first, with the top bit
 * set in all bytes but the last. Each number has only one valid encoding, the shortest. Formats of
 * other software that permit padding, such as Thrift, therefore need their own reader. */
#pragma once

#include "base/buf.h"

#define MYCO_VARINT_SIZE_MAX 10

void myco_varint_write(struct myco_buf *out, uint64_t number);
uint64_t myco_varint_read(struct myco_reader *in); /* Fails the reader if the bytes are invalid. */

/* The following functions work on plain memory, and return the position after the number. */

const uint8_t *myco__varint_decode(/* Returns NULL if the bytes are invalid. */
    const uint8_t *pos, const uint8_t *end, uint64_t *number);

static inline uint8_t *myco__varint_encode(uint8_t *to, uint64_t number)
{
    for (; number >= 0x80; number >>= 7) *to++ = (uint8_t)(number | 0x80);
    *to++ = (uint8_t)number;
    return to;
}

/* Validates nothing, so use it only for bytes that this process has encoded. */
static inline const uint8_t *myco__varint_decode_trusted(const uint8_t *pos, uint64_t *number)
{
    *number = *pos++;
    if (__builtin_expect(*number < 0x80, 1)) return pos;
    *number &= 0x7f;
    for (unsigned shift = 7;; shift += 7) {
        *number |= (uint64_t)(*pos & 0x7f) << shift;
        if (*pos++ < 0x80) return pos;
    }
}
