/* Reading and editing the value of a string key, whether it is plain or paged. */
#include "redis/engine/string_value.h"

#include <string.h>

#include "redis/engine/work_budget.h"

#define BYTES_PER_WORK_UNIT 64 /* Bytes copied per unit of work. */
/* A patch costs about as much as logging a value of this many bytes. */
#define PATCH_COST_BYTES 2048

size_t redis_string_size(const struct redis_entry *entry)
{
    return entry->container ? (size_t)myco_container_string_length(entry->container)
                            : entry->value.size;
}

void redis_string_read(const struct redis_entry *entry, size_t offset, size_t size, void *out)
{
    size_t length = redis_string_size(entry);
    size_t stored_size = offset >= length ? 0 : size < length - offset ? size : length - offset;
    if (stored_size && entry->container)
        myco_container_read_string(entry->container, offset, stored_size, out);
    else if (stored_size)
        memcpy(out, (const char *)entry->value.data + offset, stored_size);
    if (stored_size < size) memset((char *)out + stored_size, 0, size - stored_size);
}

const uint8_t *redis_string_view(
    const struct redis_entry *entry, size_t offset, size_t size, uint8_t *buffer)
{
    if (!entry->container) return (const uint8_t *)entry->value.data + offset;
    redis_string_read(entry, offset, size, buffer);
    return buffer;
}

bool redis_string_flatten(struct redis_run *run, struct redis_entry *entry)
{
    if (!entry->container || !redis_is_string(entry)) return true;
    size_t size = redis_string_size(entry);
    char *bytes = redis_charge(run, size / BYTES_PER_WORK_UNIT) ? redis_alloc(run, size) : NULL;
    if (!bytes) return false;
    redis_string_read(entry, 0, size, bytes);
    entry->value = myco_bytes(bytes, size);
    entry->container = NULL;
    return true;
}

void redis_reply_string(
    const struct redis_call *call, const struct redis_entry *entry, size_t offset, size_t size)
{
    struct myco_buf *out = call->out;
    if (!redis_charge(call->run, size / BYTES_PER_WORK_UNIT)) return;
    if (!entry->container) {
        myco_resp_bytes(
            out, myco_bytes(size ? (const char *)entry->value.data + offset : "", size));
        return;
    }
    myco_buf_printf(out, "$%zu\r\n", size);
    if (!myco_buf_reserve(out, size + 2)) return;
    redis_string_read(entry, offset, size, out->data + out->size);
    out->size += size;
    myco_buf_bytes(out, "\r\n", 2);
}

bool redis_string_open(struct redis_call *call, struct myco_slice key, struct redis_string *string)
{
    string->exists = redis_lookup(call->run, key, &string->entry);
    if (!redis_is_string(&string->entry)) return redis_reject(call, REDIS_WRONGTYPE);
    string->key = key;
    string->size = redis_string_size(&string->entry);
    string->write_count = 1;
    string->writable_copy = NULL;
    return true;
}

bool redis_string_check_size(const struct redis_call *call, uint64_t size)
{
    uint32_t size_max = call->run->host->value_size_max;
    if (size <= size_max) return true;
    myco_resp_error(call->out, "ERR string exceeds maximum allowed size: %u bytes", size_max);
    return false;
}

/* Makes `copy`, from redis_alloc(), the key's value. */
static bool put_copy(struct redis_call *call, struct redis_string *string, char *copy, size_t size)
{
    struct redis_entry *entry = &string->entry;
    entry->expires_ms =
        string->exists ? redis_inherited_expiry(call->run, entry) : redis_default_expiry(call->run);
    entry->is_cached_row = false;
    entry->value = myco_bytes(copy, size);
    entry->container = NULL;
    string->writable_copy = (uint8_t *)copy;
    string->size = size;
    string->exists = true;
    return redis_put(call, string->key, entry->value, entry->expires_ms);
}

bool redis_string_replace(
    struct redis_call *call, struct redis_string *string, struct myco_slice value)
{
    char *value_copy = redis_alloc(call->run, value.size);
    if (!value_copy) return false;
    if (value.size) memcpy(value_copy, value.data, value.size);
    return put_copy(call, string, value_copy, value.size);
}

/* Returns whether to log `written` bytes as a patch. `size` is the string's new size. */
static bool should_patch(
    const struct redis_run *run, const struct redis_string *string, size_t written, size_t size)
{
    const struct myco_septum_options *options = &run->septum->options;
    if (string->writable_copy || string->size / PATCH_COST_BYTES < string->write_count ||
        written >= string->size)
        return false;
    /* Writing only the changed bytes would bypass value_max, which applies to whole values. */
    if (options->value_max && size > options->value_max) return false;
    return options->has_collections && !options->is_compressed &&
           !redis_core.watch_wants_values(run->shard.replica) &&
           myco_state_feature(run->host->state, MYCO_FEATURE_LARGE_WRITES);
}

/* Logs only the changed bytes. Padding is included, so that it counts towards the size limits. */
static bool write_changed_bytes(
    struct redis_call *call, struct redis_string *string, size_t offset, struct myco_slice bytes)
{
    struct myco_buf edits = {0};
    if (offset > string->size) {
        size_t padding = offset - string->size;
        char *padded = redis_alloc(call->run, padding + bytes.size);
        if (!padded) return false;
        memset(padded, 0, padding);
        memcpy(padded + padding, bytes.data, bytes.size);
        bytes = myco_bytes(padded, padding + bytes.size);
        offset = string->size;
    }
    size_t copied_bytes = bytes.size + (string->entry.container ? PATCH_COST_BYTES : string->size);
    if (!redis_charge(call->run, copied_bytes / BYTES_PER_WORK_UNIT)) return false;
    myco_edits_begin(&edits, MYCO_TYPE_STRING);
    myco_edit_overwrite_string(&edits, offset, bytes);
    if (edits.failed) {
        myco_buf_free(&edits);
        call->run->status = MYCO_ENOMEM;
        return false;
    }
    if (!redis_apply_edits(call, string->key, &edits, &string->entry.container)) return false;
    string->entry.value = myco_bytes(NULL, 0);
    string->size = redis_string_size(&string->entry);
    return true;
}

bool redis_string_write(
    struct redis_call *call, struct redis_string *string, uint64_t offset, struct myco_slice bytes)
{
    uint64_t end_offset = offset + bytes.size,
             size = end_offset > string->size ? end_offset : string->size;
    if (!redis_string_check_size(call, size)) return false;
    size_t written_bytes = end_offset - (offset < string->size ? offset : string->size);
    if (should_patch(call->run, string, written_bytes, size))
        return write_changed_bytes(call, string, offset, bytes);
    if (!string->writable_copy || size > string->size) {
        if (!redis_charge(call->run, size / BYTES_PER_WORK_UNIT)) return false;
        char *copy = redis_alloc(call->run, size);
        if (!copy) return false;
        redis_string_read(&string->entry, 0, size, copy);
        if (!put_copy(call, string, copy, size)) return false;
    }
    if (bytes.size) memcpy(string->writable_copy + offset, bytes.data, bytes.size);
    return true;
}
