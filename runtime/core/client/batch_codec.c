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

/* Returns the number of changes in a list, or 0 if that number is invalid. */
static uint32_t read_count(struct myco_reader *in, uint32_t count_max)
{
    uint32_t count = myco_read_u32(in);
    return count <= count_max && count <= myco_read_left(in) / CHANGE_SIZE_MIN ? count : 0;
}

static void read_changes(struct myco_reader *in, struct myco_change *changes, uint32_t count)
{
    for (uint32_t i = 0; i < count && !in->failed; i++) {
        struct myco_slice key = myco_read_slice(in);
        if (!core_change_read(in, &changes[i]) || key.size == 0) in->failed = true;
        changes[i].key = key;
    }
}

int core_changes_read(
    struct myco_slice bytes, uint32_t count_max, struct myco_change **changes, uint32_t *count)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    *count = read_count(&in, count_max);
    if (*count == 0) return MYCO_EPROTO;
    *changes = myco_try_alloc(*count * sizeof **changes);
    if (!*changes) return MYCO_ENOMEM;
    read_changes(&in, *changes, *count);
    if (myco_read_done(&in)) return 0;
    myco_free(*changes);
    return MYCO_EPROTO;
}

struct myco_change *core_transaction_decode(
    struct myco_slice bytes, uint32_t *count, struct myco_slice *outbox)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    *count = read_count(&in, MYCO_GROUP_MAX);
    if (*count == 0) return NULL;
    struct myco_change *changes = myco_alloc(*count * sizeof *changes);
    read_changes(&in, changes, *count);
    *outbox = myco_read_bytes(&in, myco_read_left(&in));
    if (myco_read_done(&in)) return changes;
    myco_free(changes);
    return NULL;
}

bool core_is_checked_get(const struct myco_change *change, const struct myco_fence *fence)
{
    return change->kind == MYCO_CHANGE_GET &&
           (fence->name || change->if_version || change->if_absent || change->if_present);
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
