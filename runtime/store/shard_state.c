/* The state of a hypha as bytes: for the journal's snapshots, for a member's copy, for the object
 * store.
 *
 *   u8 format │ u64 applied │ u64 time_ms │ u64 items │ u32 tail │ u16 epochs
 *   epochs × (u64 epoch │ u64 first │ u64 last)           oldest first, up to what is applied
 *   fences × (u64 epoch │ slice name)                     after a u32 with their number; only in
 *                                                         format 2, written when there are any
 *   items  × (u64 version │ u64 expires_ms │ slice key │ slice value)
 *                                                         in format 3 a u8 comes first: what it
 *                                                         is. The value of a container are edits
 *                                                         that make a part of it. Written when there
 *                                                         may be some; with the number of fences
 *   tail   × slice record                                 what is not applied; none in a copy that
 *                                                         a member gets
 *
 * The highest bit of an item's version marks an entry that a loader stored.
 *
 * Written by shard_snapshot.c. Read by feeding it in parts of any size, into a table aside. */
#include "store/shard_internal.h"

#include <string.h>

#include "base/mem.h"
#include "store/table_internal.h"

enum { FORMAT_PLAIN = 1, FORMAT_FENCED = 2, FORMAT_TYPED = 3 };
enum { ITEM_PART = 1, ITEM_FOLLOWS = 2, ITEM_GOES_ON = 4 };

#define HEAD_SIZE  (1u + 8 + 8 + 8 + 4 + 2)
#define EPOCH_SIZE 24u
#define ITEM_FIXED (8u + 8 + 4 + 4)
#define PART_SIZE  (64u * 1024)
#define PART_MORE  16u /* than a value: the edit that makes an element may be longer by that */

/* ── Writing ───────────────────────────────────────────────────────────────────────────────── */

void myco__state_write_item(const struct myco_table_item *item, bool typed, struct myco_buf *out)
{
    if (typed) myco_buf_u8(out, 0);
    myco_buf_u64(out, myco_table_marked_version(item));
    myco_buf_u64(out, item->expires_ms);
    myco_buf_slice(out, item->key);
    myco_buf_slice(out, item->value);
}

uint64_t myco__state_write_part(
    const struct myco_table_item *item, uint64_t from, struct myco_buf *out)
{
    size_t begin = out->size;
    myco_buf_u8(out, 0);
    myco_buf_u64(out, myco_table_marked_version(item));
    myco_buf_u64(out, item->expires_ms);
    myco_buf_slice(out, item->key);
    size_t at = out->size;
    myco_buf_u32(out, 0);
    uint64_t next = myco_container_write(item->container, from, PART_SIZE, out);
    if (out->failed) return next;
    uint32_t size = (uint32_t)(out->size - at - 4);
    for (unsigned i = 0; i < 4; i++) out->data[at + i] = (uint8_t)(size >> (8 * i));
    bool goes_on = next < item->container->count;
    out->data[begin] =
        (uint8_t)(ITEM_PART | (from > 0 ? ITEM_FOLLOWS : 0) | (goes_on ? ITEM_GOES_ON : 0));
    return next;
}

static void write_epochs(const struct myco__log *log, struct myco_buf *out)
{
    size_t count = 0;
    while (count < log->epoch_count && log->epochs[count].first <= log->applied) count++;
    myco_buf_u16(out, (uint16_t)count);
    for (size_t i = 0; i < count; i++) {
        const struct myco__epoch *epoch = &log->epochs[i];
        myco_buf_u64(out, epoch->epoch);
        myco_buf_u64(out, epoch->first);
        myco_buf_u64(out, epoch->last < log->applied ? epoch->last : log->applied);
    }
}

static void write_fences(const struct myco__fences *fences, uint32_t total, struct myco_buf *out)
{
    myco_buf_u32(out, total);
    for (uint32_t i = 0; i < fences->count; i++) {
        const struct myco__fence *fence = &fences->items[i];
        if (fence->epoch == 0) continue;
        myco_buf_u64(out, fence->epoch);
        myco_buf_str(out, fence->name);
    }
}

/* Those that are committed. */
static uint32_t count_fences(const struct myco__fences *fences)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < fences->count; i++) count += fences->items[i].epoch != 0;
    return count;
}

void myco__state_write_head(
    const struct myco_hypha *hypha, uint64_t items, uint32_t tail, struct myco_buf *out)
{
    const struct myco__log *log = &hypha->log;
    uint32_t fences = count_fences(&hypha->fences);
    uint8_t format = fences ? FORMAT_FENCED : FORMAT_PLAIN;
    if (myco_table_contained(hypha->table)) format = FORMAT_TYPED;
    myco_buf_u8(out, format);
    myco_buf_u64(out, log->applied);
    myco_buf_u64(out, log->time_ms);
    myco_buf_u64(out, items);
    myco_buf_u32(out, tail);
    write_epochs(log, out);
    if (format != FORMAT_PLAIN) write_fences(&hypha->fences, fences, out);
}

/* ── Reading ───────────────────────────────────────────────────────────────────────────────── */

struct myco__staging *myco__staging_new(struct myco_hypha *hypha)
{
    struct myco__staging *staging = myco_alloc(sizeof(*staging));
    staging->domain = hypha->options.domain;
    staging->table = myco_table_new(staging->domain);
    return staging;
}

void myco__staging_free(struct myco__staging *staging)
{
    if (staging == NULL) return;
    if (staging->table != NULL) myco_table_free(staging->table);
    myco__log_free(&staging->log);
    myco__fences_free(&staging->fences);
    myco_buf_free(&staging->rest);
    myco_free(staging);
}

/* Each reader below returns 0 and moves on, or stays where it was: MORE when bytes are missing. */
enum { MORE = 1 };

static int read_epoch(struct myco__log *log, struct myco_reader *reader)
{
    struct myco__epoch epoch = {0};
    epoch.epoch = myco_read_u64(reader);
    epoch.first = myco_read_u64(reader);
    epoch.last = myco_read_u64(reader);
    if (epoch.last > log->applied) return MYCO_EPROTO;
    if (!myco__log_reserve(log)) return MYCO_ENOMEM;
    return myco__log_epoch_add(log, &epoch) ? 0 : MYCO_EPROTO;
}

static int read_head(struct myco__staging *staging, struct myco_reader *at)
{
    struct myco_reader reader = *at;
    struct myco__log *log = &staging->log;
    if (myco_read_left(&reader) < HEAD_SIZE) return MORE;
    uint8_t format = myco_read_u8(&reader);
    log->applied = myco_read_u64(&reader);
    log->time_ms = myco_read_u64(&reader);
    staging->items = staging->items_left = myco_read_u64(&reader);
    staging->tail_left = myco_read_u32(&reader);
    uint16_t epochs = myco_read_u16(&reader);
    staging->typed = format == FORMAT_TYPED;
    bool fenced = format == FORMAT_FENCED || staging->typed;
    if (!fenced && format != FORMAT_PLAIN) return MYCO_EPROTO;
    if (epochs > MYCO__EPOCHS_MAX || log->applied > MYCO__OFFSET_MAX) return MYCO_EPROTO;
    if (myco_read_left(&reader) < epochs * (size_t)EPOCH_SIZE + (fenced ? 4 : 0)) return MORE;
    for (uint16_t i = 0; i < epochs; i++) {
        int rc = read_epoch(log, &reader);
        if (rc != 0) return rc;
    }
    if (fenced) {
        staging->fences_total = myco_read_u32(&reader);
        uint32_t total = staging->fences_total;
        if ((total == 0 && !staging->typed) || total > 2 * MYCO_FENCES_MAX) return MYCO_EPROTO;
    }
    log->base = log->commit = log->last = log->applied;
    staging->headed = true;
    *at = reader;
    size_t most = myco_read_left(at) / ITEM_FIXED; /* whatever the head says */
    myco_table_reserve(staging->table, staging->items < most ? staging->items : most);
    return 0;
}

static int read_sized(struct myco_reader *reader, size_t size_max, struct myco_slice *slice)
{
    struct myco_reader ahead = *reader;
    if (myco_read_left(reader) < 4) return MORE;
    uint32_t size = myco_read_u32(&ahead);
    if (size > size_max) return MYCO_EPROTO;
    if (myco_read_left(&ahead) < size) return MORE;
    *slice = myco_read_slice(reader);
    return 0;
}

static int read_fence(struct myco__staging *staging, struct myco_reader *at)
{
    struct myco_reader reader = *at;
    struct myco_slice name;
    if (myco_read_left(&reader) < 8) return MORE;
    uint64_t epoch = myco_read_u64(&reader);
    int rc = read_sized(&reader, MYCO_FENCE_NAME_MAX, &name);
    if (rc != 0) return rc;
    uint32_t before = staging->fences.count;
    if (epoch == 0 || name.size == 0 || memchr(name.data, 0, name.size)) return MYCO_EPROTO;
    rc = myco__fences_raise(&staging->fences, name, epoch);
    if (rc != 0) return rc;
    if (staging->fences.count == before) return MYCO_EPROTO; /* twice */
    *at = reader;
    return 0;
}

/* Edits that go on from what the table has of the key, or begin it. */
static int take_part(
    struct myco__staging *staging, const struct myco_table_item *part, bool follows)
{
    struct myco__chunks *chunks = myco__domain_chunks(staging->domain);
    struct myco_table_item there = {0};
    struct myco_container *next = NULL;
    if (!myco_edits_right(part->value)) return MYCO_EPROTO;
    bool had = myco_table_find(staging->table, part->key, &there);
    if (had != follows) return MYCO_EPROTO;
    if (had && (there.container == NULL || there.version != part->version)) return MYCO_EPROTO;
    int rc = myco__container_edit(chunks, there.container, part->value, &next);
    if (rc != 0) return rc;
    if (next == NULL) return MYCO_EPROTO;
    rc = myco_table_put_container(
        staging->table, part->key, next, myco_table_marked_version(part), part->expires_ms, NULL);
    myco__container_drop(chunks, next);
    return rc;
}

static int take_value(struct myco__staging *staging, const struct myco_table_item *item)
{
    bool had = false;
    int rc = myco_table_put(staging->table, item->key, item->value, myco_table_marked_version(item),
        item->expires_ms, &had);
    return rc == 0 && had ? MYCO_EPROTO : rc;
}

static int read_item(struct myco__staging *staging, struct myco_reader *at)
{
    struct myco_reader reader = *at;
    struct myco_table_item item = {0};
    if (myco_read_left(&reader) < ITEM_FIXED + staging->typed) return MORE;
    uint8_t kind = staging->typed ? myco_read_u8(&reader) : 0;
    item.version = myco_read_u64(&reader);
    item.loaded = (item.version & MYCO_VERSION_LOADED) != 0;
    item.version &= ~MYCO_VERSION_LOADED;
    item.expires_ms = myco_read_u64(&reader);
    int rc = read_sized(&reader, MYCO_KEY_SIZE_MAX, &item.key);
    if (rc == 0)
        rc = read_sized(&reader, MYCO_VALUE_SIZE_MAX + (kind ? PART_MORE : 0), &item.value);
    if (rc != 0) return rc;
    if (item.key.size == 0 || item.version == 0 || item.version > staging->log.applied)
        return MYCO_EPROTO;
    if (kind == 0)
        rc = take_value(staging, &item);
    else if ((kind & ITEM_PART) && kind <= (ITEM_PART | ITEM_FOLLOWS | ITEM_GOES_ON))
        rc = take_part(staging, &item, (kind & ITEM_FOLLOWS) != 0);
    else
        rc = MYCO_EPROTO;
    if (rc != 0) return rc;
    if ((kind & ITEM_GOES_ON) == 0) staging->items_left--;
    *at = reader;
    return 0;
}

static int read_tail(struct myco__staging *staging, struct myco_reader *at)
{
    struct myco_reader reader = *at;
    struct myco_slice bytes;
    size_t size_max = 64 + MYCO_KEY_SIZE_MAX + MYCO_VALUE_SIZE_MAX + 16 + MYCO_FENCE_NAME_MAX;
    int rc = read_sized(&reader, size_max, &bytes);
    if (rc != 0) return rc;
    struct myco__record *record;
    rc = myco__hypha_record_read(bytes, &record);
    if (rc != 0) return rc;
    if (!myco__hypha_record_follows(&staging->log, record))
        rc = MYCO_EPROTO;
    else if (!myco__log_reserve(&staging->log))
        rc = MYCO_ENOMEM;
    if (rc != 0) {
        myco__hypha_record_free(record);
        return rc;
    }
    myco__log_push(&staging->log, record, 0);
    staging->tail_left--;
    *at = reader;
    return 0;
}

static int read_all(struct myco__staging *staging, struct myco_reader *reader, bool *whole)
{
    int rc = staging->headed ? 0 : read_head(staging, reader);
    while (rc == 0 && staging->fences.count < staging->fences_total)
        rc = read_fence(staging, reader);
    while (rc == 0 && staging->items_left > 0) rc = read_item(staging, reader);
    while (rc == 0 && staging->tail_left > 0) rc = read_tail(staging, reader);
    *whole = rc == 0;
    return rc;
}

/* Reads from `bytes` alone as long as nothing is left over from before; else through `rest`, which
 * never holds more than one item and one feed. */
int myco__staging_feed(struct myco__staging *staging, struct myco_slice bytes, bool *whole)
{
    struct myco_buf *rest = &staging->rest;
    bool direct = rest->size == 0;
    if (!direct) {
        myco_buf_bytes(rest, bytes.data, bytes.size);
        if (rest->failed) return MYCO_ENOMEM;
        bytes = myco_buf_as_slice(rest);
    }
    struct myco_reader reader = myco_reader(bytes.data, bytes.size);
    staging->taken += bytes.size;
    int rc = read_all(staging, &reader, whole);
    if (rc != 0 && rc != MORE) return rc;
    size_t left = myco_read_left(&reader);
    if (*whole) {
        myco_buf_free(rest);
        return left == 0 ? 0 : MYCO_EPROTO;
    }
    if (direct)
        myco_buf_bytes(rest, reader.at, left);
    else
        myco_buf_drop_front(rest, bytes.size - left);
    return rest->failed ? MYCO_ENOMEM : 0;
}

void myco__staging_install(struct myco_hypha *hypha, struct myco__staging *staging)
{
    struct myco_table *former = hypha->table;
    if (hypha->effects.closed != NULL) hypha->effects.closed(hypha->effects.data);
    myco__images_void(hypha);
    myco__hypha_apply_abandon(hypha);
    uint64_t time_ms = hypha->log.time_ms;
    __atomic_store_n(&hypha->table, staging->table, __ATOMIC_RELEASE);
    staging->table = NULL;
    myco_table_free(former);
    myco__log_free(&hypha->log);
    hypha->log = staging->log;
    memset(&staging->log, 0, sizeof(staging->log));
    myco__fences_free(&hypha->fences);
    hypha->fences = staging->fences;
    staging->fences = (struct myco__fences){0};
    if (hypha->log.time_ms < time_ms) hypha->log.time_ms = time_ms;
    myco__hypha_keep_time(hypha);
    myco__staging_free(staging);
}
