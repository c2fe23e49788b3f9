/* A request to a primary, as it travels: u64 request, u8 what, u64 septum, u32 hypha, slice key,
 * slice value, then what the kind needs; with a fence: str name, u64 epoch. A scan with `if_absent`
 * wants to know when each key expires; earlier versions pass over that. Read by
 * core_serve_request(). */
#include "core/client/op.h"
#include "core/serve/serve.h"

void core_request_write(struct myco_buf *out, const struct core_op *op)
{
    myco_buf_u64(out, op->request);
    myco_buf_u8(out, (uint8_t)op->what);
    myco_buf_u64(out, op->septum);
    myco_buf_u32(out, op->hypha);
    myco_buf_slice(out, myco_buf_as_slice(&op->key));
    myco_buf_slice(out, myco_buf_as_slice(&op->value));
    myco_buf_u64(out, op->put.if_version);
    myco_buf_u64(out, op->put.ttl_ms);
    myco_buf_u8(out, op->put.if_absent);
    myco_buf_u32(out, op->limit);
    myco_buf_u8(out, op->keys_only);
    if (op->put.fence.name) {
        myco_buf_str(out, op->put.fence.name);
        myco_buf_u64(out, op->put.fence.epoch);
    }
}

void myco_core_write_get(
    struct myco_buf *out, uint64_t request, uint64_t septum, uint32_t hypha, struct myco_slice key)
{
    struct core_op op = {
        .what = MYCO_REQUEST_GET, .request = request, .septum = septum, .hypha = hypha};
    op.key = (struct myco_buf){.data = (uint8_t *)(uintptr_t)key.data, .size = key.size};
    core_request_write(out, &op);
}
