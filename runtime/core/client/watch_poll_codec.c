/* Encodes the poll of a watch or a near cache, and decodes its response (see serve/watch.c). */
#include "core/client/client_internal.h"
#include "core/client/op.h"

#define EVENT_SIZE_MIN (1 + 2 * 8 + 2 * 4)

void core_poll_set_position(struct core_op *op, struct core_shard_position from, unsigned wait_ms)
{
    myco_buf_clear(&op->value);
    myco_buf_u64(&op->value, from.epoch);
    myco_buf_u64(&op->value, from.offset);
    myco_buf_u32(&op->value, wait_ms);
}

struct core_op *core_internal_poll_new(struct myco_core *core, uint64_t septum, uint32_t shard,
    struct core_shard_position from, unsigned wait_ms, myco_result_cb cb, void *data)
{
    struct core_op *op =
        core_op_new(core, MYCO_REQUEST_WATCH, septum, wait_ms + core->timeout_ms, cb, data);
    op->shard = shard;
    op->fields.watch.keys_only = op->is_internal = true;
    core_poll_set_position(op, from, wait_ms);
    return op;
}

int core_watch_decode(struct myco_slice response, struct core_watch_reply *reply)
{
    struct myco_reader in = myco_reader(response.data, response.size);
    struct core_shard_position position = {.epoch = myco_read_u64(&in)};
    position.offset = myco_read_u64(&in);
    uint32_t count = myco_read_u32(&in);
    if (in.failed || count > myco_read_left(&in) / EVENT_SIZE_MIN) return MYCO_EPROTO;
    struct myco_change_event *events = myco_try_array(count + 1, sizeof *events);
    if (!events) return MYCO_ENOMEM;
    for (uint32_t i = 0; i < count; i++) {
        events[i].kind = (enum myco_watch_kind)myco_read_u8(&in);
        events[i].version = myco_read_u64(&in);
        events[i].time_ms = myco_read_u64(&in);
        events[i].key = myco_read_slice(&in);
        events[i].value = myco_read_slice(&in);
        if (events[i].kind < MYCO_WATCH_PUT || events[i].kind > MYCO_WATCH_EDIT) in.failed = true;
    }
    if (!myco_read_done(&in)) {
        myco_free(events);
        return MYCO_EPROTO;
    }
    *reply = (struct core_watch_reply){position, events, count};
    return 0;
}
