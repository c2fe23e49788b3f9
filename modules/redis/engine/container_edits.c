/* Edits collections within a batch of commands. Each key's pending write holds the edits so far, as
 * they will be logged, and the resulting container. The committed tree is copy-on-write: a key's
 * first edit copies the nodes on its path, and later edits change the copies in place. */
#include "redis/engine/containers.h"
#include "redis/engine/hash_expiry.h"
#include "redis/engine/keyspace_events_and_publish.h"
#include "redis/engine/work_budget.h"

#define WORK_UNITS_PER_YIELD 20000 /* work units between two chances to yield */
#define COPY_STEP_BYTES      (1024u * 1024)
#define NOT_APPLIED          SIZE_MAX

/* The header that precedes a key's pending edits in memory. A rollback makes those edits shorter
 * than `applied_size`, which causes the container to be computed again. */
struct redis_edit_header {
    struct redis_edit_header *next;
    struct myco_container *container; /* the result of the first `applied_size` bytes of edits */
    size_t capacity, applied_size;
};

static struct redis_edit_header *edit_cache_of(const struct myco_write *write)
{
    return (struct redis_edit_header *)(uintptr_t)write->value.data - 1;
}

static struct myco__chunk_pool *chunks_of(const struct redis_run *run)
{
    return run->host->chunk_pool;
}

static struct myco_container *ref_container(const struct myco_container *container)
{
    return myco__container_ref((struct myco_container *)(uintptr_t)container);
}

static struct myco_slice without_type(struct myco_slice edits)
{
    return myco_bytes((const char *)edits.data + 1, edits.size - 1);
}

void redis_free_edited_collections(struct redis_run *run)
{
    for (struct redis_edit_header *edited = run->keyspace.edited; edited; edited = edited->next)
        myco__container_unref(chunks_of(run), edited->container);
    run->keyspace.edited = NULL;
    if (run->keyspace.unexpired) myco__container_unref(chunks_of(run), run->keyspace.unexpired);
    run->keyspace.unexpired = NULL;
}

/* Applies edits in steps that can yield. On failure, drops the container and sets run->status. */
static bool apply_edits(
    struct redis_run *run, struct myco__edit_progress *editing, struct myco_slice edits)
{
    int rc = MYCO_EBUSY;
    while (rc == MYCO_EBUSY && !run->status) {
        size_t budget = WORK_UNITS_PER_YIELD;
        rc = myco__container_edit_step(chunks_of(run), editing, edits, &budget);
        if (rc == MYCO_ENOMEM) run->status = rc;
        redis_charge(run, WORK_UNITS_PER_YIELD - budget);
    }
    if (!run->status) return true;
    myco__container_unref(chunks_of(run), editing->container);
    editing->container = NULL;
    return false;
}

const struct myco_container *redis_pending_container(
    struct redis_run *run, const struct myco_write *write)
{
    struct redis_edit_header *edit_cache = edit_cache_of(write);
    struct myco__edit_progress edit_progress = {0};
    struct myco_table_item item;
    struct myco_slice key = write->key;
    if (edit_cache->applied_size == write->value.size) return edit_cache->container;
    /* Only the edits of a copy replace `key`. */
    (void)myco_edits_source_key(write->value, &key);
    if (redis_core.find_latest(run->host->core, run->shard.replica, key, &item))
        edit_progress = (struct myco__edit_progress){
            .container = ref_container(item.container), .old_string = item.value};
    myco__container_unref(chunks_of(run), edit_cache->container);
    edit_cache->container = NULL;
    edit_cache->applied_size =
        apply_edits(run, &edit_progress, write->value) ? write->value.size : NOT_APPLIED;
    return edit_cache->container = edit_progress.container;
}

bool redis_hide_expired_fields(struct redis_run *run, const struct myco_container **container)
{
    struct myco_buf edits = {0};
    if (!myco_hash_has_expired_fields(*container, run->now_ms)) return true;
    struct myco__edit_progress edit_progress = {.container = ref_container(*container)};
    while (myco_hash_has_expired_fields(edit_progress.container, run->now_ms)) {
        myco_buf_clear(&edits);
        myco_edits_begin(&edits, MYCO_TYPE_HASH);
        myco_edit_drop_expired(&edits, edit_progress.container, run->now_ms, UINT64_MAX);
        if (edits.failed) run->status = MYCO_ENOMEM;
        edit_progress.offset = 0;
        if (!apply_edits(run, &edit_progress, myco_buf_unchecked_slice(&edits))) break;
    }
    myco_buf_free(&edits);
    myco__container_unref(chunks_of(run), run->keyspace.unexpired);
    *container = run->keyspace.unexpired = edit_progress.container;
    return !run->status;
}

/* Stores the edits `head` + `tail` as the key's pending edits. Takes ownership of `result`, the
 * container that they produce. `edited` is a buffer that already holds `head`, or NULL. */
static bool record_edits(struct redis_run *run, struct myco_write write,
    struct redis_edit_header *edited, struct myco_slice head, struct myco_slice tail,
    struct myco_container *result)
{
    size_t edits_size = head.size + tail.size;
    if (!edited || edited->capacity < edits_size) {
        size_t capacity = edited ? edits_size + head.size : edits_size;
        edited = redis_alloc(run, sizeof *edited + capacity);
        if (edited) {
            *edited = (struct redis_edit_header){run->keyspace.edited, NULL, capacity, NOT_APPLIED};
            run->keyspace.edited = edited;
            redis_metered_copy(run, edited + 1, head.data, head.size);
        }
    }
    if (!edited || run->status ||
        !redis_metered_copy(run, (char *)(edited + 1) + head.size, tail.data, tail.size)) {
        myco__container_unref(chunks_of(run), result);
        return false;
    }
    edited->container = result;
    edited->applied_size = edits_size;
    write.op = MYCO_OP_EDIT;
    write.value = myco_bytes(edited + 1, edits_size);
    write.edited = result;
    write.has_edited_container = true;
    redis_pending_add(&run->pending, &write);
    return true;
}

/* Returns whether a single edit is too large for a log record, as an edit cannot be split. */
static bool has_oversized_edit(struct myco_slice edits)
{
    for (size_t offset = 1, end; edits.size > MYCO_VALUE_SIZE_MAX && offset < edits.size;
         offset = end) {
        end = myco_edits_split(edits, offset, COPY_STEP_BYTES);
        if (end - offset >= MYCO_VALUE_SIZE_MAX) return true;
    }
    return false;
}

/* Returns false, and makes the command fail, if the edits cannot be stored. */
static bool check_edits(struct redis_run *run, struct myco_slice key, struct myco_buf *edits)
{
    if (!run->septum->options.has_collections)
        run->edit_error = "ERR the septum of this database supports only strings: create it with "
                          "the option types=yes";
    else if (edits->failed)
        run->edit_error = "OOM not enough memory for this many elements";
    else if (!key.size || key.size > MYCO_KEY_SIZE_MAX)
        run->edit_error = "ERR a key must be 1 byte to 64 KiB long";
    else if (has_oversized_edit(myco_buf_as_slice(edits)))
        run->edit_error = "ERR an element of a collection must be smaller than 8 MiB";
    return !run->edit_error;
}

/* Edits a key that an earlier command of this run deleted or replaced. The log still has the old
 * value, so this first logs edits that clear it and recreate the value that the command saw. */
static bool edit_replaced(struct redis_run *run, struct myco_write write, struct myco_slice string,
    struct myco_slice edits, struct myco_container *result)
{
    struct myco_buf head_edits = redis_begin_replacing_edits(myco_edits_type(edits));
    for (size_t offset = 0; offset < string.size; offset += COPY_STEP_BYTES) {
        size_t size =
            string.size - offset < COPY_STEP_BYTES ? string.size - offset : COPY_STEP_BYTES;
        myco_edit_overwrite_string(
            &head_edits, offset, myco_bytes((const char *)string.data + offset, size));
    }
    if (head_edits.failed) run->status = MYCO_ENOMEM;
    bool ok = record_edits(
        run, write, NULL, myco_buf_unchecked_slice(&head_edits), without_type(edits), result);
    myco_buf_free(&head_edits);
    return ok;
}

static bool edit_key(struct redis_run *run, struct myco_slice key, struct myco_slice edits,
    const struct myco_container **result)
{
    struct redis_entry entry;
    bool key_exists = redis_lookup(run, key, &entry);
    const struct myco_write *pending = redis_pending_find(&run->pending, key);
    struct redis_edit_header *edited =
        pending && pending->op == MYCO_OP_EDIT && key_exists ? edit_cache_of(pending) : NULL;
    struct myco_write write = {.key = key,
        .expires_ms = key_exists ? redis_inherited_expiry(run, &entry) : redis_default_expiry(run)};
    struct myco__edit_progress progress = {
        .container = ref_container(entry.container), .old_string = entry.value};
    uint64_t expired_count =
        run->has_keyspace_subscriber ? myco_hash_expired_count(entry.container, run->now_ms) : 0;
    if (edited) { /* Drop the cached reference, so that the container can be edited in place. */
        myco__container_unref(chunks_of(run), edited->container);
        edited->container = NULL;
        edited->applied_size = NOT_APPLIED;
        redis_pending_forget_result(&run->pending, pending);
    }
    if (!apply_edits(run, &progress, edits)) return false;
    *result = progress.container;
    if (expired_count && myco_hash_expired_count(*result, run->now_ms) < expired_count)
        redis_notify_expired_fields(run, key);
    if (edited)
        return record_edits(
            run, write, edited, pending->value, without_type(edits), progress.container);
    if (pending) return edit_replaced(run, write, entry.value, edits, progress.container);
    return record_edits(run, write, NULL, myco_bytes(NULL, 0), edits, progress.container);
}

bool redis_apply_edits(struct redis_call *call, struct myco_slice key, struct myco_buf *edits,
    const struct myco_container **result)
{
    bool ok = check_edits(call->run, key, edits) &&
              edit_key(call->run, key, myco_buf_as_slice(edits), result);
    myco_buf_free(edits);
    return ok;
}

/* Replaces the key's value with the result of `edits`. An empty result deletes the key. */
static bool replace_container(struct redis_call *call, struct myco_slice key,
    struct myco_buf *edits, const struct myco_container **result)
{
    struct redis_run *run = call->run;
    struct myco__edit_progress edit_progress = {0};
    struct myco_write write = {.key = key, .expires_ms = redis_default_expiry(run)};
    struct myco_slice bytes = myco_buf_as_slice(edits);
    bool ok = check_edits(run, key, edits) && apply_edits(run, &edit_progress, bytes);
    *result = edit_progress.container;
    if (ok && edit_progress.container)
        ok = record_edits(run, write, NULL, myco_bytes(NULL, 0), bytes, edit_progress.container);
    else if (ok && redis_lookup(run, key, &(struct redis_entry){0}))
        redis_del(run, key);
    else if (ok)
        redis_delete_uncached_key(run, key);
    myco_buf_free(edits);
    return ok;
}

struct myco_buf redis_begin_replacing_edits(enum myco_type type)
{
    struct myco_buf edits = {0};
    myco_edits_begin(&edits, type);
    myco_edit_clear(&edits);
    return edits;
}

void redis_store_result(struct redis_call *call, struct myco_slice key, struct myco_buf *edits)
{
    const struct myco_container *result;
    if (replace_container(call, key, edits, &result))
        myco_resp_integer(call->out, (int64_t)redis_count(result));
}

/* Encodes every element as an edit, to copy a key while some nodes cannot copy by reference. */
static void write_all_elements(
    struct redis_run *run, const struct myco_container *container, struct myco_buf *edits)
{
    struct myco_buf chunk = {0};
    for (uint64_t offset = 0;
         offset < container->element_count && redis_charge(run, chunk.size / 8);) {
        myco_buf_clear(&chunk);
        offset = myco_container_encode(container, offset, COPY_STEP_BYTES / 16, &chunk);
        edits->failed |= chunk.failed;
        if (!chunk.failed) myco_buf_bytes(edits, chunk.data + 1, chunk.size - 1);
    }
    myco_buf_free(&chunk);
}

/* Copies a container by logging a reference to the source, plus the source's pending edits. */
static bool copy_container(struct redis_call *call, struct myco_write write,
    struct myco_slice source_key, const struct myco_container *container)
{
    struct redis_run *run = call->run;
    const struct myco_write *pending_write = redis_pending_find(&run->pending, source_key);
    struct myco_slice pending_edits = {NULL, 0};
    struct myco_buf head_edits = {0};
    uint8_t type = (uint8_t)container->type;
    myco_edits_begin(&head_edits, container->type);
    if (!myco_state_feature(run->host->state, MYCO_FEATURE_LARGE_WRITES)) {
        myco_edit_clear(&head_edits);
        write_all_elements(run, container, &head_edits);
    } else {
        if (!pending_write || !myco_edits_replace_value(pending_write->value))
            myco_edit_copy_from(&head_edits, source_key);
        if (pending_write) pending_edits = without_type(pending_write->value);
    }
    bool ok = check_edits(run, write.key, &head_edits);
    struct myco__edit_progress progress = {.container = ok ? ref_container(container) : NULL};
    ok = ok && apply_edits(run, &progress, myco_bytes(&type, 1)) &&
         record_edits(
             run, write, NULL, myco_buf_as_slice(&head_edits), pending_edits, progress.container);
    myco_buf_free(&head_edits);
    return ok;
}

bool redis_put_entry(struct redis_call *call, struct myco_slice key, struct myco_slice source_key,
    const struct redis_entry *entry, uint64_t expires_ms)
{
    const struct myco_container *result;
    struct myco_buf edits = {0};
    struct myco_write write = {.key = key, .expires_ms = expires_ms};
    if (!entry->container) return redis_put(call, key, entry->value, expires_ms);
    if (myco_key_compare(key, source_key) != 0)
        return copy_container(call, write, source_key, entry->container);
    myco_edits_begin(&edits, entry->container->type);
    if (!redis_apply_edits(call, key, &edits, &result)) return false;
    write = *redis_pending_find(&call->run->pending, key);
    write.expires_ms = expires_ms;
    redis_pending_add(&call->run->pending, &write);
    return true;
}
