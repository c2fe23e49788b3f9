/* Segments that are being read: a few objects of the store, in memory for as long as somebody reads
 * from them. Who needs a message of one that is not here gets CORE_LATER, and is looked after again
 * when it came. */
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/parse_units.h"
#include "core/backup/backup.h"
#include "core/shards/replicas.h"
#include "core/stream/indexing.h"

#define LOADED_MAX  8
#define LOADING_MAX 4 /* at once: what came stays until it was read from */
#define UNUSED_MS   10000
#define AGAIN_MS    500 /* after a failure, doubled by each */
#define AGAIN_MAX   30000
#define LOST_READS  2 /* One bad read can be a fault of the transfer. */

struct loaded {
    struct myco_list link; /* used longest ago first */
    struct myco_core *core;
    uint64_t septum, first, last, used_ms;
    uint32_t index, crc;
    unsigned again_ms;  /* after it failed */
    unsigned bad_reads; /* Consecutive reads that found the object missing or corrupted. */
    unsigned failures;  /* Consecutive reads that failed for any reason. */
    char error[96];     /* The reason for the last of them. */
    bool loading;
    struct myco_buf bytes;
    uint32_t *places; /* NULL: not there yet */
    char name[MYCO_SEGMENT_NAME_SIZE];
};

static void forget(struct loaded *loaded)
{
    loaded->core->streams->loaded_count--;
    myco_list_remove(&loaded->link);
    myco_buf_free(&loaded->bytes);
    myco_free(loaded->places);
    myco_free(loaded);
}

void core_tier_tick(struct myco_core *core)
{
    uint64_t now = myco_now_ms(core->env);
    MYCO_LIST_EACH (item, &core->streams->loaded) {
        struct loaded *loaded = MYCO_CONTAINER(item, struct loaded, link);
        unsigned kept_ms = UNUSED_MS + loaded->again_ms;
        if (!loaded->loading && loaded->used_ms + kept_ms <= now) forget(loaded);
    }
}

void core_tier_close(struct myco_core *core)
{
    MYCO_LIST_EACH (item, &core->streams->loaded) forget(MYCO_CONTAINER(item, struct loaded, link));
}

/* ── loading ── */

static int take(struct loaded *loaded, struct myco_buf *bytes)
{
    if (myco_crc32c(0, bytes->data, bytes->size) != loaded->crc) return MYCO_ECORRUPT;
    loaded->places = myco_segment_index(myco_buf_as_slice(bytes), loaded->first, loaded->last);
    if (!loaded->places) return MYCO_ECORRUPT;
    myco_buf_move(&loaded->bytes, bytes);
    return 0;
}

static void got(int status, const char *message, struct myco_buf *bytes, void *data)
{
    struct loaded *loaded = data;
    struct myco_core *core = loaded->core;
    loaded->loading = false;
    if (status == MYCO_ECANCELED) return;
    core->streams->loading_count--;
    loaded->used_ms = myco_now_ms(core->env);
    if (!status) status = take(loaded, bytes), message = "the segment has a wrong checksum";
    bool is_bad = status == MYCO_ENOTFOUND || status == MYCO_ECORRUPT;
    loaded->bad_reads = is_bad ? loaded->bad_reads + 1 : 0;
    loaded->failures = status ? loaded->failures + 1 : 0;
    if (status) {
        myco_text_copy(loaded->error, sizeof loaded->error,
            message && *message ? message : myco_strerror(status));
        loaded->again_ms = loaded->again_ms ? loaded->again_ms * 2 : AGAIN_MS;
        if (loaded->again_ms > AGAIN_MAX) loaded->again_ms = AGAIN_MAX;
        MYCO_METRIC_ADD(core->env->metrics, STORE_ERRORS, 1);
        MYCO_ERROR(core->env->log, "cytoplasm",
            "cannot read a stream's old messages from the object store; readers wait while the "
            "node retries",
            "object=%s error=\"%s\" again_in_ms=%u", loaded->name, message, loaded->again_ms);
        if (loaded->failures < LOST_READS) return;
    } else {
        MYCO_METRIC_ADD(core->env->metrics, STREAM_LOADS, 1);
    }
    struct core_hypha *copy = core_hypha_find(core, loaded->septum, loaded->index);
    if (!copy || !copy->part) return;
    core_index_resume(copy->part);
    core_asked_due(copy->part);
}

static void load(struct loaded *loaded)
{
    struct myco_object *store = core_persist_store(loaded->core);
    if (!store || loaded->core->streams->loading_count >= LOADING_MAX) return;
    loaded->loading = true;
    loaded->core->streams->loading_count++;
    store->ops->get(store, loaded->name, 0, 0, got, loaded);
}

static struct loaded *add(const struct core_part *part, const struct myco_segment *segment)
{
    struct myco_core *core = part->copy->core;
    if (core->streams->loading_count >= LOADING_MAX) return NULL;
    MYCO_LIST_EACH (item, &core->streams->loaded) {
        struct loaded *oldest = MYCO_CONTAINER(item, struct loaded, link);
        if (core->streams->loaded_count < LOADED_MAX) break;
        if (!oldest->loading) forget(oldest);
    }
    struct loaded *loaded = myco_alloc(sizeof *loaded);
    *loaded = (struct loaded){.core = core,
        .septum = part->copy->septum,
        .index = part->copy->index,
        .first = segment->first,
        .last = segment->last,
        .crc = segment->crc};
    myco_text_copy(loaded->name, sizeof loaded->name, segment->name);
    myco_list_append(&core->streams->loaded, &loaded->link);
    core->streams->loaded_count++;
    load(loaded);
    return loaded;
}

static struct loaded *find(struct myco_core *core, const char *name)
{
    MYCO_LIST_EACH (item, &core->streams->loaded) {
        struct loaded *loaded = MYCO_CONTAINER(item, struct loaded, link);
        if (strcmp(loaded->name, name) == 0) return loaded;
    }
    return NULL;
}

int core_tier_lost(const struct core_part *part, uint64_t offset, struct myco_err *err)
{
    const struct myco_segment *segment = core_tier_segment(part, offset);
    const struct loaded *loaded = segment ? find(part->copy->core, segment->name) : NULL;
    if (!loaded || loaded->loading || loaded->bad_reads < LOST_READS) return 0;
    return myco_err(err, MYCO_ECORRUPT,
        "cannot read messages %llu to %llu of partition %u: the object store has lost or corrupted "
        "%s. Put the object back, or trim the stream",
        (unsigned long long)segment->first, (unsigned long long)segment->last, part->copy->index,
        segment->name);
}

int core_tier_obstacle(const struct core_part *part, uint64_t offset, struct myco_err *err)
{
    if (core_tier_lost(part, offset, err)) return err->code;
    const struct myco_segment *segment = core_tier_segment(part, offset);
    const struct loaded *loaded = segment ? find(part->copy->core, segment->name) : NULL;
    bool fails = loaded && !loaded->loading && loaded->failures >= LOST_READS;
    return myco_err(err, fails ? MYCO_EIO : MYCO_EBUSY,
        "cannot read message %llu of partition %u from the object store: %s. Run pulse doctor",
        (unsigned long long)offset, part->copy->index,
        loaded && loaded->failures ? loaded->error : "the store has not replied yet");
}

enum core_found core_tier_find(const struct core_part *part, const struct myco_segment *segment,
    uint64_t offset, struct myco_slice *bytes, struct myco_entry *entry)
{
    struct myco_core *core = part->copy->core;
    uint64_t now = myco_now_ms(core->env);
    struct loaded *loaded = find(core, segment->name);
    if (!loaded) loaded = add(part, segment);
    if (!loaded) return CORE_LATER;
    if (!loaded->places) {
        if (!loaded->loading && loaded->used_ms + loaded->again_ms <= now) load(loaded);
        return CORE_LATER;
    }
    loaded->used_ms = now;
    myco_list_remove(&loaded->link);
    myco_list_append(&core->streams->loaded, &loaded->link);
    uint32_t place = loaded->places[offset - segment->first];
    if (!place) return CORE_GONE;
    struct myco_slice found = myco_segment_at(myco_buf_as_slice(&loaded->bytes), place);
    if (bytes) *bytes = found;
    return myco_entry_read(found, entry) ? CORE_FOUND : CORE_GONE;
}
