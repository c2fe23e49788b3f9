/* The message COMPARE. A request carries its sender's report, and a response the other node's.
 *
 *   u8 REQUEST or RESPONSE, then for each shard:
 *   u64 septum, u32 index, u64 epoch of the set, u64 epoch and u64 offset of the last record,
 *   u64 epoch and u64 offset of the last committed record, u8 flags */
#include "base/internal_limits.h"
#include "core/replication/replica_compare.h"
#include "core/replication/replication_internal.h"

enum { REQUEST, RESPONSE };

static void write_report(
    struct myco_buf *out, uint64_t septum, uint32_t index, const struct core_replica_report *report)
{
    myco_buf_u64(out, septum);
    myco_buf_u32(out, index);
    myco_buf_u64(out, report->set_epoch);
    myco_buf_u64(out, report->end.epoch);
    myco_buf_u64(out, report->end.offset);
    myco_buf_u64(out, report->commit.epoch);
    myco_buf_u64(out, report->commit.offset);
    myco_buf_u8(out, report->flags);
}

static struct core_replica_report read_report(struct myco_reader *in, uint64_t node)
{
    struct core_replica_report report = {.node = node, .set_epoch = myco_read_u64(in)};
    report.end.epoch = myco_read_u64(in);
    report.end.offset = myco_read_u64(in);
    report.commit.epoch = myco_read_u64(in);
    report.commit.offset = myco_read_u64(in);
    report.flags = myco_read_u8(in);
    return report;
}

void core_compare_add_request(
    struct myco_map *requests, const struct core_replica *replica, uint64_t node)
{
    struct myco_core *core = replica->core;
    if (!core_peer_supports(core, node, MYCO_FEATURE_COMPARE_REPLICAS)) return;
    struct myco_buf *out = myco_map_ensure(requests, node, sizeof *out);
    if (MYCO_AT_LIMIT(COMPARISON_MESSAGE_BYTES, out->size)) {
        core_send(core, node, MYCO_MESSAGE_COMPARE, out);
        *out = (struct myco_buf){0};
    }
    if (out->size == 0) myco_buf_u8(out, REQUEST);
    struct core_replica_report report = core_compare_describe(replica);
    write_report(out, replica->septum, replica->index, &report);
}

void core_compare_send_requests(struct myco_core *core, struct myco_map *requests)
{
    MYCO_MAP_EACH_PAIR (struct myco_buf, out, node, requests)
        core_send(core, node, MYCO_MESSAGE_COMPARE, out);
    myco_map_free_with_values(requests);
}

static void write_response(
    struct core_replica *replica, const struct core_replica_report *requester, struct myco_buf *out)
{
    uint8_t flags = core_compare_on_request(replica, requester);
    struct core_replica_report own = core_compare_describe(replica);
    own.flags |= flags;
    if (out->size == 0) myco_buf_u8(out, RESPONSE);
    write_report(out, replica->septum, replica->index, &own);
}

/* Handles a message that compares replicas. A node responds only once it has joined, and only for
 * replicas that it has. By then it has all that it should, so a repeated request succeeds. */
void core_compare_receive(struct myco_core *core, uint64_t from, struct myco_slice payload)
{
    struct myco_reader in = myco_reader(payload.data, payload.size);
    struct myco_buf out = {0};
    uint8_t kind = myco_read_u8(&in);
    if (!core->replication->compare->are_replicas_configured || core->failed || !core->journal)
        return;
    in.failed |= kind > RESPONSE;
    while (!in.failed && myco_read_left(&in)) {
        uint64_t septum = myco_read_u64(&in);
        uint32_t index = myco_read_u32(&in);
        struct core_replica_report report = read_report(&in, from);
        const struct myco_septum_record *record = myco_state_septum(core->state, septum);
        if (in.failed || !record || index >= record->options.shard_count) continue;
        struct core_replica *replica = core_replica_find(core, septum, index);
        if (!replica || record->shards[index].from_store) continue;
        if (kind == REQUEST)
            write_response(replica, &report, &out);
        else
            core_compare_on_response(replica, &report);
    }
    if (in.failed) MYCO_METRIC_ADD(core->env->metrics, FRAMES_REFUSED, 1);
    if (out.size) core_send(core, from, MYCO_MESSAGE_COMPARE, &out);
}
