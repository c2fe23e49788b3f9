/* Encodes and decodes lists of changes and their results. */
#include "core/serve/batch_codec.h"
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

int core_changes_read(struct myco_slice bytes, uint32_t count_max, struct myco_change **changes,
    uint32_t *count, struct myco_slice *outbox)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    *count = myco_read_u32(&in);
    if (*count == 0 || *count > count_max || *count > myco_read_left(&in) / CHANGE_SIZE_MIN)
        return MYCO_EPROTO;
    struct myco_change *list = myco_try_alloc(*count * sizeof *list);
    if (!list) return MYCO_ENOMEM;
    for (uint32_t i = 0; i < *count && !in.failed; i++) {
        struct myco_slice key = myco_read_slice(&in);
        if (!core_change_read(&in, &list[i]) || key.size == 0) in.failed = true;
        list[i].key = key;
    }
    if (outbox) *outbox = myco_read_bytes(&in, myco_read_left(&in));
    if (!myco_read_done(&in)) {
        myco_free(list);
        return MYCO_EPROTO;
    }
    *changes = list;
    return 0;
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
