/* Applies the RESHARD command, and stores its state in snapshots. */
#include "base/mem.h"
#include "base/parse_units.h"
#include "consensus/state/internal.h"

#define RESHARD_OFFSET_GAP                                                                         \
    (UINT64_C(1) << 32) /* Exceeds the offsets a shard uses in one resharding. */

void myco_command_reshard_header(
    struct myco_buf *out, enum myco_reshard_action action, uint64_t septum, uint64_t step)
{
    myco_buf_u8(out, (uint8_t)action);
    myco_buf_u64(out, septum);
    myco_buf_u64(out, step);
}

struct myco_septum_record *myco_state_visible_septum(const struct myco_state *state, uint64_t id)
{
    struct myco_septum_record *septum = myco_state_septum(state, id);
    if (septum && !septum->is_hidden) return septum;
    if (septum) id = septum->origin_id;
    for (uint32_t i = 0; i < state->septum_count; i++)
        if (state->septa[i]->origin_id == id && !state->septa[i]->is_hidden) return state->septa[i];
    return NULL;
}

const char *myco_reshard_rejection_reason(const struct myco_septum_record *septum, uint32_t shards)
{
    if (shards < 1 || shards > MYCO_SHARDS_MAX)
        return "the number of shards must be from 1 to 4096";
    if (septum->name[0] == '_') return "the septum is reserved for the cluster's internal use";
    if (septum->options.stream)
        return "a stream cannot be resharded, because each partition has its own order and "
               "offsets: create a new stream with the partition count you need";
    if (septum->options.has_collections && (septum->options.shard_count == 1 || shards == 1))
        return "cannot reshard: this septum may be a Redis database (types=yes), which needs one "
               "shard. Copy the keys to a new septum";
    if (septum->writer_count)
        return "cannot reshard a septum that has write-behind writers: wait until their backlog is "
               "empty, then close and remove them";
    return NULL;
}

static bool has_stable_primaries(const struct myco_septum_record *septum, uint64_t since_epoch)
{
    for (uint32_t i = 0; i < septum->options.shard_count; i++) {
        const struct myco_shard_record *shard = &septum->shards[i];
        if (!shard->set.primary || shard->set.epoch > since_epoch ||
            myco_shard_is_incomplete(shard))
            return false;
    }
    return true;
}

bool myco_reshard_is_stale(const struct myco_state *state, const struct myco_septum_record *septum)
{
    const struct myco_reshard *reshard = septum->reshard;
    if (reshard->phase != MYCO_RESHARD_COPY && reshard->phase != MYCO_RESHARD_SEAL) return false;
    return !has_stable_primaries(septum, reshard->copy_step) ||
           !has_stable_primaries(
               myco_state_septum(state, reshard->hidden_septum), reshard->copy_step);
}

void myco__reshard_free(struct myco_reshard *reshard)
{
    if (!reshard) return;
    myco_sharding_free(reshard->sharding);
    myco_free(reshard->reports);
    myco_free(reshard);
}

static void enter_phase(
    struct myco_state *state, struct myco_septum_record *septum, enum myco_reshard_phase phase)
{
    struct myco_reshard *reshard = septum->reshard;
    reshard->phase = phase;
    reshard->step_id = myco__state_allocate_epoch(state);
    myco_free(reshard->reports);
    reshard->reports = myco_alloc(septum->options.shard_count * sizeof *reshard->reports);
    for (uint32_t i = 0; phase >= MYCO_RESHARD_SEAL && i < septum->options.shard_count; i++)
        reshard->reports[i].percent_done = 100;
}

static void remove_hidden_septum(struct myco_state *state, uint64_t id)
{
    struct myco_septum_record *hidden_septum = myco_state_septum(state, id);
    if (hidden_septum) myco__state_septum_remove(state, hidden_septum);
}

void myco__reshard_end(
    struct myco_state *state, struct myco_septum_record *septum, const char *reason)
{
    uint64_t hidden_id = septum->reshard->hidden_septum;
    myco_text_copy(septum->reshard_error, sizeof septum->reshard_error, reason);
    myco__reshard_free(septum->reshard);
    septum->reshard = NULL;
    remove_hidden_septum(state, hidden_id);
}

static void restart_reshard_attempt(struct myco_state *state, struct myco_septum_record *septum)
{
    uint64_t hidden_id = septum->reshard->hidden_septum;
    septum->reshard->hidden_septum = septum->reshard->offset_floor = 0;
    septum->reshard->attempts++;
    enter_phase(state, septum, MYCO_RESHARD_PREPARE);
    remove_hidden_septum(state, hidden_id);
}

/* Creates the septum for the new shards, with offsets above all old ones so keys keep versions. */
static void create_target_septum(struct myco_state *state, struct myco_septum_record *septum)
{
    struct myco_reshard *reshard = septum->reshard;
    struct myco_septum_options options = septum->options;
    if (state->septum_count >= MYCO_SEPTA_MAX) {
        myco__reshard_end(state, septum, "the cluster has too many septa: delete one and retry");
        return;
    }
    options.shard_count = reshard->shard_count;
    struct myco_septum_record *target = myco__state_septum_add(state, septum->name, &options);
    target->is_hidden = true;
    target->origin_id = septum->origin_id;
    target->reshard_count = septum->reshard_count + 1;
    target->sharding = myco_sharding_copy(reshard->sharding);
    reshard->hidden_septum = target->id;
    reshard->offset_floor = (reshard->offset_floor | UINT32_MAX) + 1 + RESHARD_OFFSET_GAP;
    for (uint32_t i = 0; i < options.shard_count; i++)
        target->shards[i].set.offset_floor = reshard->offset_floor;
    enter_phase(state, septum, MYCO_RESHARD_PLACE);
    myco__notify_septum_changed(state, target);
}

/* Returns whether a replica is on a restarted node that has not verified its data yet. The switch
 * to the new shards must wait for that, because it raises the shard's lowest offset, after which
 * older releases skip the verification. With the feature LIVENESS no wait is needed, because a
 * restart makes the resharding start its copy over (replica_sets.c). */
static bool has_unverified_replica(
    const struct myco_state *state, const struct myco_septum_record *septum)
{
    for (uint32_t shard_index = 0; shard_index < septum->options.shard_count; shard_index++) {
        const struct myco_replica_set *set = &septum->shards[shard_index].set;
        for (uint8_t i = 0; i < set->in_sync_count; i++)
            if (myco_state_is_unverified(state, set->in_sync[i].node)) return true;
    }
    return false;
}

/* Returns `floor`, raised above any offset that the shards may have used, even in a lost log. */
static uint64_t offset_above_shards(
    const struct myco_state *state, const struct myco_septum_record *septum, uint64_t floor)
{
    for (uint32_t i = 0; i < septum->options.shard_count; i++)
        floor = myco__shard_first_unused_offset(state, &septum->shards[i], floor);
    return floor;
}

/* Switches to the new shards. All start a new epoch at the same offset, where watches resume. The
 * new epoch makes a backup coordinator reject their uploads until it has applied the switch. */
static void switch_to_new_shards(struct myco_state *state, struct myco_septum_record *old)
{
    struct myco_septum_record *new_septum = myco_state_septum(state, old->reshard->hidden_septum);
    if (!myco_state_feature(state, MYCO_FEATURE_LIVENESS) &&
        has_unverified_replica(state, new_septum)) {
        enter_phase(state, old, MYCO_RESHARD_COPY);
        return;
    }
    new_septum->reshard = old->reshard;
    new_septum->reshard->hidden_septum = old->id;
    new_septum->first_offset = offset_above_shards(state, new_septum,
        offset_above_shards(state, old, new_septum->reshard->offset_floor + RESHARD_OFFSET_GAP));
    new_septum->options_version = old->options_version + 1;
    new_septum->is_hidden = false;
    old->is_hidden = true;
    old->reshard = NULL;
    enter_phase(state, new_septum, MYCO_RESHARD_RETIRE);
    for (uint32_t i = 0; i < new_septum->options.shard_count; i++) {
        struct myco_replica_set *set = &new_septum->shards[i].set;
        myco__shard_raise_offset_floor(state, &new_septum->shards[i], new_septum->first_offset);
        set->epoch = myco__state_allocate_epoch(state);
        set->version++;
    }
    myco__notify_septum_changed(state, old);
    myco__notify_septum_changed(state, new_septum);
    for (uint32_t i = 0; state->events.on_shard && i < new_septum->options.shard_count; i++)
        state->events.on_shard(new_septum, i, state->events.data);
}

static void advance_phase(struct myco_state *state, struct myco_septum_record *septum)
{
    struct myco_reshard *reshard = septum->reshard;
    if (myco_reshard_is_stale(state, septum)) {
        restart_reshard_attempt(state, septum);
        return;
    }
    switch (reshard->phase) {
    case MYCO_RESHARD_PREPARE: create_target_septum(state, septum); break;
    case MYCO_RESHARD_PLACE:
        enter_phase(state, septum, MYCO_RESHARD_COPY);
        reshard->copy_step = reshard->step_id;
        break;
    case MYCO_RESHARD_COPY: enter_phase(state, septum, MYCO_RESHARD_SEAL); break;
    case MYCO_RESHARD_SEAL: switch_to_new_shards(state, septum); break;
    case MYCO_RESHARD_RETIRE: myco__reshard_end(state, septum, ""); break;
    }
}

static int apply_reshard_begin(struct myco__apply_context *apply, struct myco_septum_record *septum)
{
    uint32_t shard_count = myco_read_u32(&apply->in);
    const char *rejection = myco_reshard_rejection_reason(septum, shard_count);
    if (rejection) return myco__reject(apply, MYCO_EINVAL, rejection);
    if (septum->reshard)
        return myco__reject(apply, MYCO_EBUSY,
            "the previous resharding has not finished: wait for it, or cancel it");
    struct myco_sharding *sharding = myco_sharding_read(&apply->in, shard_count);
    if (apply->in.failed) return myco__reject_malformed(apply);
    septum->reshard = myco_alloc(sizeof *septum->reshard);
    *septum->reshard =
        (struct myco_reshard){.attempts = 1, .shard_count = shard_count, .sharding = sharding};
    septum->reshard_error[0] = 0;
    enter_phase(apply->state, septum, MYCO_RESHARD_PREPARE);
    apply->result->value = septum->reshard_count + 1;
    return 0;
}

static int apply_cancel(struct myco__apply_context *apply, struct myco_septum_record *septum)
{
    char reason[sizeof septum->reshard_error];
    myco_read_str(&apply->in, reason, sizeof reason);
    if (apply->in.failed) return myco__reject_malformed(apply);
    if (septum->reshard->phase == MYCO_RESHARD_RETIRE)
        return myco__reject(apply, MYCO_ECONFLICT,
            "cannot cancel the resharding: the new shards are already in use. To undo the change, "
            "reshard again");
    myco__reshard_end(apply->state, septum, reason);
    return 0;
}

static void apply_report(struct myco__apply_context *apply, struct myco_septum_record *septum)
{
    struct myco_reshard *reshard = septum->reshard;
    struct myco_reader *in = &apply->in;
    while (myco_read_left(in)) {
        uint32_t index = myco_read_u32(in);
        bool done = myco_read_u8(in);
        uint8_t percent = myco_read_u8(in);
        uint64_t offset = myco_read_u64(in);
        if (in->failed || index >= septum->options.shard_count) return;
        if (septum->shards[index].set.primary != apply->head.node) continue;
        reshard->reports[index].is_step_done |= done;
        reshard->reports[index].percent_done = percent;
        if (reshard->phase == MYCO_RESHARD_PREPARE && offset > reshard->offset_floor)
            reshard->offset_floor = offset;
    }
    for (uint32_t i = 0; i < septum->options.shard_count; i++)
        if (!reshard->reports[i].is_step_done) return;
    advance_phase(apply->state, septum);
}

int myco__apply_reshard(struct myco__apply_context *apply)
{
    struct myco_state *state = apply->state;
    uint8_t action = myco_read_u8(&apply->in);
    struct myco_septum_record *septum = myco_state_visible_septum(state, myco_read_u64(&apply->in));
    uint64_t step_id = myco_read_u64(&apply->in);
    if (apply->in.failed || action > MYCO_RESHARD_REPORT) return myco__reject_malformed(apply);
    if (!septum) return myco__reject(apply, MYCO_ENOTFOUND, "the septum was deleted");
    if (action == MYCO_RESHARD_BEGIN) return apply_reshard_begin(apply, septum);
    const struct myco_reshard *reshard = septum->reshard;
    if (!reshard) return myco__reject(apply, MYCO_ECONFLICT, "the septum is not being resharded");
    if (action == MYCO_RESHARD_CANCEL && (!step_id || step_id == reshard->step_id))
        return apply_cancel(apply, septum);
    if (step_id != reshard->step_id)
        return myco__reject(apply, MYCO_ECONFLICT,
            "the resharding request is outdated: the step that it refers to has already ended");
    if (action == MYCO_RESHARD_REPORT)
        apply_report(apply, septum);
    else if (action == MYCO_RESHARD_RESTART && reshard->phase != MYCO_RESHARD_RETIRE)
        restart_reshard_attempt(state, septum);
    else if (action == MYCO_RESHARD_RESUME && reshard->phase == MYCO_RESHARD_SEAL)
        enter_phase(state, septum, MYCO_RESHARD_COPY);
    return 0;
}

void myco_state_write_backup_definitions(const struct myco_state *state, struct myco_buf *out,
    myco_backed_up_cb is_backed_up, void *data)
{
    struct myco_state *backed_up_state = myco_memdup(state, sizeof *state);
    backed_up_state->septa = myco_alloc((state->septum_count + 1) * sizeof *backed_up_state->septa);
    backed_up_state->septum_count = 0;
    for (uint32_t i = 0; i < state->septum_count; i++) {
        const struct myco_septum_record *current =
            myco_state_visible_septum(state, state->septa[i]->id);
        /* Use the old shards until the new ones are backed up. At level=object they already are. */
        bool uses_old = current->reshard && current->reshard->phase == MYCO_RESHARD_RETIRE &&
                        current->options.kind == MYCO_SEPTUM_DURABLE &&
                        !current->options.object_level && !is_backed_up(current, data);
        if (state->septa[i]->id == (uses_old ? current->reshard->hidden_septum : current->id))
            backed_up_state->septa[backed_up_state->septum_count++] = state->septa[i];
    }
    myco_state_write_definitions(backed_up_state, out);
    myco_free(backed_up_state->septa);
    myco_free(backed_up_state);
}

/* Writes each septum's resharding state to a snapshot. */

void myco__reshard_save(const struct myco_state *state, struct myco_buf *out)
{
    for (uint32_t septum_index = 0; septum_index < state->septum_count; septum_index++) {
        const struct myco_septum_record *septum = state->septa[septum_index];
        const struct myco_reshard *reshard = septum->reshard;
        myco_buf_u64(out, septum->origin_id);
        myco_buf_u32(out, septum->reshard_count);
        myco_buf_u64(out, septum->first_offset);
        myco_buf_u8(out, septum->is_hidden);
        myco_buf_str(out, septum->reshard_error);
        myco_buf_u8(out, reshard != NULL);
        if (!reshard) continue;
        myco_buf_u8(out, (uint8_t)reshard->phase);
        myco_buf_u64(out, reshard->step_id);
        myco_buf_u64(out, reshard->copy_step);
        myco_buf_u64(out, reshard->hidden_septum);
        myco_buf_u64(out, reshard->offset_floor);
        myco_buf_u32(out, reshard->attempts);
        myco_buf_u32(out, reshard->shard_count);
        myco_buf_slice(out, myco_sharding_encoded_bytes(reshard->sharding));
        for (uint32_t i = 0; i < septum->options.shard_count; i++) {
            myco_buf_u8(out, reshard->reports[i].is_step_done);
            myco_buf_u8(out, reshard->reports[i].percent_done);
        }
    }
}

static void load_reshard(
    const struct myco_state *state, struct myco_septum_record *septum, struct myco_reader *in)
{
    myco__reshard_free(septum->reshard);
    struct myco_reshard *reshard = septum->reshard = myco_alloc(sizeof *reshard);
    reshard->phase = (enum myco_reshard_phase)myco_read_u8(in);
    reshard->step_id = myco_read_u64(in);
    reshard->copy_step = myco_read_u64(in);
    reshard->hidden_septum = myco_read_u64(in);
    reshard->offset_floor = myco_read_u64(in);
    reshard->attempts = myco_read_u32(in);
    reshard->shard_count = myco_read_u32(in);
    reshard->sharding = myco_sharding_read(in, reshard->shard_count);
    reshard->reports = myco_alloc(septum->options.shard_count * sizeof *reshard->reports);
    for (uint32_t i = 0; i < septum->options.shard_count; i++) {
        reshard->reports[i].is_step_done = myco_read_u8(in);
        reshard->reports[i].percent_done = myco_read_u8(in);
    }
    bool has_hidden =
        myco_state_septum(state, reshard->hidden_septum) && reshard->hidden_septum != septum->id;
    /* The conditions for starting need not hold any more: the septum may have gained a writer. */
    if (reshard->phase > MYCO_RESHARD_RETIRE || reshard->shard_count < 1 ||
        reshard->shard_count > MYCO_SHARDS_MAX || septum->options.stream ||
        (reshard->phase == MYCO_RESHARD_PREPARE ? reshard->hidden_septum != 0 : !has_hidden))
        in->failed = true;
}

void myco__reshard_load(struct myco_state *state, struct myco_reader *in)
{
    for (uint32_t septum_index = 0; septum_index < state->septum_count && !in->failed;
         septum_index++) {
        struct myco_septum_record *septum = state->septa[septum_index];
        septum->origin_id = myco_read_u64(in);
        septum->reshard_count = myco_read_u32(in);
        septum->first_offset = myco_read_u64(in);
        septum->is_hidden = myco_read_u8(in);
        myco_read_str(in, septum->reshard_error, sizeof septum->reshard_error);
        if (myco_read_u8(in)) load_reshard(state, septum, in);
    }
    for (uint32_t septum_index = 0; septum_index < state->septum_count; septum_index++)
        if (!myco_state_visible_septum(state, state->septa[septum_index]->id)) in->failed = true;
}
