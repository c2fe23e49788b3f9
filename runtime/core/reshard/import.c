/* Writes the keys and fences of an old shard to a new shard, with their versions. */
#include "core/reshard/reshard.h"
#include "core/serve/serve.h"

_Static_assert(MYCO_FENCES_MAX <= MYCO_GROUP_MAX,
    "the maximum number of fencing tokens in a shard must fit into one request");

/* Returns the number of entries, or 0 if they are malformed. */
static size_t read_entries(struct myco_slice entries, struct myco_write *writes)
{
    struct myco_reader in = myco_reader(entries.data, entries.size);
    size_t count = 0;
    while (myco_read_left(&in) && !in.bad && count < MYCO_GROUP_MAX) {
        struct myco_write *write = &writes[count++];
        uint8_t op = myco_read_u8(&in);
        write->cache_only = op & CORE_IMPORT_LOADED;
        op &= (uint8_t)~CORE_IMPORT_LOADED;
        write->op = (enum myco_op)op;
        write->version = myco_read_u64(&in);
        write->expires_ms = myco_read_u64(&in);
        write->key = myco_read_slice(&in);
        write->value = myco_read_slice(&in);
        if (op > MYCO_OP_EDIT) in.bad = true;
    }
    return myco_read_done(&in) ? count : 0;
}

/* A plain NOOP commits after everything before it, so its answer stands for all of that. */
static int write_barrier(struct core_hypha *copy, uint64_t number)
{
    return myco_hypha_write(copy->hypha, &(struct myco_write){.op = MYCO_OP_NOOP}, number);
}

static int write_entries(
    struct core_hypha *copy, const struct myco_write *writes, size_t count, uint64_t number)
{
    if (writes[0].op != MYCO_OP_NOOP)
        return myco_hypha_write_group(copy->hypha, writes, count, number);
    for (size_t i = 0; i < count; i++) {
        struct myco_write fence = {
            .op = MYCO_OP_NOOP, .fence = writes[i].key, .fence_epoch = writes[i].version};
        int rc = myco_hypha_write(copy->hypha, &fence, 0);
        if (rc) return rc;
    }
    return write_barrier(copy, number);
}

int core_serve_import(struct core_hypha *copy, struct myco_slice head, struct myco_slice entries,
    const struct core_token *token)
{
    struct myco_core *core = copy->core;
    const struct myco_septum_record *old = myco_state_septum_current(core->state, copy->septum);
    struct myco_reader in = myco_reader(head.data, head.size);
    uint32_t source = myco_read_u32(&in);
    uint64_t round = myco_read_u64(&in), time_ms = myco_read_u64(&in);
    /* After the switch, a late request must not overwrite what clients have written. */
    if (!old || old->id == copy->septum || !old->reshard ||
        old->reshard->phase == MYCO_RESHARD_RETIRE)
        return MYCO_EUNAVAILABLE;
    if (!myco_read_done(&in) || source >= old->options.hyphae) return MYCO_EPROTO;
    if (!core_memory_fits(core, entries.size)) return MYCO_ENOMEM;
    if (!copy->imported_rounds)
        copy->imported_rounds = myco_alloc(old->options.hyphae * sizeof *copy->imported_rounds);
    struct myco_write *writes = myco_alloc(MYCO_GROUP_MAX * sizeof *writes);
    size_t count = read_entries(entries, writes);
    uint64_t number = ++core->serve->next_token;
    bool is_new = round > copy->imported_rounds[source];
    if (token->number) *token->number = number;
    myco_map_put(&core->serve->tokens, number, myco_memdup(token, sizeof *token));
    myco_hypha_advance_time(copy->hypha, time_ms);
    int rc = !count   ? MYCO_EPROTO
             : is_new ? write_entries(copy, writes, count, number)
                      : write_barrier(copy, number);
    if (rc) myco_free(myco_map_del(&core->serve->tokens, number));
    if (!rc && is_new) copy->imported_rounds[source] = round;
    myco_free(writes);
    return rc;
}
