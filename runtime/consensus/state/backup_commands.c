/* Applies the commands that bind a cluster to its object store and that restore one septum. */
#include "consensus/state/internal.h"

/* Body of the STORE command: u8 action, u64 incarnation. */
void myco_command_store(struct myco_buf *out, enum myco_store_action action, uint64_t incarnation)
{
    myco_buf_u8(out, (uint8_t)action);
    myco_buf_u64(out, incarnation);
}

/* The cluster may have given up later writes, so each shard moves to the new incarnation's offsets
 * with a new epoch. A shard that is loading or incomplete must keep its epoch. */
static void begin_shard_epochs(struct myco_state *state)
{
    MYCO_STATE_EACH_SHARD (at, state) {
        if (at.septum->is_hidden || !at.shard->set.primary || at.shard->from_store ||
            myco_shard_is_incomplete(at.shard))
            continue;
        myco__shard_next_epoch(state, at.septum, at.shard);
        at.shard->set.version++;
        if (state->events.on_shard) state->events.on_shard(at.septum, at.index, state->events.data);
    }
}

/* Adopts the incarnation under which the cluster took over the object store. The backup coordinator
 * gets a new epoch, so that its manifests sort after all others in that store. */
static int claim_store(struct myco__apply_context *apply, uint64_t incarnation)
{
    struct myco_state *state = apply->state;
    if (incarnation <= state->incarnation)
        return myco__reject(
            apply, MYCO_ECONFLICT, "another node took ownership of the object store first");
    state->incarnation = incarnation;
    state->store = (struct myco_store_ownership_record){
        .bound_incarnation = incarnation, .claimed_incarnation = incarnation};
    if (myco_state_feature(state, MYCO_FEATURE_RISING_VERSIONS)) begin_shard_epochs(state);
    struct myco_election_record *election = myco_state_election(state, "mycel");
    if (!election || !election->holder) return 0;
    election->epoch = myco__state_allocate_epoch(state);
    myco__notify_election(state, election);
    return 0;
}

int myco__apply_store_ownership(struct myco__apply_context *apply)
{
    struct myco_store_ownership_record *store = &apply->state->store;
    uint8_t action = myco_read_u8(&apply->in);
    uint64_t incarnation = myco_read_u64(&apply->in);
    if (!myco_read_done(&apply->in) || action > MYCO_STORE_RELEASE)
        return myco__reject(apply, MYCO_EINVAL, "malformed");
    if (action == MYCO_STORE_CLAIM) return claim_store(apply, incarnation);
    if (action == MYCO_STORE_RELEASE) {
        store->bound_incarnation = 0;
        store->is_detached = true;
    } else if (!store->bound_incarnation && !store->is_detached) {
        store->bound_incarnation = incarnation;
    }
    return 0;
}

static void write_source(struct myco_buf *out, const struct myco_septum_restore_source *source)
{
    myco_buf_u64(out, source->septum);
    myco_buf_u64(out, source->epoch);
    myco_buf_u64(out, source->sequence);
}

static void read_source(struct myco_reader *in, struct myco_septum_restore_source *source)
{
    source->septum = myco_read_u64(in);
    source->epoch = myco_read_u64(in);
    source->sequence = myco_read_u64(in);
}

/* Encodes SEPTUM_RESTORE: the body of SEPTUM_MAKE, the backup source, and the replaced septum's u64
 * ID. A sharding table (feature `sharding`) and a u32 reshard count (`reshard`) may follow. */
void myco_command_septum_restore(struct myco_buf *out, const char *name,
    const struct myco_septum_options *options, const struct myco_septum_restore_source *source,
    uint64_t replaced_id)
{
    myco_command_septum_create(out, name, options);
    write_source(out, source);
    myco_buf_u64(out, replaced_id);
}

int myco__apply_septum_restore(struct myco__apply_context *apply)
{
    struct myco_state *state = apply->state;
    char name[MYCO_STATE_NAME_MAX + 1];
    struct myco_septum_options options;
    struct myco_septum_restore_source source;
    myco__read_septum_definition(apply, name, &options);
    read_source(&apply->in, &source);
    uint64_t replaced_septum_id = myco_read_u64(&apply->in);
    struct myco_reader sharding = apply->in;
    bool has_sharding =
        myco_read_left(&sharding) && myco_state_feature(state, MYCO_FEATURE_SHARDING);
    if (has_sharding) myco_sharding_free(myco_sharding_read(&apply->in, options.shard_count));
    bool has_layout = myco_read_left(&apply->in) && myco_state_feature(state, MYCO_FEATURE_RESHARD);
    uint32_t reshard_count = has_layout ? myco_read_u32(&apply->in) : 0;
    if (!myco_read_done(&apply->in) || !myco__state_name_is_valid(name))
        return myco__reject(apply, MYCO_EINVAL,
            "a septum name must be 1 to 63 printable characters without spaces or '/'");
    /* Members of 0.4.0 reject this option as malformed, but accept all older ones. */
    if (options.fence_idle_ms && !myco_state_feature(state, MYCO_FEATURE_FORGET_NAMES))
        return myco__reject(apply, MYCO_EVERSION,
            "the septum's option 'fence_idle' is not available yet: upgrade all nodes, and see "
            "pulse features");
    struct myco_septum_record *replaced_septum = myco_state_septum_named(state, name);
    if ((replaced_septum ? replaced_septum->id : 0) != replaced_septum_id)
        return myco__reject(apply, MYCO_ECONFLICT,
            "a septum with this name was created or deleted during the restore; check its state "
            "and retry");
    if (!replaced_septum && state->septum_count >= MYCO_SEPTA_MAX)
        return myco__reject(apply, MYCO_ETOOBIG,
            "too many septa: a cluster can have 1,024 septa and streams. Delete some");
    /* The first epoch of each new shard reserves its offsets above this limit. */
    uint64_t offset_limit = 0;
    if (replaced_septum && myco_state_feature(state, MYCO_FEATURE_RISING_VERSIONS))
        offset_limit = myco__septum_highest_used_offset(state, replaced_septum);
    if (replaced_septum) myco__state_septum_remove(state, replaced_septum);
    struct myco_septum_record *septum = myco__state_septum_add(state, name, &options);
    septum->source = source;
    septum->reshard_count = reshard_count;
    if (has_sharding) septum->sharding = myco_sharding_read(&sharding, options.shard_count);
    for (uint32_t shard_index = 0; shard_index < options.shard_count; shard_index++) {
        septum->shards[shard_index].from_store = true;
        septum->shards[shard_index].set.offset_limit = offset_limit;
    }
    apply->result->value = septum->id;
    myco__notify_septum_changed(state, septum);
    return 0;
}

/* Saves the object store's ownership, and each septum's restore source, to a Raft snapshot. */
void myco__backup_save(const struct myco_state *state, struct myco_buf *out)
{
    myco_buf_u64(out, state->store.bound_incarnation);
    myco_buf_u64(out, state->store.claimed_incarnation);
    myco_buf_u8(out, state->store.is_detached);
    for (uint32_t i = 0; i < state->septum_count; i++) write_source(out, &state->septa[i]->source);
}

void myco__backup_load(struct myco_state *state, struct myco_reader *in)
{
    state->store.bound_incarnation = myco_read_u64(in);
    state->store.claimed_incarnation = myco_read_u64(in);
    state->store.is_detached = myco_read_u8(in);
    for (uint32_t i = 0; i < state->septum_count; i++) read_source(in, &state->septa[i]->source);
}

struct myco_state *myco_state_from_definitions(struct myco_slice definitions)
{
    struct myco_state *state = myco_state_new(&(struct myco_state_events){0});
    struct myco_buf command = {0};
    struct myco_command_result result;
    myco_command_begin(&command, MYCO_COMMAND_INIT, 0, 0, 0);
    myco_command_init(&command, 1, "", 0, 1, 0, 0, definitions);
    /* If the backup names features of a newer version, its septa are still listed. */
    (void)myco_state_apply(state, myco_buf_as_slice(&command), &result);
    myco_buf_free(&command);
    return state;
}
