/* The internal command SNAPSHOT, which reads a database as it was at one point in time.
 *
 *     snapshot ID pause                        makes writes wait
 *     snapshot ID start                        takes the snapshot, and lets writes continue
 *     snapshot ID read COUNT VERSION PADDED    returns what follows the first COUNT parts
 *     snapshot ID end
 *
 * The caller chooses the ID. It pauses all databases before it starts the first snapshot, so that
 * no snapshot has a write that followed one that another snapshot lacks. VERSION and PADDED are a
 * struct rdb_target. The error LOST means that the caller must begin again.
 *
 * A part is a key, or a piece of a large collection. The reply to `read` is not RESP:
 *
 *     '+' │ u8 enum page_ending │ u8 RDB version │ u32 completed keys │ RDB records */
#include "redis/engine/snapshot.h"

#include "platform/bytes.h"
#include "redis/engine/containers.h"
#include "redis/engine/dump.h"
#include "redis/engine/long_run.h"
#include "redis/engine/script_cache.h"
#include "redis/engine/work_budget.h"
#include "store/hash_expiry.h"

#define PAUSE_MS_MAX       1000
#define IDLE_TIMEOUT_MS    60000
#define MEMORY_CHECK_MS    10
#define HELD_BYTES_MIN     (64u << 20) /* Old values may take this much, */
#define HELD_SHARE_DIVISOR 4           /* or this share of a larger database. */
#define PAGE_BYTES         (256u * 1024)
#define PAGE_STEPS_MAX     2000
#define PAGE_HEADER_SIZE   7

struct snapshot {
    uint64_t id;
    struct redis_instance *instance;
    struct core_shard shard;
    struct myco_shard_image *image; /* NULL while writes are paused, and if memory ran out */
    uint64_t time_ms;               /* Keys that had expired by then are left out. */
    int64_t sent_part_count;
    uint64_t position;  /* within the current item; see redis_dump_item() */
    bool is_being_read; /* by a long run, which needs the snapshot to stay */
    bool is_out_of_memory;
    uint64_t memory_baseline;
    struct myco_timer timeout, memory_timer;
};

enum page_ending { PAGE_HAS_MORE, PAGE_IS_LAST, PAGE_ENDS_IN_KEY };

struct page {
    uint32_t key_count;
    unsigned version;
    enum page_ending ending;
};

static void drop_snapshot(void *data)
{
    struct snapshot *snapshot = data;
    if (snapshot->is_being_read) return;
    if (!snapshot->image && !snapshot->is_out_of_memory)
        myco_shard_set_locked(snapshot->shard.shard, false);
    myco_shard_image_free(snapshot->image);
    myco_timer_stop(&snapshot->timeout);
    myco_timer_stop(&snapshot->memory_timer);
    myco_free(myco_map_del(&snapshot->instance->snapshots, snapshot->id));
}

void redis_snapshots_drop(struct redis_instance *instance, const struct core_replica *replica)
{
    MYCO_MAP_EACH (struct snapshot, snapshot, &instance->snapshots)
        if (!replica || snapshot->shard.replica == replica) drop_snapshot(snapshot);
}

/* Frees the old values if they take the node beyond its memory limit. Their own limit is not
 * enough, because it is per database, and does not count the elements of collections. */
static void check_memory(void *data)
{
    struct snapshot *snapshot = data;
    if (snapshot->is_being_read ||
        !redis_core.is_memory_exhausted(snapshot->instance->host.core, &snapshot->memory_baseline))
        return;
    myco_timer_stop(&snapshot->memory_timer);
    myco_shard_image_free(snapshot->image);
    snapshot->image = NULL;
    snapshot->is_out_of_memory = true;
}

static void pause_writes(struct redis_run *run, uint64_t id)
{
    if (run->instance->is_closing || myco_shard_is_locked(run->shard.shard)) {
        run->status = MYCO_EUNAVAILABLE;
        return;
    }
    struct snapshot *snapshot = myco_alloc(sizeof *snapshot);
    *snapshot = (struct snapshot){.id = id, .instance = run->instance, .shard = run->shard};
    myco_map_put(&run->instance->snapshots, id, snapshot);
    myco_shard_set_locked(run->shard.shard, true);
    myco_timer_init(&snapshot->timeout, run->host->env, drop_snapshot, snapshot);
    myco_timer_init(&snapshot->memory_timer, run->host->env, check_memory, snapshot);
    myco_timer_start(&snapshot->timeout, PAUSE_MS_MAX, 0);
}

static void start_snapshot(struct redis_run *run, struct snapshot *snapshot)
{
    size_t share = myco_table_bytes(myco_shard_table(run->shard.shard)) / HELD_SHARE_DIVISOR;
    snapshot->image =
        myco_image_begin_items(run->shard.shard, share > HELD_BYTES_MIN ? share : HELD_BYTES_MIN);
    if (!snapshot->image) {
        run->status = MYCO_EUNAVAILABLE;
        return;
    }
    snapshot->time_ms = run->now_ms;
    myco_timer_start(&snapshot->memory_timer, 0, MEMORY_CHECK_MS);
    myco_shard_set_locked(run->shard.shard, false);
    myco_timer_start(&snapshot->timeout, IDLE_TIMEOUT_MS, 0);
}

/* Appends records until the page is full. A key that is too large for this loop iteration ends the
 * page, and then gets a long run of its own. Returns false after an error reply. */
static bool fill_page(
    struct redis_call *call, struct snapshot *snapshot, struct rdb_target target, struct page *page)
{
    struct redis_run *run = call->run;
    for (int step = 0; step < PAGE_STEPS_MAX && call->out->size < PAGE_BYTES; step++) {
        const struct myco_table_item *item;
        size_t size_before = call->out->size;
        int rc = myco_image_current_item(snapshot->image, &item);
        if (rc == MYCO_ENOTFOUND) {
            page->ending = PAGE_IS_LAST;
            break;
        }
        if (rc == MYCO_EBUSY) continue;
        if (rc) {
            myco_buf_clear(call->out);
            return redis_reject(call, rc == MYCO_ENOMEM ? "OOM" : "LOST");
        }
        if (!myco_item_is_expired(item, run->now_ms)) {
            unsigned version = redis_dump_item(call, item, target, &snapshot->position);
            if (run->status == REDIS_OVER_WORK_BUDGET && page->key_count) {
                run->status = 0;
                call->out->size = size_before;
                break;
            }
            if (!version || run->status) return false;
            if (version > page->version) page->version = version;
            if (snapshot->position) {
                page->ending = PAGE_ENDS_IN_KEY;
                break;
            }
            page->key_count++;
        }
        myco_image_drop_item(snapshot->image);
        if (run->long_run) break;
    }
    return true;
}

static void read_page(struct redis_call *call, struct snapshot *snapshot)
{
    int64_t count, version, is_padded;
    struct page page = {0};
    if (!redis_parse_int(call, 3, &count) || !redis_parse_int(call, 4, &version) ||
        !redis_parse_int(call, 5, &is_padded))
        return;
    if (!snapshot->image || snapshot->is_being_read || count != snapshot->sent_part_count) {
        redis_reject(call, "LOST");
        return;
    }
    uint64_t now_ms = call->run->now_ms;
    myco_buf_bytes(call->out, (uint8_t[PAGE_HEADER_SIZE]){'+'}, PAGE_HEADER_SIZE);
    call->run->now_ms = snapshot->time_ms;
    snapshot->is_being_read = true;
    bool is_filled =
        fill_page(call, snapshot, (struct rdb_target){(unsigned)version, is_padded != 0}, &page);
    snapshot->is_being_read = false;
    call->run->now_ms = now_ms;
    myco_timer_start(&snapshot->timeout, IDLE_TIMEOUT_MS, 0);
    if (!is_filled || call->out->failed) return;
    uint32_t count_le = myco_le32(page.key_count);
    snapshot->sent_part_count += page.key_count + (page.ending == PAGE_ENDS_IN_KEY);
    call->out->data[1] = (uint8_t)page.ending;
    call->out->data[2] = (uint8_t)page.version;
    memcpy(call->out->data + 3, &count_le, sizeof count_le);
}

void redis_do_snapshot(struct redis_call *call)
{
    struct redis_run *run = call->run;
    struct myco_slice step = call->arguments[2];
    int64_t id;
    if (!redis_parse_int(call, 1, &id)) return;
    struct snapshot *snapshot = myco_map_get(&run->instance->snapshots, (uint64_t)id);
    if (call->out->size || id <= 0) {
        redis_reject(call, REDIS_ERR_SYNTAX); /* It must be the first command of its request. */
    } else if (!snapshot && redis_is_word(step, "pause")) {
        pause_writes(run, (uint64_t)id);
        myco_buf_u8(call->out, '+');
    } else if (!snapshot || snapshot->shard.replica != run->shard.replica) {
        redis_reject(call, "LOST");
    } else if (snapshot->is_out_of_memory && !redis_is_word(step, "end")) {
        redis_reject(call, "OOM");
    } else if (redis_is_word(step, "read") && call->argc == 6) {
        read_page(call, snapshot);
    } else {
        if (redis_is_word(step, "start") && !snapshot->image) start_snapshot(run, snapshot);
        if (redis_is_word(step, "end")) drop_snapshot(snapshot);
        myco_buf_u8(call->out, '+');
    }
}
