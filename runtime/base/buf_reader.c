/* Implements struct myco_reader (buf.h), which checks the bounds of reads from untrusted bytes. */
#include <string.h>

#include "base/buf.h"
#include "base/mem.h"
#include "platform/bytes.h"

struct myco_reader myco_reader(const void *bytes, size_t size)
{
    /* An empty slice may have no address; arithmetic on NULL is undefined. */
    const uint8_t *first_byte = size > 0 ? bytes : (const uint8_t *)"";
    return (struct myco_reader){.at = first_byte, .end = first_byte + size};
}

size_t myco_read_left(const struct myco_reader *reader)
{
    return (size_t)(reader->end - reader->at);
}

bool myco_read_done(const struct myco_reader *reader)
{
    return !reader->failed && reader->at == reader->end;
}

/* Returns the next `size` bytes, or NULL if they are missing or the reader has already failed. */
static inline const uint8_t *consume_bytes(struct myco_reader *reader, size_t size)
{
    if (reader->failed || size > myco_read_left(reader)) {
        reader->failed = true;
        return NULL;
    }
    const uint8_t *bytes = reader->at;
    reader->at += size;
    return bytes;
}

/* Reads a little-endian integer of `size` bytes. With a constant size, this is one load. */
static inline uint64_t read_little_endian(struct myco_reader *reader, size_t size)
{
    const uint8_t *bytes = consume_bytes(reader, size);
    return bytes != NULL ? myco_load_le(bytes, size) : 0;
}

uint8_t myco_read_u8(struct myco_reader *reader)
{
    return (uint8_t)read_little_endian(reader, 1);
}

uint16_t myco_read_u16(struct myco_reader *reader)
{
    return (uint16_t)read_little_endian(reader, 2);
}

uint32_t myco_read_u32(struct myco_reader *reader)
{
    return (uint32_t)read_little_endian(reader, 4);
}

uint64_t myco_read_u64(struct myco_reader *reader)
{
    return read_little_endian(reader, 8);
}

struct myco_slice myco_read_bytes(struct myco_reader *reader, size_t size)
{
    const uint8_t *bytes = consume_bytes(reader, size);
    return bytes != NULL ? myco_bytes(bytes, size) : myco_bytes("", 0);
}

struct myco_slice myco_read_slice(struct myco_reader *reader)
{
    return myco_read_bytes(reader, myco_read_u32(reader));
}

static bool contains_nul(struct myco_slice slice)
{
    return slice.size > 0 && memchr(slice.data, 0, slice.size) != NULL;
}

void myco_read_str(struct myco_reader *reader, char *text, size_t size)
{
    struct myco_slice slice = myco_read_slice(reader);
    if (slice.size >= size || contains_nul(slice)) {
        reader->failed = true;
        slice.size = 0;
    }
    if (size == 0) return;
    memcpy(text, slice.data, slice.size);
    text[slice.size] = '\0';
}

char *myco_read_strdup(struct myco_reader *reader, size_t size_max)
{
    struct myco_slice slice = myco_read_slice(reader);
    if (slice.size > size_max || contains_nul(slice)) {
        reader->failed = true;
        slice.size = 0;
    }
    return memcpy(myco_alloc(slice.size + 1), slice.data, slice.size);
}
