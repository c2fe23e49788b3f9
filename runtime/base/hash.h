/* Hash functions: XXH3 for tables and placement, and CRC32C for stored data. */
#pragma once

#include <stddef.h>
#include <stdint.h>

uint64_t myco_hash(const void *bytes, size_t size); /* XXH3 with seed 0; must never change */
uint64_t myco_hash_str(const char *text);           /* without its NUL */
uint64_t myco_hash_mix(uint64_t a, uint64_t b);
/* Computes a CRC32C. `crc` is 0 to start, or the previous result to continue. */
uint32_t myco_crc32c(uint32_t crc, const void *bytes, size_t size);
/* Like myco_crc32c(), but without the CPU's CRC instructions. */
uint32_t myco__crc32c_portable(uint32_t crc, const void *bytes, size_t size);
