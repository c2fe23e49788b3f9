/* Loading: a hypha that has no copy any more comes back from the object store, before anybody of it
 * is served. Sections are asked for one after the other; each is checked and taken in a little in
 * each turn of the loop, and so goes the whole into the journal: others are served meanwhile. */
#include <string.h>

#include "base/hash.h"
#include "core/hypha/copies.h"
#include "core/persist/persist.h"
#include "env/turn.h"

#define AT_ONCE  4
#define AGAIN_MS 500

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

static void end(struct persist_load *load)
{
    struct core_persist *persist = load->persist;
    myco_list_remove(&load->link);
    myco_buf_free(&load->bytes);
    myco_free(load);
    step_all(persist);
}

static void fail(struct persist_load *load, const char *what, const char *message)
{
    struct myco_core *core = load->persist->core;
    MYCO_METRIC_ADD(core->env->metrics, STORE_ERRORS, 1);
    MYCO_ERROR(core->env->log, "mycel",
        "a hypha can't be loaded from the object store, it is tried again",
        "septum=%llu hypha=%u what=%s error=\"%s\"", (unsigned long long)load->septum, load->hypha,
        what, message);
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

static const struct myco_manifest_hypha *source_of(struct persist_load *load)
{
    const struct myco_manifest *source = &load->persist->source;
    for (uint32_t i = 0; i < source->hypha_count; i++)
        if (source->hyphae[i].septum == load->septum && source->hyphae[i].hypha == load->hypha)
            return &source->hyphae[i];
    return NULL;
}

/* Offsets of this incarnation start far above any that a lost one can have used, also those that no
 * manifest knows: versions never repeat. */
static uint64_t restored_offset(uint64_t incarnation, const struct myco_manifest_hypha *hypha)
{
    uint64_t to = hypha && hypha->section_count ? hypha->sections[hypha->section_count - 1].to : 0;
    uint64_t after = (to | UINT32_MAX) + 1, floor = (incarnation & 0xfffff) << 40;
    return after > floor ? after : floor;
}

/* ── the work of this node ── */

static void step(struct persist_load *load);

static void restore_some(struct persist_load *load, struct core_hypha *copy)
{
    struct myco_err err = {0};
    uint64_t offset = restored_offset(copy->core->state->incarnation, source_of(load));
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
    const struct myco_section *section = &source_of(load)->sections[load->section];
    struct myco_slice bytes = myco_buf_as_slice(&load->bytes);
    struct myco_err err = {0};
    if (load->summed < bytes.size) {
        size_t left = bytes.size - load->summed;
        if (left > MYCO_TURN_SIZE) left = MYCO_TURN_SIZE;
        load->crc = myco_crc32c(load->crc, load->bytes.data + load->summed, left);
        load->summed += left;
    } else if (bytes.size != section->size || load->crc != section->crc) {
        fail(load, "section", "the checksum does not match the manifest's: the object is damaged");
    } else if (myco_hypha_import_some(copy->hypha, bytes, &load->taken, MYCO_TURN_PIECE, &err)) {
        fail(load, "import", err.message);
    } else if (load->taken == bytes.size) {
        myco_buf_free(&load->bytes);
        load->section++;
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
        fail(load, "section", status ? message : "the object ends before it");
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
    const struct myco_manifest_hypha *hypha = source_of(load);
    load->busy = true;
    if (!hypha || load->section >= hypha->section_count) {
        begin_work(load);
        return;
    }
    const struct myco_section *section = &hypha->sections[load->section];
    persist->store->ops->get(persist->store, persist->source.objects[section->object].key,
        section->at, section->size, got_section, load);
}

static void got_manifest(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct core_persist *persist = data;
    struct myco_core *core = persist->core;
    struct myco_err err = {0};
    if (status == MYCO_ECANCELED) return;
    persist->manifest_asked = false;
    if (!status && myco_manifest_decode(&persist->source, myco_buf_as_slice(bytes), &err) == 0) {
        persist->source_read = true;
        step_all(persist);
        return;
    }
    MYCO_ERROR(core->env->log, "mycel", "the manifest to restore from can't be read",
        "error=\"%s\"", status ? message : err.message);
}

static void step_all(struct core_persist *persist)
{
    struct myco_core *core = persist->core;
    if (!persist->source_read) {
        if (persist->manifest_asked || myco_list_empty(&persist->loads)) return;
        char key[64];
        myco_manifest_key(
            key, core->state->restored_from_epoch, core->state->restored_from_sequence);
        persist->manifest_asked = true;
        persist->store->ops->get(persist->store, key, 0, 0, got_manifest, persist);
        return;
    }
    uint64_t now = myco_now_ms(core->env);
    uint32_t busy = 0;
    MYCO_LIST_EACH (item, &persist->loads)
        busy += MYCO_CONTAINER(item, struct persist_load, link)->busy;
    for (struct myco_list *item = persist->loads.next; item != &persist->loads && busy < AT_ONCE;
         item = item->next) {
        struct persist_load *load = MYCO_CONTAINER(item, struct persist_load, link);
        if (load->busy || now < load->again_ms) continue;
        busy++;
        bool there = copy_of(load) != NULL;
        step(load);
        if (!there) return; /* it ended, and the others were looked at */
    }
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
        .hypha = copy->index};
    myco_list_append(&persist->loads, &load->link);
    step_all(persist);
}

void persist_loads_tick(struct core_persist *persist)
{
    core_persist_durable(persist);
    step_all(persist);
}

void persist_loads_close(struct core_persist *persist)
{
    struct myco_list *item;
    myco_defer_cancel(&persist->loading);
    while ((item = myco_list_pop(&persist->loads))) {
        struct persist_load *load = MYCO_CONTAINER(item, struct persist_load, link);
        myco_buf_free(&load->bytes);
        myco_free(load);
    }
    myco_manifest_free(&persist->source);
}
