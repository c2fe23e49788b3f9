/* See write_receipts.h. A receipt's result is what its token adds to the shard's status and
 * version. It is empty for a plain put, and otherwise (n is a varint):
 *
 *     u8 flags │ n -status │ n count │ n expires_in_ms │ n offset │ n size │ message │ value */
#include "core/serve/write_receipts.h"

#include <string.h>

#include "core/serve/serve_internal.h"
#include "core/shards/active_replicas.h"
#include "store/container.h"

enum { IS_READ_ONLY = 1, HAS_OFFSET = 2, DELETES_ABSENT = 4 };

#define SEQUENCE_MAX (UINT64_C(1) << 61) /* Leaves room for the changes of a batch. */

static const struct myco_write noop = {.op = MYCO_OP_NOOP};

void core_write_id_write(const struct core_write_id *id, struct myco_buf *out)
{
    myco_buf_u64(out, id->client);
    myco_buf_u64(out, id->sequence);
    myco_varint_write(out, id->sequence - id->floor);
    myco_varint_write(out, id->order);
}

struct core_write_id core_write_id_read(struct myco_reader *in)
{
    struct core_write_id id = {.client = myco_read_u64(in)};
    id.sequence = myco_read_u64(in);
    uint64_t floor_distance = myco_varint_read(in);
    id.floor = id.sequence - floor_distance;
    id.order = myco_varint_read(in);
    if (!id.client || id.sequence > SEQUENCE_MAX || floor_distance >= id.sequence)
        in->failed = true;
    return id;
}

static bool has_logged_predecessors(const struct myco_shard *shard, const struct core_write_id *id,
    struct myco_slice further_orders)
{
    struct myco_reader in = myco_reader(further_orders.data, further_orders.size);
    struct myco_receipt receipt;
    for (uint64_t distance = id->order >> 1; distance; distance = myco_varint_read(&in) >> 1)
        if (myco_shard_find_receipt(shard, id->client, id->sequence - distance, &receipt) ||
            receipt.status == CORE_SETTLED_REVOKED)
            return false;
    return true;
}

bool core_receipts_admit(
    struct core_replica *replica, const struct core_token *token, struct myco_slice further_orders)
{
    const struct core_write_id *id = &token->write_id;
    struct myco_receipt receipt;
    if (!id->client) return true;
    int rc = myco_shard_find_receipt(replica->shard, id->client, id->sequence, &receipt);
    if (rc == MYCO_ENOTFOUND && has_logged_predecessors(replica->shard, id, further_orders))
        return true;
    if (rc == MYCO_ENOTFOUND) core_trace_event(replica->core, "out of order", 0, 0, 0);
    struct myco_result refusal = {.status = MYCO_EFULL,
        .message = "an earlier write to the same key has not finished",
        .version = receipt.floor};
    token->on_result(token, &refusal);
    return false;
}

static struct myco_receipt receipt_without_result(const struct core_write_id *id, int status)
{
    return (struct myco_receipt){.client = id->client,
        .sequence = id->sequence,
        .floor = id->floor,
        .status = status,
        .keeps_rejection = id->order & CORE_ORDER_KEEPS_REJECTION};
}

static void try_to_log_receipt(
    struct core_replica *replica, const struct core_write_id *id, int status)
{
    struct myco_receipt receipt = receipt_without_result(id, status);
    if (core_check_write(replica, core_septum_of(replica), CORE_WRITE_INTERNAL, NULL)) return;
    /* Without this record, a successor waits longer, or a result stays until it expires. */
    (void)myco_shard_write_with_receipt(replica->shard, &noop, 0, &receipt, 0);
}

void core_receipts_on_rejection(
    struct core_replica *replica, const struct core_token *token, int status)
{
    if (token->write_id.order & CORE_ORDER_KEEPS_REJECTION && status &&
        !core_status_is_retryable(status))
        try_to_log_receipt(replica, &token->write_id, status);
}

void core_receipts_on_release(struct myco_core *core, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    struct core_write_id id = {.client = myco_read_u64(&in)}; /* Sequence 0 logs only the floor. */
    id.floor = myco_read_u64(&in);
    if (!myco_read_done(&in) || id.floor > SEQUENCE_MAX) return;
    CORE_EACH_ACTIVE (replica, core) {
        struct core_replica *primary;
        if (!myco_shard_has_result_below(replica->shard, id.client, id.floor) ||
            core_serve_acquire(core, replica->septum, replica->index, &primary))
            continue;
        core_trace_event(core, "release", 0, 0, 0);
        try_to_log_receipt(primary, &id, CORE_SETTLED_REVOKED);
    }
}

/* A long pause of the process counts as one second, so no result expires early. */
void core_receipts_tick(struct myco_core *core)
{
    uint64_t now_ms = myco_now_ms(core->env);
    if (now_ms - core->serve->results_aged_ms < 1000) return;
    core->serve->results_aged_ms = now_ms;
    CORE_EACH_ACTIVE (replica, core) {
        if (!myco_shard_age_results(replica->shard)) continue;
        core_activate(replica);
        core_note_activity(core);
    }
}

static size_t encode_result_head(const struct core_reply *reply, unsigned flags, uint8_t *head)
{
    size_t message_size = strlen(reply->message);
    uint8_t *end = head;
    flags |= (reply->is_read_only ? IS_READ_ONLY : 0) | (reply->has_offset ? HAS_OFFSET : 0);
    if (!flags && !reply->count && !reply->expires_in_ms && !reply->value.size) return 0;
    *end++ = (uint8_t)flags;
    end = myco__varint_encode(end, (uint64_t)-reply->status);
    end = myco__varint_encode(end, reply->kept_value ? reply->kept_count : reply->count);
    end = myco__varint_encode(end, reply->expires_in_ms);
    end = myco__varint_encode(end, reply->offset);
    end = myco__varint_encode(end, message_size);
    memcpy(end, reply->message, message_size);
    return (size_t)(end - head) + message_size;
}

static bool decode_result(struct myco_slice bytes, struct core_token *token)
{
    struct myco_reader in = myco_reader(bytes.data, bytes.size);
    struct core_reply *reply = token->reply;
    if (!bytes.size) return true;
    unsigned flags = myco_read_u8(&in);
    reply->is_read_only = flags & IS_READ_ONLY;
    reply->has_offset = flags & HAS_OFFSET;
    token->deletes_absent = flags & DELETES_ABSENT;
    reply->status = -(int)(uint8_t)myco_varint_read(&in);
    reply->count = myco_varint_read(&in);
    reply->expires_in_ms = myco_varint_read(&in);
    reply->offset = myco_varint_read(&in);
    struct myco_slice message = myco_read_bytes(&in, (uint8_t)myco_varint_read(&in));
    if (in.failed || message.size >= sizeof reply->message) return false;
    memcpy(reply->message, message.data, message.size);
    myco_buf_bytes(&reply->value, in.at, myco_read_left(&in));
    return !reply->value.failed;
}

const struct myco_receipt *core_receipt_build(
    const struct core_token *token, const struct myco_write *write, struct core_receipt *receipt)
{
    static const struct core_reply no_reply;
    const struct core_reply *reply = token->reply ? token->reply : &no_reply;
    struct myco_receipt *stored = &receipt->stored;
    if (!token->write_id.client) return NULL;
    *stored = receipt_without_result(&token->write_id, reply->settled.status);
    if (write->is_barrier && !stored->keeps_rejection) return NULL;
    if (stored->status) return stored;
    size_t head_size =
        encode_result_head(reply, token->deletes_absent ? DELETES_ABSENT : 0, receipt->head);
    stored->result[0] = myco_bytes(receipt->head, head_size);
    stored->result[1] = myco_buf_as_slice(reply->kept_value ? reply->kept_value : &reply->value);
    if (stored->result[1].size) stored->keep_s = token->write_id.keep_s;
    return stored;
}

int core_serve_settlement(struct core_replica *replica, const struct core_request *request,
    const struct core_token *token)
{
    bool wants_result = request->fields.settle.wants_result;
    struct core_token settlement = *token;
    struct core_write_id *id = &settlement.write_id;
    struct myco_receipt receipt;
    if (!id->client) return MYCO_EPROTO;
    struct core_reply *reply = settlement.reply = myco_alloc(sizeof *reply);
    int rc = myco_shard_find_receipt(replica->shard, id->client, id->sequence, &receipt);
    bool is_decoded = true;
    if (!rc && wants_result && receipt.status != CORE_SETTLED_REVOKED) {
        reply->settled = (struct core_settled){true, receipt.status, receipt.version};
        is_decoded = decode_result(receipt.result[0], &settlement);
    } else {
        bool is_revoked = rc ? rc == MYCO_ENOTFOUND : receipt.status == CORE_SETTLED_REVOKED;
        reply->settled.status = is_revoked ? CORE_SETTLED_REVOKED : CORE_SETTLED_FORGOTTEN;
        reply->is_read_only = true;
    }
    if (!rc) id->client = 0;                                  /* The attempt has its receipt. */
    if (receipt.floor > id->floor) id->floor = receipt.floor; /* Other replicas may lack it. */
    bool is_abandoned_in_log = !rc && !wants_result && receipt.status != CORE_SETTLED_REVOKED;
    bool may_log = is_decoded && (!is_abandoned_in_log || receipt.is_committed);
    if (may_log && !core_log_write(replica->core, replica, &noop, &settlement)) return 0;
    core_reply_free(reply);
    /* The client would take another error for the attempt's result. */
    if (!is_abandoned_in_log) return MYCO_EUNAVAILABLE;
    token->on_result(token, &(struct myco_result){MYCO_EUNAVAILABLE, "", .count = 1});
    return 0;
}
