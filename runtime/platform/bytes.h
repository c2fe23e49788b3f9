/* Converts integers between the CPU's byte order and a fixed one. Each function is its own inverse. */
#pragma once

#include <stdint.h>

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
#define myco_be16(value) MYCO__BIG_ENDIAN(16, (uint16_t)(value))
#define myco_be32(value) MYCO__BIG_ENDIAN(32, (uint32_t)(value))
#define myco_be64(value) MYCO__BIG_ENDIAN(64, (uint64_t)(value))
