/* Loading: a hypha that has no copy any more comes back from the object store, before anybody of it
 * is served. Sections are asked for one after the other; each is checked and taken in a little in
 * each turn of the loop, and so goes the whole into the journal: others are served meanwhile. */
#include <stdio.h>
#include <string.h>

#include "base/hash.h"
#include "base/parse_units.h"
#include "consensus/state/policy_docs.h"
#include "core/backup/backup.h"
#include "core/backup/manifest_source.h"
#include "core/shards/replicas.h"
#include "env/time_slice.h"

#define AT_ONCE  4
#define AGAIN_MS 500

/* A section of the shard, and the key of the object that holds it. */
struct part {
    struct myco_section section;
    char *key;
};

struct persist_load {
    struct myco_list link;
    struct core_persist *persist;
    uint64_t stream, epoch; /* of the copy; the set's epoch that this load is for */
    uint64_t septum;
    uint32_t hypha, section;
    bool busy;     /* asked the store, has work here, or waits for the disk */
    bool works;    /* the second */
    bool restored; /* the third */
    uint64_t again_ms;
    /* The manifest to load from. After an accepted loss it is the newest one (epoch 0), which must
     * be read after the load began. */
    struct myco_septum_source source;
    bool awaits_manifest, has_parts;
    struct part *parts;
    uint32_t part_count;
    char failure[160]; /* Why the last attempt failed, or empty. */
    /* a section that came */
    struct myco_buf bytes;
    size_t summed, taken;
    uint32_t crc;
};

static void step_all(struct core_persist *persist);

static struct core_hypha *copy_of(struct persist_load *load)
{
    struct core_hypha *copy = myco_map_get(&load->persist->core->copies->all, load->stream);
    return copy && copy->loading_epoch == load->epoch ? copy : NULL;
}

static void forget_parts(struct persist_load *load)
{
    for (uint32_t i = 0; i < load->part_count; i++) myco_free(load->parts[i].key);
    myco_free(load->parts);
    load->parts = NULL;
    load->part_count = load->section = 0;
    load->has_parts = false;
}

static void free_load(struct persist_load *load)
{
    myco_list_remove(&load->link);
    forget_parts(load);
    myco_buf_free(&load->bytes);
    myco_free(load);
}

static void end(struct persist_load *load)
{
    struct core_persist *persist = load->persist;
    free_load(load);
    step_all(persist);
}

static void fail(struct persist_load *load, const char *what, const char *message)
{
    struct myco_core *core = load->persist->core;
    MYCO_METRIC_ADD(core->env->metrics, STORE_ERRORS, 1);
    if (strncmp(load->failure, message, sizeof load->failure - 1) != 0)
        MYCO_ERROR(core->env->log, "mycel", "cannot load a shard from the object store; retrying",
            "septum=%llu hypha=%u what=%s error=\"%s\"", (unsigned long long)load->septum,
            load->hypha, what, message);
    myco_text_copy(load->failure, sizeof load->failure, message);
    load->again_ms = myco_now_ms(core->env) + AGAIN_MS;
    load->busy = load->works = false;
    myco_buf_free(&load->bytes);
}

/* Compared with the set as it is now: when that changes meanwhile, it is said again. */
static void say_loaded(struct core_hypha *copy)
{
    struct myco_core *core = copy->core;
    const struct myco_septum_record *septum = myco_state_septum(core->state, copy->septum);
    const struct myco_set *set = &septum->hyphae[copy->index].set;
    struct myco_buf body = {0};
    myco_command_set(&body, MYCO_SET_LOADED, copy->septum, copy->index, set->epoch, set->version,
        core->identity.id, core->identity.generation);
    myco_commands_submit(core->commands, MYCO_COMMAND_SETS, &body, 30000, NULL, NULL);
}

/* Or one whose copy went while it waited for the disk: it would keep others waiting for ever. */
static struct persist_load *first_restored(struct core_persist *persist)
{
    MYCO_LIST_EACH (item, &persist->loads) {
        struct persist_load *load = MYCO_CONTAINER(item, struct persist_load, link);
        struct core_hypha *copy = copy_of(load);
        if (load->restored && (!copy || myco_hypha_restored(copy->hypha))) return load;
    }
    return NULL;
}

/* Durable here: says so, and the set may serve. */
void core_persist_durable(struct core_persist *persist)
{
    struct persist_load *load;
    while ((load = first_restored(persist))) {
        struct core_hypha *copy = copy_of(load);
        if (copy) {
            copy->loading_epoch = 0;
            copy->loaded_epoch = load->epoch;
            say_loaded(copy);
        }
        end(load);
    }
}

/* Offsets of this incarnation start far above any that a lost one can have used, also those that no
 * manifest knows: versions never repeat. */
static uint64_t restored_offset(const struct persist_load *load)
{
    const struct myco_state *state = load->persist->core->state;
    uint64_t to = load->part_count ? load->parts[load->part_count - 1].section.to : 0;
    uint64_t after = (to | UINT32_MAX) + 1;
    uint64_t floor = myco_state_septum(state, load->septum)->hyphae[load->hypha].set.floor;
    if (!floor) floor = myco_incarnation_offset(state->incarnation);
    return after > floor ? after : floor;
}

/* ── the work of this node ── */

static void step(struct persist_load *load);

static void restore_some(struct persist_load *load, struct core_hypha *copy)
{
    struct myco_err err = {0};
    uint64_t offset = restored_offset(load);
    bool whole;
    if (myco_hypha_restore_some(copy->hypha, offset, MYCO_TURN_SIZE, &whole, &err)) {
        fail(load, "restore", err.message);
        return;
    }
    load->works = !whole;
    load->restored = whole;
}

/* The checksum first: what is damaged leaves the hypha as it was. */
static void take_some(struct persist_load *load, struct core_hypha *copy)
{
    const struct myco_section *section = &load->parts[load->section].section;
    struct myco_slice bytes = myco_buf_as_slice(&load->bytes);
    struct myco_err err = {0};
    if (load->summed < bytes.size) {
        size_t left = bytes.size - load->summed;
        if (left > MYCO_TURN_SIZE) left = MYCO_TURN_SIZE;
        load->crc = myco_crc32c(load->crc, load->bytes.data + load->summed, left);
        load->summed += left;
    } else if (bytes.size != section->size || load->crc != section->crc) {
        fail(load, "section", "the object is corrupted: its checksum does not match the manifest");
    } else if (myco_hypha_import_some(copy->hypha, bytes, &load->taken, MYCO_TURN_PIECE, &err)) {
        fail(load, "import", err.message);
    } else if (load->taken == bytes.size) {
        myco_buf_free(&load->bytes);
        load->section++;
        load->failure[0] = '\0';
        load->works = false;
        step(load);
    }
}

static struct persist_load *first_that_works(struct core_persist *persist)
{
    MYCO_LIST_EACH (item, &persist->loads) {
        struct persist_load *load = MYCO_CONTAINER(item, struct persist_load, link);
        if (load->works) return load;
    }
    return NULL;
}

static void work(void *data)
{
    struct core_persist *persist = data;
    struct myco_env *env = persist->core->env;
    struct persist_load *load;
    uint64_t began_ns = myco_now_ns(env);
    for (size_t done = 0; !myco_turn_over(env, began_ns, done); done += MYCO_TURN_PIECE) {
        load = first_that_works(persist);
        struct core_hypha *copy = load ? copy_of(load) : NULL;
        if (!load) break;
        if (!copy)
            end(load);
        else if (load->bytes.size)
            take_some(load, copy);
        else
            restore_some(load, copy);
    }
    core_persist_durable(persist); /* a cache has no journal to wait for */
    if (first_that_works(persist)) myco_defer(env, &persist->loading, work, persist);
}

static void begin_work(struct persist_load *load)
{
    load->works = true;
    myco_defer(load->persist->core->env, &load->persist->loading, work, load->persist);
}

/* ── what the store is asked for ── */

static void got_section(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct persist_load *load = data;
    if (status == MYCO_ECANCELED) return;
    if (!copy_of(load)) {
        end(load);
    } else if (status || !bytes->size) {
        char failure[sizeof load->failure];
        snprintf(failure, sizeof failure, "%.60s: %.90s", load->parts[load->section].key,
            status ? message : "the object is too short for the data that the manifest lists");
        fail(load, "section", failure);
        if (status == MYCO_ENOTFOUND && !load->source.epoch) forget_parts(load);
    } else {
        myco_buf_move(&load->bytes, bytes);
        load->summed = load->taken = load->crc = 0;
        begin_work(load);
    }
}

static void step(struct persist_load *load)
{
    struct core_persist *persist = load->persist;
    if (!copy_of(load)) {
        end(load);
        return;
    }
    load->busy = true;
    if (load->section >= load->part_count) {
        begin_work(load);
        return;
    }
    const struct part *part = &load->parts[load->section];
    persist->store->ops->get(
        persist->store, part->key, part->section.at, part->section.size, got_section, load);
}

static void take_parts(struct persist_load *load, const struct myco_manifest *manifest)
{
    const struct myco_manifest_hypha *shard =
        manifest ? persist_manifest_shard(manifest, load->source.septum, load->hypha) : NULL;
    if (!load->source.epoch &&
        !(shard && persist_manifest_is_ours(load->persist->core, manifest))) {
        fail(load, "manifest",
            "the newest backup manifest does not list the shard, or belongs to another cluster");
        return;
    }
    if (manifest && persist_manifest_awaits(manifest, load->source.septum, load->hypha)) {
        fail(load, "manifest",
            "the restore point is incomplete: the shard had not been uploaded yet. "
            "Restore another point with `mycorrizal restore --at TIME`");
        return;
    }
    load->has_parts = true;
    load->part_count = shard ? shard->section_count : 0;
    load->parts = myco_alloc((load->part_count + 1) * sizeof *load->parts);
    for (uint32_t i = 0; i < load->part_count; i++) {
        const struct myco_section *section = &shard->sections[i];
        load->parts[i] =
            (struct part){*section, myco_strdup(manifest->objects[section->object].key)};
    }
}

static void got_manifest(
    int status, const char *message, struct myco_manifest *manifest, void *data)
{
    struct core_persist *persist = data;
    if (status == MYCO_ECANCELED) return;
    persist->manifest_asked = false;
    MYCO_LIST_EACH (item, &persist->loads) {
        struct persist_load *load = MYCO_CONTAINER(item, struct persist_load, link);
        if (!load->awaits_manifest) continue;
        load->awaits_manifest = false;
        if (status)
            fail(load, "manifest", message);
        else
            take_parts(load, manifest);
    }
    step_all(persist);
}

/* Reads one manifest at a time, for all loads that need it. */
static void read_manifest(struct core_persist *persist, uint64_t now)
{
    const struct myco_septum_source *source = NULL;
    if (persist->manifest_asked) return;
    MYCO_LIST_EACH (item, &persist->loads) {
        struct persist_load *load = MYCO_CONTAINER(item, struct persist_load, link);
        if (load->has_parts || now < load->again_ms) continue;
        /* A copy of the store would have an outdated newest manifest. */
        if (!load->source.epoch && !core_store_usable(persist->core)) continue;
        if (!source) source = &load->source;
        load->awaits_manifest =
            load->source.epoch == source->epoch && load->source.sequence == source->sequence;
    }
    if (!source) return;
    persist->manifest_asked = true;
    persist_source_read(persist->core, source->epoch, source->sequence, got_manifest, persist);
}

static void step_all(struct core_persist *persist)
{
    uint64_t now = myco_now_ms(persist->core->env);
    read_manifest(persist, now);
    uint32_t busy = 0;
    MYCO_LIST_EACH (item, &persist->loads)
        busy += MYCO_CONTAINER(item, struct persist_load, link)->busy;
    for (struct myco_list *item = persist->loads.next; item != &persist->loads && busy < AT_ONCE;
         item = item->next) {
        struct persist_load *load = MYCO_CONTAINER(item, struct persist_load, link);
        bool there = copy_of(load) != NULL;
        if (load->busy || (there && (!load->has_parts || now < load->again_ms))) continue;
        busy++;
        step(load);
        if (!there) return; /* it ended, and the others were looked at */
    }
}

static struct myco_septum_source source_of(
    const struct myco_state *state, const struct myco_septum_record *septum, uint32_t hypha)
{
    if (septum->hyphae[hypha].set.floor) return (struct myco_septum_source){.septum = septum->id};
    if (septum->source.septum) return septum->source;
    return (struct myco_septum_source){
        septum->id, state->restored_from_epoch, state->restored_from_sequence};
}

void core_persist_load(struct myco_core *core, struct core_hypha *copy)
{
    struct core_persist *persist = core->persist;
    const struct myco_septum_record *septum = myco_state_septum(core->state, copy->septum);
    uint64_t epoch = septum->hyphae[copy->index].set.epoch;
    if (!persist->store) {
        MYCO_ERROR(core->env->log, "mycel",
            "this node has no object store to restore from: start it with --store", "septum=%s",
            septum->name);
        return;
    }
    if (copy->loading_epoch == epoch) return;
    if (copy->loaded_epoch) { /* whole, whoever is named since: nobody has written anything */
        say_loaded(copy);
        return;
    }
    copy->loading_epoch = epoch;
    struct persist_load *load = myco_alloc(sizeof *load);
    *load = (struct persist_load){.persist = persist,
        .stream = copy->stream,
        .epoch = epoch,
        .septum = copy->septum,
        .hypha = copy->index,
        .source = source_of(core->state, septum, copy->index)};
    myco_list_append(&persist->loads, &load->link);
    step_all(persist);
}

static uint32_t count_failing(struct core_persist *persist)
{
    uint32_t count = 0;
    MYCO_LIST_EACH (item, &persist->loads) {
        struct persist_load *load = MYCO_CONTAINER(item, struct persist_load, link);
        count += load->failure[0] && copy_of(load);
    }
    return count;
}

void persist_pack_failing_loads(struct core_persist *persist, msgpack_packer *pack)
{
    msgpack_pack_array(pack, count_failing(persist));
    MYCO_LIST_EACH (item, &persist->loads) {
        struct persist_load *load = MYCO_CONTAINER(item, struct persist_load, link);
        if (!load->failure[0] || !copy_of(load)) continue;
        msgpack_pack_map(pack, 3);
        myco_pack_key_str(
            pack, "septum", myco_state_septum(persist->core->state, load->septum)->name);
        myco_pack_key_u64(pack, "hypha", load->hypha);
        myco_pack_key_str(pack, "error", load->failure);
    }
}

const char *persist_loading_septum(const struct myco_core *core)
{
    for (uint32_t s = 0; s < core->state->septum_count; s++) {
        const struct myco_septum_record *septum = core->state->septa[s];
        for (uint32_t h = 0; h < septum->options.hyphae; h++)
            if (septum->hyphae[h].from_store) return septum->name;
    }
    return NULL;
}

void persist_loads_tick(struct core_persist *persist)
{
    core_persist_durable(persist);
    step_all(persist);
    MYCO_METRIC_SET(persist->core->env->metrics, STORE_LOADS_FAILING, count_failing(persist));
}

void persist_loads_close(struct core_persist *persist)
{
    myco_defer_cancel(&persist->loading);
    while (!myco_list_empty(&persist->loads))
        free_load(MYCO_CONTAINER(persist->loads.next, struct persist_load, link));
}
