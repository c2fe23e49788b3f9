/* See record_builder.h. The buffer can move, so pointers into it are set just before logging. */
#include "core/stream/record_builder.h"

#include "core/stream/stream_internal.h"

static void add_write(
    struct core_writes *writes, enum myco_op op, struct myco_slice key, struct myco_slice value)
{
    struct myco_write write = {.op = op, .key.size = key.size, .value.size = value.size};
    myco_buf_bytes(&writes->items, &write, sizeof write);
    myco_buf_bytes(&writes->key_and_value_bytes, key.data, key.size);
    myco_buf_bytes(&writes->key_and_value_bytes, value.data, value.size);
}

void core_writes_add_refs(struct core_writes *writes, const struct myco_write *items, size_t count)
{
    myco_buf_bytes(&writes->items, items, count * sizeof *items);
}

void core_writes_put_number(struct core_writes *writes, const char *key, uint64_t value)
{
    uint8_t bytes[sizeof value];
    for (unsigned i = 0; i < sizeof bytes; i++) bytes[i] = (uint8_t)(value >> 8 * i);
    add_write(writes, MYCO_OP_PUT, myco_str(key), myco_bytes(bytes, sizeof bytes));
}

void core_writes_put(
    struct core_writes *writes, uint8_t kind, uint64_t offset, struct myco_slice value)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    add_write(writes, MYCO_OP_PUT, myco_offset_key(kind, offset, key), value);
}

void core_writes_delete(struct core_writes *writes, uint8_t kind, uint64_t offset)
{
    uint8_t key[MYCO_ENTRY_KEY_SIZE];
    add_write(writes, MYCO_OP_DEL, myco_offset_key(kind, offset, key), myco_bytes(NULL, 0));
}

size_t core_writes_count(const struct core_writes *writes)
{
    return writes->items.size / sizeof(struct myco_write);
}

int core_writes_append_to_log(
    struct core_writes *writes, struct core_partition *partition, struct core_token *token)
{
    struct myco_write *items = (void *)writes->items.data;
    const uint8_t *cursor = writes->key_and_value_bytes.data;
    size_t write_count = core_writes_count(writes);
    int rc = writes->items.failed || writes->key_and_value_bytes.failed ? MYCO_ENOMEM : 0;
    for (size_t i = 0; i < write_count && !rc; i++) {
        if (items[i].key.data) continue;
        items[i].key.data = cursor;
        items[i].value.data = cursor + items[i].key.size;
        cursor += items[i].key.size + items[i].value.size;
    }
    if (!rc)
        rc = core_partition_write(partition, token, items, write_count);
    else if (token)
        core_reply_free(token->reply);
    core_writes_free(writes);
    return rc;
}

void core_writes_free(struct core_writes *writes)
{
    myco_buf_free(&writes->items);
    myco_buf_free(&writes->key_and_value_bytes);
}
