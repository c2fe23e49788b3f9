/* Counts and scans, which read many shards of a septum. core/serve/scan.h has their requests.
 *
 * A count, and each page of a sorted scan, sends one request to each node that has a selected
 * shard. The cursor of a sorted scan is the last key, so it survives resharding.
 *
 * Other scans are ordered by shard and then by key. The first page starts with the same requests,
 * as a probe. If a node has too many keys to send them all, the scan reads one shard after the
 * other.
 *
 * A cursor is: u16 shard, u16 layout of the septum, and the last key. In a sorted scan, the shard
 * is SORTED_SHARD, and the layout is FORWARD or BACKWARD. */
#include <stdio.h>
#include <stdlib.h>

#include "base/internal_limits.h"
#include "core/client/client.h"
#include "core/client/op.h"
#include "core/serve/name_binding.h"
#include "core/serve/scan.h"
#include "store/key_range.h"

#define OUTDATED_MESSAGE    "the septum was resharded during the scan: start it again without a cursor"
#define MALFORMED_MESSAGE   "the reply to a scan is malformed"
#define DEFAULT_SCAN_LIMIT  1000
#define ITEM_OVERHEAD_BYTES 16
#define QUOTA_SLACK         32 /* A node is asked for 2 × its share of the limit, plus this. */

enum { SORTED_SHARD = 0xffff, FORWARD = 0xffff, BACKWARD = 0xfffe };

enum scan_mode { COUNT, SORTED, PROBE, BY_SHARD };

struct scan_entry {
    struct myco_scan_item item;
    uint64_t expires_in_ms;
    uint16_t shard;
    uint8_t type;
};

struct scan_request {
    struct scan_request *next;
    struct scan_state *scan;
    uint64_t node;
    uint32_t first_shard;
    struct myco_buf shard_indexes; /* u16 each */
    struct myco_buf page;          /* The scan's items point into it. */
};

struct scan_state {
    struct myco_core *core;
    enum scan_mode mode;
    uint64_t origin_id, septum, started_ns, deadline_ns;
    uint32_t name_tag;
    struct myco_buf prefix;      /* All keys of the range start with it. */
    struct myco_key_range range; /* Unused in mode BY_SHARD. */
    uint32_t item_limit;
    bool keys_only, reverse;
    myco_result_cb on_count;
    myco_page_cb on_page;
    void *data;

    uint32_t shard_count, selected_count;
    uint16_t reshard_count;
    bool *is_selected; /* For each shard: whether it can hold keys with the scanned prefix. */

    bool has_cursor;
    uint32_t shard;              /* The next shard to read, or shard_count at the end. */
    struct myco_slice after_key; /* The last key read. Points into `cursor` or a page. */
    struct myco_buf cursor;

    struct scan_request *requests;
    uint32_t requests_in_flight;
    int status;
    char message[160];
    uint64_t key_count;
    struct scan_entry *items;
    size_t count, bytes;
    bool has_more, waited;       /* Whether any node has more keys, and any waited for its index. */
    struct myco_slice bound_key; /* With `has_more`: the results are complete up to this key. */
};

static void start_scan(struct scan_state *scan);

static void set_error(struct scan_state *scan, int status, const char *message)
{
    if (scan->status) return;
    scan->status = status;
    snprintf(scan->message, sizeof scan->message, "%s", message ? message : myco_strerror(status));
}

static void discard_results(struct scan_state *scan)
{
    while (scan->requests) {
        struct scan_request *request = scan->requests;
        scan->requests = request->next;
        myco_buf_free(&request->shard_indexes);
        myco_buf_free(&request->page);
        myco_free(request);
    }
    scan->key_count = scan->count = scan->bytes = 0;
    scan->has_more = false;
}

static void write_cursor(const struct scan_state *scan, struct myco_buf *out)
{
    bool is_sorted = scan->mode == SORTED;
    if (is_sorted ? !scan->has_more : scan->shard >= scan->shard_count) return;
    myco_buf_u16(out, is_sorted ? SORTED_SHARD : (uint16_t)scan->shard);
    myco_buf_u16(out, !is_sorted ? scan->reshard_count : scan->reverse ? BACKWARD : FORWARD);
    myco_buf_bytes(out, scan->after_key.data, scan->after_key.size);
}

static void deliver_page(struct scan_state *scan)
{
    struct myco_buf cursor = {0};
    struct myco_page page = {0};
    struct myco_scan_item *items = NULL;
    if (!scan->status) {
        write_cursor(scan, &cursor);
        items = myco_try_array(scan->count + 1, sizeof *items + sizeof(uint64_t) + 1);
        if (cursor.failed || !items) set_error(scan, MYCO_ENOMEM, NULL);
    }
    if (items && !scan->status) {
        uint64_t *expires_in_ms = (uint64_t *)&items[scan->count];
        uint8_t *value_types = (uint8_t *)&expires_in_ms[scan->count];
        for (size_t i = 0; i < scan->count; i++) {
            items[i] = scan->items[i].item;
            expires_in_ms[i] = scan->items[i].expires_in_ms;
            value_types[i] = scan->items[i].type;
        }
        page = (struct myco_page){0, NULL, items, scan->count, myco_buf_unchecked_slice(&cursor),
            expires_in_ms, value_types};
    }
    page.status = scan->status;
    page.message = scan->message;
    MYCO_COMPLETE(scan->on_page, scan->data, &page);
    myco_free(items);
    myco_buf_free(&cursor);
}

static void finish_scan(struct scan_state *scan)
{
    struct myco_result total = {
        .status = scan->status, .message = scan->message, .count = scan->key_count};
    if (scan->mode == COUNT)
        MYCO_COMPLETE(scan->on_count, scan->data, &total);
    else
        deliver_page(scan);
    discard_results(scan);
    myco_buf_free(&scan->prefix);
    myco_buf_free(&scan->cursor);
    myco_key_range_free(&scan->range);
    myco_free(scan->is_selected);
    myco_free(scan->items);
    myco_free(scan);
}

/* Returns whether `key` comes after `bound` in the direction of the scan. */
static bool is_beyond(const struct scan_state *scan, struct myco_slice key, struct myco_slice bound)
{
    return (scan->reverse ? myco_key_compare(bound, key) : myco_key_compare(key, bound)) > 0;
}

static void read_page(struct scan_request *request, struct myco_slice page)
{
    struct scan_state *scan = request->scan;
    myco_buf_bytes(&request->page, page.data, page.size);
    struct myco_reader in = myco_reader(request->page.data, request->page.size);
    uint32_t item_count = myco_read_u32(&in);
    uint8_t flags = myco_read_u8(&in);
    if (request->page.failed) set_error(scan, MYCO_ENOMEM, NULL);
    if (item_count > CORE_SCAN_LIMIT_MAX ||
        (flags & CORE_SCAN_MORE && !item_count && scan->mode != PROBE))
        set_error(scan, MYCO_EPROTO, MALFORMED_MESSAGE);
    if (scan->status) return;
    struct myco_slice last_key = {NULL, 0};
    struct scan_entry *items =
        myco_try_realloc(scan->items, (scan->count + item_count + 1) * sizeof *items);
    if (!items) {
        set_error(scan, MYCO_ENOMEM, NULL);
        return;
    }
    scan->items = items;
    for (; item_count > 0; item_count--, scan->count++) {
        struct scan_entry *item = &scan->items[scan->count];
        item->item.key = last_key = myco_read_slice(&in);
        item->item.value = myco_read_slice(&in);
        item->item.version = myco_read_u64(&in);
        item->expires_in_ms = flags & CORE_SCAN_EXPIRIES ? myco_read_u64(&in) : 0;
        item->type = flags & CORE_SCAN_TYPES ? myco_read_u8(&in) : 0;
        item->shard = flags & CORE_SCAN_SHARDS ? myco_read_u16(&in) : 0;
        in.failed |= item->shard >= scan->shard_count;
    }
    if (!myco_read_done(&in)) set_error(scan, MYCO_EPROTO, MALFORMED_MESSAGE);
    scan->bytes += page.size;
    scan->waited |= flags & CORE_SCAN_WAITED;
    if (!(flags & CORE_SCAN_MORE)) return;
    if (!scan->has_more || is_beyond(scan, scan->bound_key, last_key)) scan->bound_key = last_key;
    scan->has_more = true;
}

static int compare_keys(const void *a, const void *b)
{
    return myco_key_compare(
        ((const struct scan_entry *)a)->item.key, ((const struct scan_entry *)b)->item.key);
}

static int compare_keys_descending(const void *a, const void *b)
{
    return compare_keys(b, a);
}

/* A stable counting sort, so each shard's keys stay in the sorted order in which they arrived.
 * Returns false if memory is exhausted. */
static bool sort_by_shard(struct scan_state *scan)
{
    struct scan_entry *sorted = myco_try_alloc(scan->count * sizeof *sorted);
    if (!sorted) return false;
    uint32_t *shard_starts = myco_alloc((scan->shard_count + 1) * sizeof *shard_starts);
    for (size_t i = 0; i < scan->count; i++) shard_starts[scan->items[i].shard + 1]++;
    for (uint32_t i = 1; i < scan->shard_count; i++) shard_starts[i] += shard_starts[i - 1];
    for (size_t i = 0; i < scan->count; i++)
        sorted[shard_starts[scan->items[i].shard]++] = scan->items[i];
    myco_free(scan->items);
    myco_free(shard_starts);
    scan->items = sorted;
    return true;
}

/* Sorts the items of all nodes, and keeps those that form the page. */
static void merge_pages(struct scan_state *scan)
{
    size_t kept_count = 0, bytes = 0;
    scan->shard = scan->shard_count;
    if (!scan->count) return;
    if (scan->mode == PROBE && !sort_by_shard(scan)) {
        set_error(scan, MYCO_ENOMEM, NULL);
        return;
    }
    if (scan->mode != PROBE && scan->requests->next)
        qsort(scan->items, scan->count, sizeof *scan->items,
            scan->reverse ? compare_keys_descending : compare_keys);
    for (; kept_count < scan->count && kept_count < scan->item_limit &&
           !MYCO_AT_LIMIT(SCAN_PAGE_BYTES, bytes);
         kept_count++) {
        const struct myco_scan_item *item = &scan->items[kept_count].item;
        if (scan->has_more && is_beyond(scan, item->key, scan->bound_key)) break;
        bytes += ITEM_OVERHEAD_BYTES + item->key.size + item->value.size;
    }
    if (!kept_count) { /* A node has sent its keys out of order. */
        set_error(scan, MYCO_EPROTO, MALFORMED_MESSAGE);
        return;
    }
    scan->has_more |= kept_count < scan->count;
    scan->count = kept_count;
    scan->after_key = scan->items[kept_count - 1].item.key;
    if (scan->has_more) scan->shard = scan->items[kept_count - 1].shard;
}

static void on_response(const struct myco_result *result, void *data);

static struct scan_request *request_new(struct scan_state *scan, uint32_t first_shard)
{
    struct scan_request *request = myco_alloc(sizeof *request);
    *request =
        (struct scan_request){.next = scan->requests, .scan = scan, .first_shard = first_shard};
    return scan->requests = request;
}

static void write_range(const struct scan_request *request, struct core_op *op)
{
    const struct scan_state *scan = request->scan;
    size_t shard_count =
        request->shard_indexes.size ? request->shard_indexes.size / sizeof(uint16_t) : 1;
    size_t item_quota = 2 * shard_count * scan->item_limit / scan->selected_count + QUOTA_SLACK;
    if (item_quota < op->fields.scan.limit) op->fields.scan.limit = (uint32_t)item_quota;
    myco_buf_append(&op->key, &scan->range.low);
    myco_buf_u8(&op->value, scan->mode == COUNT   ? CORE_RANGE_COUNT
                            : scan->mode == PROBE ? CORE_RANGE_NO_WAIT
                            : scan->reverse       ? CORE_RANGE_REVERSE
                                                  : 0);
    myco_buf_nest(&op->value, &scan->range.high);
    myco_buf_append(&op->value, &request->shard_indexes);
}

static bool supports_range_requests(const struct scan_state *scan)
{
    return myco_state_feature(scan->core->state, MYCO_FEATURE_DIRECT_ACCESS);
}

static enum myco_request request_kind(const struct scan_state *scan)
{
    if (scan->mode == BY_SHARD) return MYCO_REQUEST_SCAN;
    if (scan->mode != COUNT || supports_range_requests(scan)) return MYCO_REQUEST_RANGE_SCAN;
    return scan->prefix.size ? MYCO_REQUEST_COUNT_PREFIX : MYCO_REQUEST_COUNT;
}

/* Sends a request to the primary of its first shard. The callback never runs inside this call. */
static void send_request(struct scan_request *request)
{
    struct scan_state *scan = request->scan;
    uint64_t remaining_ms =
        saturating_sub(scan->deadline_ns, myco_now_ns(scan->core->env)) / 1000000;
    struct core_op *op = core_op_new(scan->core, request_kind(scan), scan->septum,
        remaining_ms ? (unsigned)remaining_ms : 1, on_response, request);
    scan->requests_in_flight++;
    op->name_tag = scan->name_tag;
    op->shard = request->first_shard;
    op->cancel_key = scan->data;
    op->fields.scan.limit = scan->item_limit - (scan->mode == BY_SHARD ? (uint32_t)scan->count : 0);
    op->fields.scan.keys_only = scan->keys_only;
    op->fields.scan.with_expiry = true;
    if (op->kind == MYCO_REQUEST_RANGE_SCAN) {
        write_range(request, op);
    } else {
        myco_buf_append(&op->key, &scan->prefix);
        myco_buf_bytes(&op->value, scan->after_key.data, scan->after_key.size);
    }
    if (scan->status)
        core_op_reject(op, scan->status, scan->message);
    else
        core_op_start(op);
}

static void send_to_primaries(struct scan_state *scan, const struct myco_septum_record *record)
{
    bool group_by_node = record && supports_range_requests(scan);
    for (uint32_t shard = 0; shard < scan->shard_count; shard++) {
        if (!scan->is_selected[shard]) continue;
        uint64_t node = group_by_node ? record->shards[shard].set.primary : 0;
        struct scan_request *request = node ? scan->requests : NULL;
        while (request && request->node != node) request = request->next;
        if (!request) request = request_new(scan, shard);
        request->node = node;
        myco_buf_u16(&request->shard_indexes, (uint16_t)shard);
    }
    for (struct scan_request *request = scan->requests; request; request = request->next)
        send_request(request);
}

/* Splits a request into one per shard, because the node that it went to does not serve all its
 * shards. Each new request goes to its shard's current primary, and waits if there is none. */
static void resend_per_shard(const struct scan_request *request)
{
    struct myco_reader in = myco_reader(request->shard_indexes.data, request->shard_indexes.size);
    while (myco_read_left(&in)) send_request(request_new(request->scan, myco_read_u16(&in)));
}

static void skip_unselected_shards(struct scan_state *scan)
{
    while (scan->shard < scan->shard_count && !scan->is_selected[scan->shard]) scan->shard++;
}

/* Requests more keys or ends the page. If it waited for an index, it ends at half the timeout. */
static void continue_shard_by_shard_scan(struct scan_state *scan)
{
    uint64_t halfway_ns = scan->started_ns + (scan->deadline_ns - scan->started_ns) / 2;
    scan->after_key = scan->has_more ? scan->bound_key : myco_bytes(NULL, 0);
    scan->shard += !scan->has_more;
    scan->has_more = false;
    skip_unselected_shards(scan);
    if (scan->shard >= scan->shard_count || scan->count >= scan->item_limit ||
        MYCO_AT_LIMIT(SCAN_PAGE_BYTES, scan->bytes) ||
        (scan->waited && myco_now_ns(scan->core->env) > halfway_ns))
        finish_scan(scan);
    else
        send_request(request_new(scan, scan->shard));
}

/* Starts the page again. The caller has not seen any of its keys. */
static void restart_page(struct scan_state *scan)
{
    discard_results(scan);
    scan->status = 0;
    scan->message[0] = '\0';
    scan->shard = 0;
    scan->after_key = myco_bytes(NULL, 0);
    start_scan(scan);
}

static void on_all_responses(struct scan_state *scan)
{
    if (scan->status == MYCO_ECOMPACTED && scan->mode == BY_SHARD && scan->has_cursor) {
        snprintf(scan->message, sizeof scan->message, OUTDATED_MESSAGE);
        finish_scan(scan);
    } else if (scan->status == MYCO_ECOMPACTED) {
        restart_page(scan);
    } else if (scan->status || scan->mode == COUNT) {
        finish_scan(scan);
    } else if (scan->mode == BY_SHARD) {
        continue_shard_by_shard_scan(scan);
    } else if (scan->mode == PROBE && scan->has_more) {
        scan->mode = BY_SHARD;
        restart_page(scan);
    } else {
        merge_pages(scan);
        finish_scan(scan);
    }
}

static void on_response(const struct myco_result *result, void *data)
{
    struct scan_request *request = data;
    struct scan_state *scan = request->scan;
    bool is_misrouted =
        result->status == MYCO_ECONFLICT && request->shard_indexes.size > sizeof(uint16_t);
    if (is_misrouted && !scan->status)
        resend_per_shard(request);
    else if (result->status)
        set_error(scan, result->status, result->message);
    else if (scan->mode == COUNT)
        scan->key_count += result->count;
    else
        read_page(request, result->value);
    if (!--scan->requests_in_flight) on_all_responses(scan);
}

/* Starts a scan. An unknown septum is treated as having one shard, whose request fails: with
 * ECLOSED if the septum was deleted, and otherwise with EINVAL once this node has joined. */
static void start_scan(struct scan_state *scan)
{
    const struct myco_state *state = scan->core->state;
    const struct myco_septum_record *record = myco_state_visible_septum(state, scan->origin_id);
    scan->septum = record                                                 ? record->id
                   : myco_state_septum_is_deleted(state, scan->origin_id) ? scan->origin_id
                                                                          : 0;
    scan->shard_count = record ? record->options.shard_count : 1;
    scan->reshard_count = record ? (uint16_t)record->reshard_count : 0;
    myco_free(scan->is_selected);
    scan->is_selected = myco_sharding_shards_for_prefix(record ? record->sharding : NULL,
        scan->shard_count, myco_buf_unchecked_slice(&scan->prefix));
    scan->selected_count = 0;
    for (uint32_t i = 0; i < scan->shard_count; i++) scan->selected_count += scan->is_selected[i];
    if (scan->prefix.failed || scan->cursor.failed || myco_key_range_failed(&scan->range))
        set_error(scan, MYCO_ENOMEM, NULL);
    if (scan->mode == PROBE && (scan->selected_count == 1 || !supports_range_requests(scan)))
        scan->mode = BY_SHARD;
    if (scan->mode != BY_SHARD) {
        send_to_primaries(scan, record);
        return;
    }
    skip_unselected_shards(scan);
    if (scan->shard >= scan->shard_count) scan->shard = scan->shard_count - 1;
    send_request(request_new(scan, scan->shard));
}

static struct scan_state *scan_new(struct myco_core *core, enum scan_mode mode, uint64_t septum,
    struct myco_slice prefix, unsigned timeout_ms, void *data)
{
    struct scan_state *scan = myco_alloc(sizeof *scan);
    scan->core = core;
    scan->mode = mode;
    scan->origin_id = core_reference_id(septum);
    scan->name_tag = core_reference_tag(septum);
    scan->data = data;
    scan->started_ns = myco_now_ns(core->env);
    scan->deadline_ns = core_deadline_ns(core, scan->started_ns, timeout_ms);
    myco_buf_bytes(&scan->prefix, prefix.data, prefix.size);
    myco_key_range_limit_to_prefix(&scan->range, prefix);
    return scan;
}

void myco_core_count_keys(struct myco_core *core, uint64_t septum, struct myco_slice prefix,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    struct scan_state *scan = scan_new(core, COUNT, septum, prefix, timeout_ms, data);
    scan->on_count = cb;
    start_scan(scan);
}

/* Returns false if the cursor cannot come from this kind of scan. */
static bool read_cursor(struct scan_state *scan, struct myco_slice cursor)
{
    struct myco_reader in = myco_reader(cursor.data, cursor.size);
    uint16_t shard = myco_read_u16(&in), layout = myco_read_u16(&in);
    struct myco_slice key = {in.at, myco_read_left(&in)};
    if (in.failed) return scan->mode != SORTED; /* Unsorted scans ignore a truncated cursor. */
    if (scan->mode == SORTED) {
        (scan->reverse ? myco_key_range_end_before : myco_key_range_limit_after)(&scan->range, key);
        return shard == SORTED_SHARD && layout == (scan->reverse ? BACKWARD : FORWARD) && key.size;
    }
    scan->mode = BY_SHARD;
    scan->has_cursor = true;
    scan->shard = shard;
    myco_buf_bytes(&scan->cursor, key.data, key.size);
    scan->after_key = myco_buf_unchecked_slice(&scan->cursor); /* start_scan() checks it. */
    const struct myco_septum_record *record =
        myco_state_visible_septum(scan->core->state, scan->origin_id);
    /* The node that made the cursor may be one resharding ahead of this node, but no more. */
    if (record && layout > record->reshard_count + 1) return false;
    if (record && layout != (uint16_t)record->reshard_count)
        set_error(scan, MYCO_ECOMPACTED, OUTDATED_MESSAGE);
    return true;
}

void myco_core_scan(struct myco_core *core, uint64_t septum,
    const struct myco_scan_options *options, myco_page_cb cb, void *data)
{
    MYCO_STARTS(cb, data);
    bool is_sorted =
        options->sorted || options->reverse || options->start.size || options->end.size;
    struct scan_state *scan = scan_new(
        core, is_sorted ? SORTED : PROBE, septum, options->prefix, options->timeout_ms, data);
    scan->item_limit =
        min_u32(or_default_u32(options->limit, DEFAULT_SCAN_LIMIT), CORE_SCAN_LIMIT_MAX);
    scan->keys_only = options->keys_only;
    scan->reverse = options->reverse;
    scan->on_page = cb;
    myco_key_range_start_at(&scan->range, options->start);
    myco_key_range_end_before(&scan->range, options->end);
    size_t common_size = myco_key_common_prefix_size(options->start, options->end);
    if (common_size > scan->prefix.size) { /* A longer prefix may select fewer shards. */
        myco_buf_clear(&scan->prefix);
        myco_buf_bytes(&scan->prefix, options->start.data, common_size);
    }
    if (options->cursor.size && !read_cursor(scan, options->cursor))
        set_error(scan, MYCO_EINVAL,
            "the cursor is not valid: pass one that a scan with the same order returned");
    start_scan(scan);
}
