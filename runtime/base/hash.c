/* The results of these hash functions are stored, so they must never change. */
#include "base/hash.h"

#include <string.h>

#define XXH_INLINE_ALL
#include <xxhash.h>

static __attribute__((noinline)) uint64_t hash_long(const void *bytes, size_t size)
{
    return XXH3_64bits(bytes, size);
}

/* Inputs of up to 16 bytes are hashed inline, which avoids setting up a stack frame. */
uint64_t myco_hash(const void *bytes, size_t size)
{
    return size <= 16 ? XXH3_64bits(bytes, size) : hash_long(bytes, size);
}

uint64_t myco_hash_str(const char *text)
{
    return myco_hash(text, strlen(text));
}

/* Uses the finaliser of Austin Appleby's public-domain MurmurHash3, so that every bit of `a` and
 * `b` affects every bit of the result. Stored data depends on it, so it must never change. */
uint64_t myco_hash_mix(uint64_t a, uint64_t b)
{
    uint64_t mixed = a + (b ^ UINT64_C(0x9e3779b97f4a7c15)) * UINT64_C(0xd6e8feb86659fd93);
    mixed = (mixed ^ (mixed >> 33)) * UINT64_C(0xff51afd7ed558ccd);
    mixed = (mixed ^ (mixed >> 33)) * UINT64_C(0xc4ceb9fe1a85ec53);
    return mixed ^ (mixed >> 33);
}

/* The CRC32C table (Castagnoli, reflected 0x82f63b78). A CRC is linear, so a byte's table entry is
 * the xor of the entries of its set bits. Eight constants therefore generate the table. */
#define BIT(i, bit, crc) (((i) >> (bit)) % 2 * UINT32_C(crc))
#define ENTRY(i)                                                                                   \
    (BIT(i, 0, 0xf26b8303) ^ BIT(i, 1, 0xe13b70f7) ^ BIT(i, 2, 0xc79a971f) ^                       \
        BIT(i, 3, 0x8ad958cf) ^ BIT(i, 4, 0x105ec76f) ^ BIT(i, 5, 0x20bd8ede) ^                    \
        BIT(i, 6, 0x417b1dbc) ^ BIT(i, 7, 0x82f63b78))
#define CRC_ENTRIES4(i) ENTRY(i), ENTRY((i) + 1), ENTRY((i) + 2), ENTRY((i) + 3)
#define ENTRIES16(i)                                                                               \
    CRC_ENTRIES4(i), CRC_ENTRIES4((i) + 4), CRC_ENTRIES4((i) + 8), CRC_ENTRIES4((i) + 12)
#define CRC_ENTRIES64(i) ENTRIES16(i), ENTRIES16((i) + 16), ENTRIES16((i) + 32), ENTRIES16((i) + 48)

static const uint32_t crc_table[256] = {
    CRC_ENTRIES64(0u), CRC_ENTRIES64(64u), CRC_ENTRIES64(128u), CRC_ENTRIES64(192u)};

uint32_t myco__crc32c_portable(uint32_t crc, const void *bytes, size_t size)
{
    const uint8_t *data = bytes;
    crc = ~crc;
    for (size_t i = 0; i < size; i++) crc = (crc >> 8) ^ crc_table[(crc ^ data[i]) & 0xff];
    return ~crc;
}

#if defined(__x86_64__)

#include <cpuid.h>

static int has_sse42;

/* __builtin_cpu_supports() needs a support library that zig's compiler lacks. */
__attribute__((constructor)) static void detect_sse42(void)
{
    unsigned eax, ebx, ecx, edx;
    has_sse42 = __get_cpuid(1, &eax, &ebx, &ecx, &edx) && (ecx & bit_SSE4_2);
}

__attribute__((target("sse4.2,crc32"))) static uint32_t crc32c_sse42(
    uint32_t crc, const uint8_t *at, size_t size)
{
    uint64_t wide = (uint32_t)~crc;
    for (; size >= 8; at += 8, size -= 8) {
        uint64_t word;
        __builtin_memcpy(&word, at, 8);
        wide = __builtin_ia32_crc32di(wide, word);
    }
    crc = (uint32_t)wide;
    for (; size > 0; at++, size--) crc = __builtin_ia32_crc32qi(crc, *at);
    return ~crc;
}

uint32_t myco_crc32c(uint32_t crc, const void *bytes, size_t size)
{
    if (has_sse42) return crc32c_sse42(crc, bytes, size);
    return myco__crc32c_portable(crc, bytes, size);
}

#else

uint32_t myco_crc32c(uint32_t crc, const void *bytes, size_t size)
{
    return myco__crc32c_portable(crc, bytes, size);
}

#endif
