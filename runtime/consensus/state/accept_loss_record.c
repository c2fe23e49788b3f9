/* Applies an operator's acceptance of data loss: shards whose last in-sync replicas will never
 * return continue on another node, in a new epoch.
 *
 * Versions must not repeat, but the offsets of the lost writes are unknown. So the new primary
 * starts its log at a "floor" above every offset that the shard can have used. */

#include "consensus/state/internal.h"

/* Body of the ACCEPT_LOSS command: u64 septum, str reason, then for each shard: u32 index and u64
 * epoch, version, node, generation and lowest new log offset (`floor`). */

/* Flag bits in the encoded shard index, set only while the feature `store_identity` is active. */
#define LOSS_FLAG_FROM_OBJECT_STORE (UINT32_C(1) << 31)
#define LOSS_FLAG_ABANDONS_LOAD     (UINT32_C(1) << 30)

void myco_command_accept_loss(struct myco_buf *out, uint64_t septum, const char *reason)
{
    myco_buf_u64(out, septum);
    myco_buf_str(out, reason);
}

void myco_command_add_shard_loss(struct myco_buf *out, const struct myco_shard_loss *loss)
{
    myco_buf_u32(out, loss->index | (loss->loads_from_backup ? LOSS_FLAG_FROM_OBJECT_STORE : 0) |
                          (loss->abandons_load ? LOSS_FLAG_ABANDONS_LOAD : 0));
    myco_buf_u64(out, loss->epoch);
    myco_buf_u64(out, loss->version);
    myco_buf_u64(out, loss->node);
    myco_buf_u64(out, loss->generation);
    myco_buf_u64(out, loss->floor);
}

bool myco_shard_loss_read_header(struct myco_reader *in, uint64_t *septum, char *reason)
{
    *septum = myco_read_u64(in);
    myco_read_str(in, reason, MYCO_LOSS_REASON_SIZE_MAX + 1);
    return !in->failed;
}

bool myco_shard_loss_read_next(struct myco_reader *in, struct myco_shard_loss *loss)
{
    if (in->failed || !myco_read_left(in)) return false;
    uint32_t index = myco_read_u32(in);
    loss->index = index & ~(LOSS_FLAG_FROM_OBJECT_STORE | LOSS_FLAG_ABANDONS_LOAD);
    loss->loads_from_backup = index & LOSS_FLAG_FROM_OBJECT_STORE;
    loss->abandons_load = index & LOSS_FLAG_ABANDONS_LOAD;
    loss->epoch = myco_read_u64(in);
    loss->version = myco_read_u64(in);
    loss->node = myco_read_u64(in);
    loss->generation = myco_read_u64(in);
    loss->floor = myco_read_u64(in);
    return !in->failed;
}

/* Returns whether the shard is still as the operator saw it, and the chosen node is a member. */
static bool is_loss_applicable(const struct myco_state *state,
    const struct myco_septum_record *septum, const struct myco_shard_loss *loss)
{
    if (loss->index >= septum->options.shard_count) return false;
    const struct myco_replica_set *set = &septum->shards[loss->index].set;
    return set->epoch == loss->epoch && set->version == loss->version &&
           septum->shards[loss->index].from_store == loss->abandons_load &&
           loss->floor >= set->offset_floor &&
           myco__is_current_run(state, loss->node, loss->generation);
}

static void reset_replica_set_after_loss(
    struct myco_state *state, struct myco_septum_record *septum, const struct myco_shard_loss *loss)
{
    struct myco_shard_record *shard = &septum->shards[loss->index];
    struct myco_replica_set *set = &shard->set;
    memset(set->in_sync, 0, sizeof set->in_sync);
    set->in_sync[0] = (struct myco_replica_holder){loss->node, loss->generation};
    set->in_sync_count = 1;
    set->primary = loss->node;
    myco__shard_raise_offset_floor(state, shard, loss->floor);
    shard->from_store = loss->loads_from_backup;
    myco__shard_next_epoch(state, septum, shard);
    set->version++;
    myco__sets_update_joining(state, shard);
}

int myco__apply_accept_loss(struct myco__apply_context *apply)
{
    struct myco_state *state = apply->state;
    const struct myco_state_events *events = &state->events;
    char reason[MYCO_LOSS_REASON_SIZE_MAX + 1];
    struct myco_shard_loss loss;
    uint64_t id;
    if (!myco_shard_loss_read_header(&apply->in, &id, reason))
        return myco__reject(apply, MYCO_EINVAL, "malformed");
    struct myco_septum_record *septum = myco_state_septum(state, id);
    if (!septum) return myco__reject(apply, MYCO_ENOTFOUND, "no such septum");
    while (myco_shard_loss_read_next(&apply->in, &loss)) {
        if (!is_loss_applicable(state, septum, &loss)) {
            apply->result->status = MYCO_ECONFLICT;
            continue;
        }
        reset_replica_set_after_loss(state, septum, &loss);
        apply->result->value++;
        if (events->on_shard) events->on_shard(septum, loss.index, events->data);
    }
    if (apply->result->value && events->on_loss)
        events->on_loss(
            septum, (uint32_t)apply->result->value, reason, apply->head.node, events->data);
    return 0;
}

/* Saves each shard's lowest allowed offset: u32 count, each: u64 septum, u32 index, u64 floor. */

void myco__offset_floors_save(const struct myco_state *state, struct myco_buf *out)
{
    struct myco_buf encoded_floors = {0};
    uint32_t floor_count = 0;
    MYCO_STATE_EACH_SHARD (at, state) {
        if (!at.shard->set.offset_floor) continue;
        myco_buf_u64(&encoded_floors, at.septum->id);
        myco_buf_u32(&encoded_floors, at.index);
        myco_buf_u64(&encoded_floors, at.shard->set.offset_floor);
        floor_count++;
    }
    myco_buf_u32(out, floor_count);
    myco_buf_append(out, &encoded_floors);
    myco_buf_free(&encoded_floors);
}

void myco__offset_floors_load(struct myco_state *state, struct myco_reader *in)
{
    for (uint32_t count = myco_read_u32(in); count > 0 && !in->failed; count--) {
        struct myco_septum_record *septum = myco_state_septum(state, myco_read_u64(in));
        uint32_t index = myco_read_u32(in);
        uint64_t floor = myco_read_u64(in);
        if (!septum || index >= septum->options.shard_count || !floor) {
            in->failed = true;
            return;
        }
        septum->shards[index].set.offset_floor = floor;
    }
}
