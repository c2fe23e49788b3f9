/* Serves watches on a shard's primary. A watcher long-polls for changes under a prefix after a
 * position, which is a record's (epoch, offset). Nothing is queued per watcher: each poll reads the
 * records that the shard retains in memory, or waits for a commit or a timeout. A position is valid
 * on every later primary whose log has that record. If the records were discarded, or lost with a
 * cache's primary, the result is ECOMPACTED with the current position, from which to continue.
 *
 * Each poll holds the log from its position until the watcher's next poll (store/shard_log_holds.h).
 * If the node's holds exceed their limit, the slowest watcher of the largest log loses its records.
 *
 * A waiting poll moves past the writes to other keys. Its watcher gets that position in an empty
 * page before a planned change of primary, and before its own position leaves the replicas' logs.
 *
 * A large group of watches (client/watch.c) polls for keys only, but its members want the values. A
 * member polls only when it has changes, so the log is held for a fixed time instead. */
#include <string.h>

#include "base/internal_limits.h"
#include "base/slice.h"
#include "core/serve/maintenance.h"
#include "core/serve/name_binding.h"
#include "core/serve/request.h"
#include "core/serve/serve_internal.h"
#include "core/serve/shard_positions.h"
#include "core/serve/value_compression.h"
#include "core/serve/write_behind_backlog.h"
#include "core/shards/active_replicas.h"
#include "store/container.h"
#include "store/shard_log_holds.h"
#include "store/shard_time.h"

#define PARKED_WATCHES_MAX     65536u
#define PAGE_SIZE_MAX          (256u * 1024)
#define WAIT_MS_MAX            60000u
#define VALUE_WATCHER_GRACE_MS 60000u /* How long a watcher may take to request its next page. */
#define FAILOVER_GRACE_MS      5000u  /* How long watchers may take to find a new primary. */
/* A poll returns after it has skipped a quarter of the log that every replica retains. */
#define SKIPPED_TAIL_DIVISOR  4
#define RECORD_OVERHEAD_BYTES 256

#define HOLD_MS              10000u /* How long the log is held for a watcher's next poll. */
#define HELD_BYTES_MAX       (UINT64_C(128) << 20) /* Per node. It fits the largest batch. */
#define HELD_MEMORY_DIVISOR  16 /* Holds use at most this fraction of the memory limit. */
#define BYTES_BETWEEN_TRIMS  (256u * 1024)
#define HANDOVER_POLL_MS_MAX 250u /* A handover ignores a watcher that polls less often. */

struct core_parked_watch {
    struct myco_list link; /* replica->serve.parked_watches */
    struct myco_core *core;
    struct core_token caller;
    struct myco_shard *shard;
    struct myco_log_hold *hold; /* NULL for a probe, and after the response. */
    uint64_t septum, epoch, offset, deadline_ms;
    uint64_t notified_offset; /* The last record passed to core_watch_on_commit(). */
    uint64_t skipped_bytes;
    uint32_t index, name_tag;
    bool has_changes, keys_only, is_for_group, is_page_full;
    struct myco_buf prefix;
};

/* A batch of watch events being built. It is encoded as u64 epoch and u64 offset (where to resume),
 * u32 count, and for each event: u8 kind, u64 version, u64 time_ms, slice key, slice value. */

struct watch_page {
    const struct myco_septum_options *options;
    const struct myco_table *table;
    struct myco_buf *out;
    struct myco_buf scratch;
    struct myco_slice prefix;
    uint64_t epoch, offset;
    uint64_t event_epoch, event_offset; /* The record of the last event. */
    uint64_t clock_lead_ms;
    uint32_t event_count;
    int status;
    bool keys_only, is_full;
};

static bool is_string_patch(const struct myco_write *write)
{
    return write->op == MYCO_OP_EDIT && myco_edits_type(write->value) == MYCO_TYPE_STRING;
}

/* Finds the value that resulted from a patch (a partial update of a large string). The log lacks
 * that value, so this reads the table, and fails with ECOMPACTED if the key was written since. Only
 * new or reconnected watches are affected: no patches are logged while a watch wants values. */
static int find_patched_item(const struct watch_page *page, struct myco_slice key, uint64_t offset,
    struct myco_table_item *item)
{
    bool is_item_found = myco_table_find(page->table, key, item) && item->version <= offset;
    return is_item_found && core_is_paged_string(item) ? 0 : MYCO_ECOMPACTED;
}

static enum myco_watch_kind event_kind_of(const struct myco_write *write)
{
    if (write->op == MYCO_OP_DEL) return write->expires_ms ? MYCO_WATCH_EXPIRE : MYCO_WATCH_DEL;
    if (write->op == MYCO_OP_EDIT) return is_string_patch(write) ? MYCO_WATCH_PUT : MYCO_WATCH_EDIT;
    if (write->expires_ms == CORE_TOMBSTONE_DELETED) return MYCO_WATCH_DEL;
    return write->expires_ms == CORE_TOMBSTONE_EXPIRED ? MYCO_WATCH_EXPIRE : MYCO_WATCH_PUT;
}

static bool add_write_to_watch_page(
    uint64_t epoch, uint64_t offset, uint64_t time_ms, const struct myco_write *write, void *data)
{
    struct watch_page *page = data;
    if (page->status || page->is_full) return false;
    bool removes_tombstone = write->op == MYCO_OP_DEL && core_is_tombstone(write->expires_ms);
    bool is_wanted = write->op != MYCO_OP_NOOP && !write->is_internal && !removes_tombstone &&
                     myco__bytes_start_with(write->key, page->prefix);
    bool is_same_record = offset == page->event_offset; /* One record's writes stay in one page. */
    struct myco_slice value = {NULL, 0};
    size_t value_size = 0;
    bool needs_value = is_wanted && write->op == MYCO_OP_PUT &&
                       event_kind_of(write) == MYCO_WATCH_PUT && !page->keys_only;
    if (needs_value)
        page->status = core_uncompressed_size(page->options, write->value, &value_size);
    struct myco_table_item item;
    bool is_patched = is_wanted && is_string_patch(write) && !page->keys_only;
    if (is_patched) page->status = find_patched_item(page, write->key, offset, &item);
    if (page->status) return false;
    if (is_patched) value_size = (size_t)myco_container_string_length(item.container);
    page->is_full = is_wanted && page->event_count && !is_same_record &&
                    (MYCO_AT_LIMIT(WATCH_PAGE_EVENTS, page->event_count) ||
                        page->out->size + value_size > PAGE_SIZE_MAX);
    if (page->is_full) { /* The position may already be this record's, after another key's write. */
        page->epoch = page->event_epoch;
        page->offset = page->event_offset;
        return false;
    }
    if (needs_value)
        page->status = core_decompress_value(page->options, write->value, &page->scratch, &value);
    if (is_patched) {
        page->status = core_flatten_paged_string(&item, &page->scratch);
        value = item.value;
    }
    if (page->status) return false;
    page->epoch = epoch;
    page->offset = offset;
    if (!is_wanted) return true;
    page->event_epoch = epoch;
    page->event_offset = offset;
    myco_buf_u8(page->out, (uint8_t)event_kind_of(write));
    myco_buf_u64(page->out, offset);
    myco_buf_u64(page->out, time_ms - page->clock_lead_ms);
    myco_buf_slice(page->out, write->key);
    myco_buf_slice(page->out, value);
    page->event_count++;
    return true;
}

/* Moves a poll that no write has matched to `offset`, so that it does not need the records before.
 * In another epoch, this replica may have received writes in a snapshot, without a notification. */
static void skip_to(
    const struct core_replica *replica, struct core_parked_watch *parked, uint64_t offset)
{
    if (!parked->has_changes && parked->epoch == myco_shard_last_epoch(replica->shard))
        parked->offset = parked->hold->next_offset = offset;
}

/* Writes the next page and advances the position. `*count` is the number of matching events. */
static int read_page(const struct core_replica *replica, struct core_parked_watch *parked,
    struct myco_buf *out, uint32_t *count)
{
    struct myco_buf events = {0};
    const struct myco_septum_record *septum = core_septum_of(replica);
    struct watch_page page = {.options = &septum->options,
        .table = myco_shard_table(replica->shard),
        .clock_lead_ms = myco_shard_clock_lead_ms(replica->shard),
        .out = &events,
        .prefix = myco_buf_as_slice(&parked->prefix),
        .keys_only = parked->keys_only,
        .epoch = parked->epoch,
        .offset = parked->offset};
    int rc = 0;
    if (parked->epoch && parked->name_tag && parked->offset < replica->serve.renamed_at_offset)
        rc = MYCO_ECOMPACTED; /* Those changes were made under another name. */
    else if (parked->epoch)
        rc = myco_shard_read_records(
            replica->shard, parked->epoch, parked->offset, add_write_to_watch_page, &page);
    myco_buf_free(&page.scratch);
    if (page.status) rc = page.status;
    if (rc == MYCO_ECOMPACTED) {
        page.event_count = 0;
        myco_buf_clear(&events);
    }
    if (rc || !parked->epoch)
        myco_shard_applied_position(replica->shard, &page.epoch, &page.offset);
    parked->epoch = page.epoch;
    parked->offset = parked->notified_offset = page.offset;
    parked->is_page_full = page.is_full;
    if (parked->hold) parked->hold->next_offset = page.offset;
    *count = page.event_count;
    myco_buf_u64(out, page.epoch);
    myco_buf_u64(out, page.offset);
    myco_buf_u32(out, page.event_count);
    myco_buf_append(out, &events);
    if (events.failed) rc = MYCO_ENOMEM;
    myco_buf_free(&events);
    return out->failed ? MYCO_ENOMEM : rc;
}

static void cancel_parked_watch(void *data)
{
    struct core_parked_watch *parked = data;
    if (parked->hold) myco_shard_release_hold(parked->shard, parked->hold);
    myco_list_remove(&parked->link);
    parked->core->serve->parked_watch_count--;
    myco_buf_free(&parked->prefix);
    myco_free(parked);
}

static void send_result(struct core_parked_watch *parked, int status, struct myco_slice value)
{
    struct myco_result result = {.status = status, .message = "", .value = value};
    if (!status &&
        core_reads_are_paused(core_replica_find(parked->core, parked->septum, parked->index)))
        result.count = CORE_WATCH_SHARD_REPLACED;
    if (!status && parked->is_page_full) result.count |= CORE_WATCH_PAGE_FULL;
    if (status) result.message = myco_strerror(status);
    if (status == MYCO_ECOMPACTED)
        result.message =
            "cannot resume the watch: the changes since that position are no longer retained";
    if (status == MYCO_ECORRUPT) result.message = core_corrupt_value_message;
    parked->caller.on_result(&parked->caller, &result);
}

static void await_next_poll(struct core_parked_watch *parked)
{
    if (parked->hold) myco_shard_await_reader(parked->shard, parked->hold, HOLD_MS);
    parked->hold = NULL;
}

/* Responds to a long poll and returns true, or returns false if the poll must keep waiting. */
static bool try_respond(struct core_parked_watch *parked, bool is_due)
{
    struct core_replica *replica;
    struct myco_buf out = {0};
    uint32_t event_count = 0;
    bool is_initial = parked->epoch == 0;
    int rc = core_serve_acquire_for(
        parked->core, CORE_ACCESS_LOG, parked->septum, parked->index, &replica);
    if (core_is_renamed(parked->core, parked->septum, parked->name_tag)) rc = MYCO_EUNAVAILABLE;
    if (rc == 0) rc = read_page(replica, parked, &out, &event_count);
    parked->has_changes = false;
    const struct myco_septum_record *current =
        myco_state_visible_septum(parked->core->state, parked->septum);
    bool was_resharded = current && current->id > parked->septum; /* Resharded: no more changes. */
    bool must_respond = rc || event_count || is_initial || is_due || was_resharded;
    /* The group's watches poll for these changes next, and a handover must wait for them. */
    if (parked->is_for_group && parked->hold && event_count)
        myco_shard_retain_log(parked->shard, parked->hold->offset, HANDOVER_POLL_MS_MAX)
            ->responded_ms = myco_now_ms(parked->core->env);
    if (must_respond) {
        await_next_poll(parked);
        send_result(parked, rc, myco_buf_unchecked_slice(&out));
    }
    myco_buf_free(&out);
    return must_respond;
}

int core_serve_watch(struct core_replica *replica, const struct core_request *request,
    const struct core_token *token)
{
    struct myco_core *core = replica->core;
    bool keys_only = request->fields.watch.keys_only,
         is_for_group = request->fields.watch.is_for_group;
    struct myco_reader in = myco_reader(request->value.data, request->value.size);
    struct core_parked_watch *parked = myco_alloc(sizeof *parked);
    parked->core = core;
    parked->caller = *token;
    parked->caller.id_out = NULL;
    parked->shard = replica->shard;
    parked->keys_only = keys_only;
    parked->is_for_group = is_for_group;
    parked->name_tag = request->fields.watch.name_tag;
    parked->septum = replica->septum;
    parked->index = replica->index;
    parked->epoch = myco_read_u64(&in);
    parked->offset = myco_read_u64(&in);
    uint32_t wait_ms = myco_read_u32(&in);
    parked->deadline_ms = myco_now_ms(core->env) + (wait_ms > WAIT_MS_MAX ? WAIT_MS_MAX : wait_ms);
    bool is_valid = myco_read_done(&in);
    myco_buf_bytes(&parked->prefix, request->key.data, request->key.size);
    int rc = !is_valid                                               ? MYCO_EPROTO
             : parked->prefix.failed                                 ? MYCO_ENOMEM
             : core->serve->parked_watch_count >= PARKED_WATCHES_MAX ? MYCO_EFULL
                                                                     : 0;
    if (rc == 0 && (!keys_only || is_for_group) &&
        parked->deadline_ms + VALUE_WATCHER_GRACE_MS > replica->serve.values_watched_until_ms)
        replica->serve.values_watched_until_ms = parked->deadline_ms + VALUE_WATCHER_GRACE_MS;
    bool is_probe = keys_only && !parked->epoch && !wait_ms; /* No poll follows (local_reads.c). */
    struct myco_log_hold *shared_hold = NULL;
    if (rc == 0 && is_for_group && parked->epoch && !wait_ms)
        shared_hold = myco_shard_retain_log(replica->shard, parked->offset, HOLD_MS);
    else if (rc == 0 && !is_probe)
        parked->hold = myco_shard_hold_log(replica->shard, parked->caller.node,
            parked->epoch ? parked->offset : myco_shard_applied_offset(replica->shard));
    if (rc == 0 && !try_respond(parked, wait_ms == 0)) {
        myco_list_append(&replica->serve.parked_watches, &parked->link);
        core->serve->parked_watch_count++;
        if (token->wait) *token->wait = (struct core_wait){cancel_parked_watch, parked};
        return 0;
    }
    if (shared_hold && parked->is_page_full) shared_hold->responded_ms = myco_now_ms(core->env);
    myco_buf_free(&parked->prefix);
    myco_free(parked);
    return rc;
}

bool core_watch_wants_values(const struct core_replica *replica)
{
    if (!replica->serve.values_watched_until_ms && !replica->serve.has_followed_other_primary)
        return false;
    uint64_t now_ms = myco_now_ms(replica->core->env);
    return now_ms < replica->serve.values_watched_until_ms ||
           (replica->serve.has_followed_other_primary &&
               now_ms < replica->replication.primary_since_ms + FAILOVER_GRACE_MS);
}

enum poll_selection { POLLS_WITH_CHANGES, DUE_POLLS, ALL_POLLS }; /* Each includes the previous. */

/* Local callbacks are deferred, so that they cannot change the list meanwhile. */
static void respond_to_parked_watches(struct core_replica *replica, enum poll_selection selection)
{
    struct myco_core *core = replica->core;
    uint64_t now_ms = myco_now_ms(core->env);
    replica->serve.has_watch_changes = false;
    MYCO_LIST_EACH_OF (struct core_parked_watch, parked, &replica->serve.parked_watches, link) {
        uint64_t node = parked->caller.node; /* 0 for a local watcher. */
        bool is_disconnected = node && !core_peer_is_up(core, node);
        if (selection == POLLS_WITH_CHANGES && !parked->has_changes) continue;
        skip_to(replica, parked, myco_shard_applied_offset(replica->shard));
        bool is_due =
            selection == ALL_POLLS || now_ms >= parked->deadline_ms ||
            parked->skipped_bytes > myco_shard_tail_size(replica->shard) / SKIPPED_TAIL_DIVISOR;
        if (is_disconnected) await_next_poll(parked);
        if (is_disconnected || try_respond(parked, is_due)) cancel_parked_watch(parked);
    }
}

static void respond_to_all_changes(struct myco_core *core)
{
    CORE_EACH_ACTIVE (replica, core)
        if (replica->serve.has_watch_changes)
            respond_to_parked_watches(replica, POLLS_WITH_CHANGES);
}

/* Returns the bytes that holds retain on this node, and finds the shard with the most. */
static uint64_t update_holds(struct myco_core *core, struct myco_shard **largest)
{
    uint64_t total_bytes = 0, largest_bytes = 0;
    CORE_EACH_ACTIVE (replica, core) {
        if (!myco_shard_has_holds(replica->shard)) continue;
        uint64_t bytes = myco_shard_update_holds(replica->shard);
        total_bytes += bytes;
        if (bytes > largest_bytes) largest_bytes = bytes, *largest = replica->shard;
    }
    return total_bytes;
}

void core_watch_trim_logs(struct myco_core *core)
{
    uint64_t memory_max = core->options.memory_max ? core->options.memory_max : UINT64_MAX;
    uint64_t bytes_max = min_u64(HELD_BYTES_MAX, memory_max / HELD_MEMORY_DIVISOR);
    struct myco_shard *largest = NULL;
    respond_to_all_changes(core); /* A waiting poll gets a change even if it exceeds the limit. */
    core->serve->newly_held_bytes = 0;
    while (update_holds(core, &largest) > bytes_max) myco_shard_abandon_slowest_reader(largest);
}

static void respond_to_watches(void *data)
{
    struct myco_core *core = data;
    if (core->serve->newly_held_bytes >= BYTES_BETWEEN_TRIMS)
        core_watch_trim_logs(core);
    else
        respond_to_all_changes(core);
}

void core_watch_on_commit(struct core_replica *replica, const struct myco_write *write)
{
    if (!core_replica_is_primary(replica)) replica->serve.has_followed_other_primary = true;
    if (!myco_shard_has_holds(replica->shard)) return;
    struct core_serve_component_state *serve = replica->core->serve;
    size_t record_size = RECORD_OVERHEAD_BYTES + write->key.size + write->value.size;
    serve->newly_held_bytes += record_size;
    MYCO_LIST_EACH_OF (struct core_parked_watch, parked, &replica->serve.parked_watches, link) {
        if (parked->has_changes) continue;
        /* The poll stays one record behind, as another write of this record may still match. */
        uint64_t offset = myco_shard_applied_offset(replica->shard);
        if (offset != parked->notified_offset) skip_to(replica, parked, parked->notified_offset);
        parked->notified_offset = offset;
        parked->skipped_bytes += record_size;
        if (myco__bytes_start_with(write->key, myco_buf_as_slice(&parked->prefix)))
            parked->has_changes = replica->serve.has_watch_changes = true;
    }
    if (replica->serve.has_watch_changes || serve->newly_held_bytes >= BYTES_BETWEEN_TRIMS)
        myco_defer(replica->core->env, &serve->deferred_watches, respond_to_watches, replica->core);
}

void core_watch_on_septum(struct myco_core *core, const struct myco_septum_record *septum)
{
    struct core_replica *replica = core_replica_find(core, septum->id, 0);
    if (!replica) return;
    bool is_renamed = core_is_renamed(core, septum->id, replica->serve.name_tag);
    replica->serve.name_tag = core_current_name_tag(core, septum->id);
    if (!is_renamed) return;
    uint64_t epoch;
    myco_shard_applied_position(replica->shard, &epoch, &replica->serve.renamed_at_offset);
    MYCO_LIST_EACH (item, &replica->serve.parked_watches)
        MYCO_CONTAINER(item, struct core_parked_watch, link)->has_changes = true;
    replica->serve.has_watch_changes = true;
    myco_defer(core->env, &core->serve->deferred_watches, respond_to_watches, core);
}

void core_watch_advance_parked(struct core_replica *replica)
{
    if (!myco_list_empty(&replica->serve.parked_watches))
        respond_to_parked_watches(replica, DUE_POLLS);
}

void core_watch_send_positions(struct core_replica *replica)
{
    respond_to_parked_watches(replica, ALL_POLLS);
}

bool core_watch_delays_handover(const struct core_replica *replica)
{
    return myco_shard_has_reader_behind(replica->shard, HANDOVER_POLL_MS_MAX);
}

void core_watch_on_replica_free(struct core_replica *replica)
{
    MYCO_LIST_EACH_OF (struct core_parked_watch, parked, &replica->serve.parked_watches, link) {
        send_result(parked, MYCO_EUNAVAILABLE, myco_bytes(NULL, 0));
        cancel_parked_watch(parked);
    }
}
