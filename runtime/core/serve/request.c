/* Encodes, decodes and admits requests. The wire format is: u64 request ID, u8 kind, u64 septum, u32
 * shard, slice key, slice value, the five slots of the fields, a write's ID if it has one
 * (write_receipts.h), a varint `keep_s` if that is not 0, and with a fence, str name and u64 epoch. */
#include <stdio.h>

#include "base/varint.h"
#include "core/serve/batch_codec.h"
#include "core/serve/name_binding.h"
#include "core/serve/request.h"
#include "core/serve/shard_positions.h"
#include "core/serve/write_receipts.h"
#include "route/route.h"

#define LARGE_VALUE_SIZE (16 * 1024)

/* The flags in the byte of the fifth slot. The last two need the feature `receipt_expiry`. */
enum { FIFTH_SLOT = 1, HAS_WRITE_ID = 2, HAS_KEEP_TIME = 4, FOLLOWS_UNSETTLED = 8 };

void core_request_write(struct myco_buf *out, const struct core_request *request)
{
    bool has_write_id = request->write_id.client;
    myco_buf_u64(out, request->id);
    myco_buf_u8(out, (uint8_t)request->kind);
    myco_buf_u64(out, request->septum);
    myco_buf_u32(out, request->shard);
    myco_buf_slice(out, request->key);
    myco_buf_slice(out, request->value);
    myco_buf_u64(out, request->fields.wire.first);
    myco_buf_u64(out, request->fields.wire.second);
    myco_buf_u8(out, request->fields.wire.fourth);
    myco_buf_u32(out, request->fields.wire.third);
    myco_buf_u8(out, request->fields.wire.fifth | (has_write_id ? HAS_WRITE_ID : 0) |
                         (request->write_id.keep_s ? HAS_KEEP_TIME : 0) |
                         (request->follows_unsettled ? FOLLOWS_UNSETTLED : 0));
    if (has_write_id) core_write_id_write(&request->write_id, out);
    if (request->write_id.keep_s) myco_varint_write(out, request->write_id.keep_s);
    if (has_write_id && request->has_orders) myco_buf_slice(out, request->orders);
    if (request->fence.name) {
        myco_buf_str(out, request->fence.name);
        myco_buf_u64(out, request->fence.epoch);
    }
}

/* Returns the request's row, or NULL if the request is malformed or of an unknown kind. */
static const struct core_request_kind *read_request(const struct myco_core *core,
    struct myco_slice payload, struct core_request *request,
    char fence[MYCO_FENCE_NAME_SIZE_MAX + 1])
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    request->id = myco_read_u64(&in);
    uint8_t number = myco_read_u8(&in);
    if (number >= CORE_REQUEST_LIMIT || !core->request_kinds[number].serve) return NULL;
    const struct core_request_kind *kind = &core->request_kinds[number];
    request->kind = (enum myco_request)number;
    request->septum = myco_read_u64(&in);
    request->shard = myco_read_u32(&in);
    request->key = myco_read_slice(&in);
    request->value = myco_read_slice(&in);
    request->fields.wire.first = myco_read_u64(&in);
    request->fields.wire.second = myco_read_u64(&in);
    request->fields.wire.fourth = myco_read_u8(&in);
    request->fields.wire.third = myco_read_u32(&in);
    unsigned flags = myco_read_u8(&in);
    request->fields.wire.fifth = flags & FIFTH_SLOT;
    request->follows_unsettled = flags & FOLLOWS_UNSETTLED;
    if (flags & HAS_WRITE_ID) request->write_id = core_write_id_read(&in);
    if (flags & HAS_KEEP_TIME) request->write_id.keep_s = (uint16_t)myco_varint_read(&in);
    request->has_orders = kind->traits & CORE_KIND_HAS_ORDERS;
    if (request->write_id.client && request->has_orders) request->orders = myco_read_slice(&in);
    if (myco_read_left(&in)) {
        myco_read_str(&in, fence, MYCO_FENCE_NAME_SIZE_MAX + 1);
        request->fence = (struct myco_fence){fence, myco_read_u64(&in)};
        if (!*fence || !request->fence.epoch) return NULL;
    }
    return myco_read_done(&in) ? kind : NULL;
}

/* Without this report, the caller would wait for its timeout. */
static void report_dropped_response(const struct core_token *token)
{
    struct myco_buf out = {0};
    myco_buf_u64(&out, token->request_id);
    if (core_send(token->core, token->node, MYCO_MESSAGE_RESPONSE_DROPPED, &out)) return;
    struct core_peer *peer = myco_map_get(&token->core->peers, token->node);
    if (peer) peer->dropped_response_ms = myco_now_ms(token->core->env);
}

/* Avoids copying each large value of a burst after the first one has found the queue full. */
static bool is_known_not_to_fit(const struct core_token *token, size_t value_size)
{
    if (value_size < LARGE_VALUE_SIZE) return false;
    const struct core_peer *peer = myco_map_get(&token->core->peers, token->node);
    return peer && peer->dropped_response_ms == myco_now_ms(token->core->env);
}

static void send_result(const struct core_token *token, const struct myco_result *result)
{
    bool is_direct = token->request_id & MYCO_DIRECT_CALL_ID_BIT;
    if (!is_direct && is_known_not_to_fit(token, result->value.size)) {
        report_dropped_response(token);
        return;
    }
    struct myco_buf out = {0};
    myco_buf_reserve(&out, 64 + result->value.size);
    myco_buf_u64(&out, token->request_id);
    core_change_result_write(result, &out);
    core_shard_positions_write(token, &out);
    bool is_final = result->status != MYCO_EBUSY; /* A long command also reports its progress. */
    if (is_direct)
        myco_route_reply(token->core->route, token->node, MYCO_MESSAGE_RESPONSE, &out);
    else if (core_send(token->core, token->node, MYCO_MESSAGE_RESPONSE, &out) == MYCO_EFULL &&
             is_final)
        report_dropped_response(token);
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

int core_request_run(struct core_replica *replica, const struct core_request *request,
    const struct core_token *token)
{
    bool is_attempt = replica && request->kind != MYCO_REQUEST_SETTLE;
    bool has_one_key = request->kind == MYCO_REQUEST_GET || request->kind == MYCO_REQUEST_CHANGE;
    if (request->follows_unsettled && has_one_key &&
        myco_shard_has_pending_write(replica->shard, request->key, NULL))
        return MYCO_EUNAVAILABLE;
    if (is_attempt && !core_receipts_admit(replica, token, request->orders)) return 0;
    int rc = token->core->request_kinds[request->kind].serve(replica, request, token);
    if (rc && is_attempt) core_receipts_on_rejection(replica, token, rc);
    return rc;
}

void core_request_reject(
    const struct core_request *request, const struct core_token *token, int status)
{
    struct myco_core *core = token->core;
    const struct myco_fence *fence = &request->fence;
    char message[CORE_REASON_SIZE];
    struct myco_result result = {.status = status, .message = message};
    snprintf(message, sizeof message, "%s", myco_strerror(status));
    if (core->request_kinds[request->kind].access == CORE_ACCESS_WRITE)
        core_explain_rejected_write(core, request->septum, request->shard, status, message);
    if (fence->name) core_fence_explain_rejection(core, fence, status, message, sizeof message);
    if (status == MYCO_EFENCED) result.version = core_fence_newer_epoch(core, fence);
    token->on_result(token, &result);
}

void core_serve_request(struct myco_core *core, uint64_t from, struct myco_slice payload)
{
    char fence[MYCO_FENCE_NAME_SIZE_MAX + 1];
    struct core_request request = {0};
    const struct core_request_kind *kind = read_request(core, payload, &request, fence);
    if (!kind) {
        MYCO_METRIC_ADD(core->env->metrics, FRAMES_REFUSED, 1);
        return;
    }
    struct core_token token = {.on_result = send_result,
        .core = core,
        .node = from,
        .request_id = request.id,
        .septum = request.septum,
        .shard = kind->traits & CORE_KIND_SPANS_SHARDS ? CORE_EVERY_SHARD : request.shard,
        .write_id = request.write_id};
    uint32_t name_tag = kind->traits & CORE_KIND_TAG_IN_THIRD ? request.fields.wire.third
                        : kind->traits & CORE_KIND_TAG_IN_FIRST
                            ? (uint32_t)request.fields.wire.first
                            : 0;
    struct core_replica *replica;
    int rc =
        core_is_renamed(core, request.septum, name_tag)
            ? MYCO_EUNAVAILABLE
            : core_serve_acquire_for(core, kind->access, request.septum, request.shard, &replica);
    if (!rc) rc = core_request_run(replica, &request, &token);
    if (rc) core_request_reject(&request, &token, rc);
}
