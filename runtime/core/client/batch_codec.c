/* Encodes and decodes lists of changes and their results. See batch_routing.h. */
#include "base/mem.h"
#include "core/client/batch_routing.h"
#include "core/serve/atomic_update.h"

#define CHANGE_SIZE_MIN (4 + 1 + 2 + 4 * 8 + 4) /* a key of one byte, no value */

void core_change_list_encode(
    const struct myco_change *const *changes, uint32_t count, struct myco_buf *out)
{
    myco_buf_u32(out, count);
    for (uint32_t i = 0; i < count; i++) {
        myco_buf_slice(out, changes[i]->key);
        core_change_write(changes[i], out);
    }
}

/* Decodes a list of changes. `*trailer` gets the bytes after it; if NULL, there must be none. */
static struct myco_change *read_changes(
    struct myco_slice bytes, uint32_t count_max, uint32_t *count, struct myco_slice *trailer)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    *count = myco_read_u32(&in);
    if (in.failed || *count == 0 || *count > count_max || *count > bytes.size / CHANGE_SIZE_MIN)
        return NULL;
    struct myco_change *changes = myco_alloc(*count * sizeof *changes);
    for (uint32_t i = 0; i < *count; i++) {
        struct myco_slice key = myco_read_slice(&in);
        if (!core_change_read(&in, &changes[i])) in.failed = true;
        changes[i].key = key;
        if (key.size == 0) in.failed = true;
        if (in.failed) break;
    }
    if (trailer) *trailer = myco_read_bytes(&in, myco_read_left(&in));
    if (myco_read_done(&in)) return changes;
    myco_free(changes);
    return NULL;
}

struct myco_change *core_changes_read(struct myco_slice bytes, uint32_t count_max, uint32_t *count)
{
    return read_changes(bytes, count_max, count, NULL);
}

struct myco_change *core_transaction_decode(
    struct myco_slice bytes, uint32_t *count, struct myco_slice *outbox)
{
    return read_changes(bytes, MYCO_GROUP_MAX, count, outbox);
}

void core_change_result_write(const struct myco_result *result, struct myco_buf *out)
{
    myco_buf_u32(out, (uint32_t)result->status);
    myco_buf_u64(out, result->version);
    myco_buf_u64(out, result->expires_in_ms);
    myco_buf_u64(out, result->count);
    myco_buf_str(out, result->message ? result->message : "");
    myco_buf_slice(out, result->value);
}

bool core_batch_result_decode(struct myco_reader *in, struct myco_result *result, char *message)
{
    *result = (struct myco_result){.status = (int)myco_read_u32(in), .message = message};
    result->version = myco_read_u64(in);
    result->expires_in_ms = myco_read_u64(in);
    result->count = myco_read_u64(in);
    myco_read_str(in, message, 160);
    result->value = myco_read_slice(in);
    return !in->failed;
}
