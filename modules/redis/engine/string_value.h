/* Reading and editing the value of a string key. A string is either plain (entry.value) or paged
 * (entry.container, of type MYCO_TYPE_STRING). A large string becomes paged when part of it is
 * overwritten, so that an edit costs, and logs, only what it changes. */
#pragma once

#include "redis/engine/containers.h"

/* Returns whether the entry is a string. A missing key counts as an empty string. */
static inline bool redis_is_string(const struct redis_entry *entry)
{
    return !entry->container || entry->container->type == MYCO_TYPE_STRING;
}

size_t redis_string_size(const struct redis_entry *entry);
/* Copies `size` bytes from `offset` to `out`. Bytes past the end read as zero. */
void redis_string_read(const struct redis_entry *entry, size_t offset, size_t size, void *out);
/* Returns bytes of the string, which must be in bounds. Uses `buffer` only if stored in pages. */
const uint8_t *redis_string_view(
    const struct redis_entry *entry, size_t offset, size_t size, uint8_t *buffer);
/* Makes a string that is stored in pages contiguous, until this batch of commands ends. Other
 * entries are left alone. Returns false if the batch cannot continue. */
bool redis_string_flatten(struct redis_run *run, struct redis_entry *entry);
/* Replies with `size` bytes of the string from `offset`. The range must be in bounds. */
void redis_reply_string(
    const struct redis_call *call, const struct redis_entry *entry, size_t offset, size_t size);

/* A string key that one command reads and may edit. */
struct redis_string {
    struct myco_slice key;
    struct redis_entry entry;
    size_t size;
    bool exists;
    size_t write_count;     /* Expected edits. If many, one copy is cheaper than logging patches. */
    uint8_t *writable_copy; /* The value, once this command has made a writable copy of it. */
};

/* The functions below return false after an error reply, or if execution cannot continue. */
bool redis_string_open(struct redis_call *call, struct myco_slice key, struct redis_string *string);
bool redis_string_check_size(const struct redis_call *call, uint64_t size);
/* Overwrites bytes from `offset`, padding with zeros if that is past the end. Creates a missing key
 * and keeps the TTL of an existing one. `bytes` is copied. */
bool redis_string_write(
    struct redis_call *call, struct redis_string *string, uint64_t offset, struct myco_slice bytes);
/* Replaces the whole value with a copy of `value`, and keeps the TTL of an existing key. */
bool redis_string_replace(
    struct redis_call *call, struct redis_string *string, struct myco_slice value);
