/* Tracks the size and load of each shard on the leader. See shard_load.h. */
#include "consensus/leader/shard_load.h"

#include "base/mem.h"
#include "consensus/leader/controller.h"

#define NEW_SAMPLE_WEIGHT 0.25 /* The weight of a new sample in the moving average of the load. */

struct shard_load {
    bool is_measured;
    double bytes, load;
};

struct septum_load {
    uint32_t shard_count;
    struct shard_load shards[];
};

struct member_load {
    double bytes, load;
    uint64_t replicas, primaries;
};

void myco_shard_sample_write(struct myco_buf *report, const struct myco_shard_sample *sample)
{
    myco_buf_u64(report, sample->septum);
    myco_buf_u32(report, sample->index);
    myco_buf_u64(report, sample->bytes);
    myco_buf_u64(report, sample->ops_per_1000_s);
}

static void record_sample(
    struct myco_controller *controller, uint64_t from, const struct myco_shard_sample *sample)
{
    const struct myco_septum_record *septum =
        myco_state_septum(controller->options.state, sample->septum);
    if (!septum || sample->index >= septum->options.shard_count ||
        septum->shards[sample->index].set.primary != from)
        return;
    struct septum_load *measured = myco_map_get(&controller->load.septum_loads, septum->id);
    if (!measured || measured->shard_count != septum->options.shard_count) {
        measured =
            myco_alloc(sizeof *measured + septum->options.shard_count * sizeof *measured->shards);
        measured->shard_count = septum->options.shard_count;
        myco_free(myco_map_put(&controller->load.septum_loads, septum->id, measured));
    }
    struct shard_load *shard = &measured->shards[sample->index];
    double ops_per_s = (double)sample->ops_per_1000_s / 1000;
    if (shard->is_measured) ops_per_s = shard->load + NEW_SAMPLE_WEIGHT * (ops_per_s - shard->load);
    *shard =
        (struct shard_load){.is_measured = true, .bytes = (double)sample->bytes, .load = ops_per_s};
}

static bool policy_wants_load(const struct myco_controller *controller)
{
    return controller->options.placement_traits && controller->options.placement_traits->measure_ms;
}

void myco_controller_receive_load(
    struct myco_controller *controller, uint64_t from, struct myco_slice report)
{
    if (!policy_wants_load(controller) || !myco_raft_log_can_grant_leases(controller->options.log))
        return;
    struct myco_reader in = myco_reader(report.data, report.size);
    while (myco_read_left(&in) && !in.failed) {
        struct myco_shard_sample sample;
        sample.septum = myco_read_u64(&in);
        sample.index = myco_read_u32(&in);
        sample.bytes = myco_read_u64(&in);
        sample.ops_per_1000_s = myco_read_u64(&in);
        if (!in.failed) record_sample(controller, from, &sample);
    }
    controller->load.are_totals_current = false;
}

static struct shard_load get_shard_load(const struct septum_load *measured, uint32_t index)
{
    return measured && index < measured->shard_count ? measured->shards[index]
                                                     : (struct shard_load){0};
}

/* Adds each shard's load to the nodes assigned to it, so a move in progress counts as done. */
static void add_septum(struct myco_controller *controller, const struct myco_septum_record *septum)
{
    struct myco_shard_load_stats *load = &controller->load;
    const struct septum_load *measured = myco_map_get(&load->septum_loads, septum->id);
    for (uint32_t shard_index = 0; shard_index < septum->options.shard_count; shard_index++) {
        const struct myco_shard_record *record = &septum->shards[shard_index];
        struct shard_load shard = get_shard_load(measured, shard_index);
        if (!shard.is_measured && load->all_shards_measured &&
            myco__controller_is_present(controller, record->set.primary))
            load->all_shards_measured = false;
        for (uint8_t i = 0; i < record->target_count; i++) {
            struct member_load *totals =
                myco_map_ensure(&load->members, record->target_nodes[i], sizeof *totals);
            totals->bytes += shard.bytes;
            totals->replicas++;
            if (i > 0) continue;
            totals->load += shard.load;
            totals->primaries++;
        }
    }
}

static void drop_deleted_septa(struct myco_controller *controller)
{
    MYCO_MAP_EACH_KEY (id, &controller->load.septum_loads)
        if (!myco_state_septum(controller->options.state, id))
            myco_free(myco_map_del(&controller->load.septum_loads, id));
}

bool myco__load_update_totals(struct myco_controller *controller)
{
    struct myco_shard_load_stats *load = &controller->load;
    const struct myco_state *state = controller->options.state;
    if (!policy_wants_load(controller)) {
        myco__load_clear(controller);
        return false;
    }
    if (load->are_totals_current) return load->all_shards_measured;
    drop_deleted_septa(controller);
    myco_map_free_with_values(&load->members);
    load->are_totals_current = load->all_shards_measured = true;
    for (uint32_t septum_index = 0; septum_index < state->septum_count; septum_index++)
        add_septum(controller, state->septa[septum_index]);
    return load->all_shards_measured;
}

static void pack_measurements(msgpack_packer *pack, double bytes, double load)
{
    myco_pack_key_u64(pack, "bytes", bytes < 0x1p62 ? (uint64_t)bytes : UINT64_C(1) << 62);
    myco_pack_str(pack, "load");
    msgpack_pack_double(pack, load);
}

void myco__load_pack_member(
    msgpack_packer *pack, const struct myco_controller *controller, uint64_t id)
{
    const struct member_load *found = myco_map_get(&controller->load.members, id);
    struct member_load totals = found ? *found : (struct member_load){0};
    pack_measurements(pack, totals.bytes, totals.load);
    myco_pack_key_u64(pack, "copies", totals.replicas);
    myco_pack_key_u64(pack, "primaries", totals.primaries);
}

void myco__load_pack_shards(msgpack_packer *pack, const struct myco_controller *controller,
    const struct myco_septum_record *septum)
{
    const struct septum_load *measured = myco_map_get(&controller->load.septum_loads, septum->id);
    msgpack_pack_array(pack, septum->options.shard_count);
    for (uint32_t shard_index = 0; shard_index < septum->options.shard_count; shard_index++) {
        struct shard_load shard = get_shard_load(measured, shard_index);
        msgpack_pack_map(pack, 2);
        pack_measurements(pack, shard.bytes, shard.load);
    }
}

void myco__load_clear(struct myco_controller *controller)
{
    myco_map_free_with_values(&controller->load.septum_loads);
    myco_map_free_with_values(&controller->load.members);
    controller->load.are_totals_current = false;
}
