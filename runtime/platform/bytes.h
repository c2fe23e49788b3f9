/* Converts integers between the CPU's byte order and a fixed one. Each macro is its own inverse. */
#pragma once

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#if __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
#define MYCO__LITTLE_ENDIAN(bits, value) (value)
#define MYCO__BIG_ENDIAN(bits, value)    __builtin_bswap##bits(value)
#else
#define MYCO__LITTLE_ENDIAN(bits, value) __builtin_bswap##bits(value)
#define MYCO__BIG_ENDIAN(bits, value)    (value)
#endif

#define myco_le16(value) MYCO__LITTLE_ENDIAN(16, (uint16_t)(value))
#define myco_le32(value) MYCO__LITTLE_ENDIAN(32, (uint32_t)(value))
#define myco_le64(value) MYCO__LITTLE_ENDIAN(64, (uint64_t)(value))
#define myco_be32(value) MYCO__BIG_ENDIAN(32, (uint32_t)(value))
#define myco_be64(value) MYCO__BIG_ENDIAN(64, (uint64_t)(value))

/* These store and load a little-endian integer of at most 8 bytes, at any alignment. With a constant
 * size, that is one instruction. Storing returns the position after the integer. */
static inline uint8_t *myco_store_le(uint8_t *to, uint64_t value, size_t size)
{
    value = myco_le64(value);
    return (uint8_t *)memcpy(to, &value, size) + size;
}

static inline uint64_t myco_load_le(const void *from, size_t size)
{
    uint64_t value = 0;
    memcpy(&value, from, size);
    return myco_le64(value);
}
