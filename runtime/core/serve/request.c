/* The wire format of a request to a primary, which core_serve_request() reads: u64 request ID, u8
 * kind, u64 septum, u32 shard, slice key, slice value, the options, a write's ID if it has one
 * (serve/write_receipts.h), and with a fence, str name and u64 epoch.
 * In a scan, `if_absent` requests each key's expiry; older versions ignore it. */
#include "core/client/batch_routing.h"
#include "core/client/op.h"
#include "core/serve/name_binding.h"
#include "core/serve/write_receipts.h"

static void write_request(struct myco_buf *out, const struct core_op *op)
{
    uint32_t limit = op->limit;
    uint64_t if_version = op->options.if_version;
    if (op->name_tag) core_name_tag_pack(op->kind, op->name_tag, &limit, &if_version);
    myco_buf_u64(out, op->request_id);
    myco_buf_u8(out, (uint8_t)op->kind);
    myco_buf_u64(out, op->septum);
    myco_buf_u32(out, op->shard);
    myco_buf_nest(out, &op->key);
    myco_buf_nest(out, &op->value);
    myco_buf_u64(out, if_version);
    myco_buf_u64(out, op->options.ttl_ms);
    myco_buf_u8(out, op->options.if_absent);
    myco_buf_u32(out, limit);
    myco_buf_u8(out, op->keys_only | (op->write_id.client ? CORE_REQUEST_HAS_ID : 0));
    if (op->write_id.client) core_write_id_write(&op->write_id, out);
    if (op->write_id.client && core_request_has_orders(op->kind)) myco_buf_nest(out, &op->orders);
    if (op->options.fence.name) {
        myco_buf_str(out, op->options.fence.name);
        myco_buf_u64(out, op->options.fence.epoch);
    }
}

/* A settlement has only an ID. Its `limit` is 1 if a caller waits for the result. */
static void write_settlement(struct myco_buf *out, const struct core_op *op)
{
    struct core_op settlement = {.request_id = op->request_id,
        .kind = MYCO_REQUEST_SETTLE,
        .septum = op->septum,
        .shard = op->shard,
        .limit = !op->marks,
        .write_id = op->write_id};
    write_request(out, &settlement);
}

void core_request_write(struct myco_buf *out, const struct core_op *op)
{
    (op->is_settling ? write_settlement : write_request)(out, op);
}

/* A response is the u64 request ID, followed by a result (core_change_result_write()). */
uint64_t core_response_read(
    struct myco_slice *payload, struct myco_result *result, char message[CORE_ERROR_MESSAGE_SIZE])
{
    struct myco_reader in = myco_reader(payload->data, payload->size);
    uint64_t request = myco_read_u64(&in);
    if (!core_batch_result_decode(&in, result, message)) return 0;
    *payload = myco_bytes(in.at, myco_read_left(&in));
    return request;
}

bool core_status_is_retryable(int status)
{
    return status == MYCO_EUNAVAILABLE || status == MYCO_ENOTLEADER || status == MYCO_EFULL ||
           status == MYCO_ENOTCONN;
}
