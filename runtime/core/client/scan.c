/* Operations over all hyphae of a septum: their keys counted, or scanned page by page. */
#include <stdio.h>
#include <string.h>

#include "core/client/op.h"
#include "core/serve/serve.h"

#define OUTDATED       "the septum was resharded during the scan: start it again without a cursor"
#define SCAN_LIMIT     1000
#define SCAN_LIMIT_MAX 10000
#define SCAN_BYTES_MAX (4u * 1024 * 1024)

/* Gives, for each shard, whether it can hold the prefix. An unknown septum counts as one shard. */
static bool *select_shards(const struct myco_septum_record *record, struct myco_slice prefix)
{
    return record ? myco_sharding_select(record->sharding, record->options.hyphae, prefix)
                  : myco_sharding_select(NULL, 1, prefix);
}

/* Returns the ID to send requests to. Without a record, they fail: with ECLOSED if the septum was
 * deleted, and otherwise with EINVAL once this node has joined. */
static uint64_t target_of(
    const struct myco_core *core, const struct myco_septum_record *record, uint64_t origin)
{
    if (record) return record->id;
    return myco_state_septum_gone(core->state, origin) ? origin : 0;
}

/* ── counting: every hypha's primary, added up ── */

struct count {
    struct myco_core *core;
    uint64_t origin;
    struct myco_buf prefix;
    unsigned timeout_ms;
    uint32_t left;
    uint64_t sum;
    int status;
    char message[160];
    myco_result_cb cb;
    void *data;
};

static void counted(const struct myco_result *result, void *data)
{
    struct count *count = data;
    count->sum += result->count;
    if (result->status && !count->status) {
        count->status = result->status;
        snprintf(count->message, sizeof count->message, "%s", result->message);
    }
    if (--count->left) return;
    struct myco_result total = {
        .status = count->status, .message = count->message, .count = count->sum};
    if (count->status == MYCO_ECOMPACTED)
        myco_core_count(count->core, count->origin, myco_buf_as_slice(&count->prefix),
            count->timeout_ms, count->cb, count->data);
    else
        count->cb(&total, count->data);
    myco_buf_free(&count->prefix);
    myco_free(count);
}

void myco_core_count(struct myco_core *core, uint64_t septum, struct myco_slice prefix,
    unsigned timeout_ms, myco_result_cb cb, void *data)
{
    const struct myco_septum_record *record = myco_state_septum_current(core->state, septum);
    struct count *count = myco_alloc(sizeof *count);
    uint32_t shards = record ? record->options.hyphae : 1;
    bool *selected = select_shards(record, prefix);
    for (uint32_t h = 0; h < shards; h++) count->left += selected[h];
    enum myco_request what = prefix.size ? MYCO_REQUEST_COUNT_PREFIX : MYCO_REQUEST_COUNT;
    count->core = core;
    count->origin = septum;
    count->timeout_ms = timeout_ms;
    myco_buf_bytes(&count->prefix, prefix.data, prefix.size);
    count->cb = cb;
    count->data = data;
    for (uint32_t h = 0; h < shards; h++) {
        if (!selected[h]) continue;
        struct core_op *op =
            core_op_new(core, what, target_of(core, record, septum), timeout_ms, counted, count);
        op->hypha = h;
        op->asker = data;
        myco_buf_bytes(&op->key, prefix.data, prefix.size);
        core_op_start(op);
    }
    myco_free(selected);
}

/* ── scanning: hypha by hypha ── the cursor is u16 shard, u16 layout of the septum, and the last key */

struct scan {
    struct myco_core *core;
    uint64_t septum, deadline_ns;
    struct myco_buf prefix, after, items;
    uint32_t hypha, hyphae, limit, count;
    uint64_t origin;
    uint16_t layout;
    bool is_invalid;
    bool has_cursor, is_outdated; /* The cursor belongs to shards that no longer serve. */
    bool *selected;               /* For each shard, whether it can hold the prefix. */
    bool keys_only;
    myco_page_cb cb;
    void *data;
};

static void scan_next(struct scan *scan);

static void skip_unselected(struct scan *scan)
{
    while (scan->hypha < scan->hyphae && !scan->selected[scan->hypha]) scan->hypha++;
}

static void scan_end(struct scan *scan, int status, const char *message)
{
    struct myco_reader in = myco_reader(scan->items.data, scan->items.size);
    struct myco_scan_item *items = myco_alloc((scan->count + 1) * sizeof *items);
    uint64_t *expires_in_ms = myco_alloc((scan->count + 1) * sizeof *expires_in_ms);
    uint8_t *types = myco_alloc(scan->count + 1);
    for (uint32_t i = 0; i < scan->count; i++) {
        items[i].key = myco_read_slice(&in);
        items[i].value = myco_read_slice(&in);
        items[i].version = myco_read_u64(&in);
        expires_in_ms[i] = myco_read_u64(&in);
        types[i] = myco_read_u8(&in);
    }
    struct myco_buf cursor = {0};
    if (scan->hypha < scan->hyphae && !status) {
        myco_buf_u16(&cursor, (uint16_t)scan->hypha);
        myco_buf_u16(&cursor, scan->layout);
        myco_buf_bytes(&cursor, scan->after.data, scan->after.size);
    }
    struct myco_page page = {status, message, items, status ? 0 : scan->count,
        myco_buf_as_slice(&cursor), expires_in_ms, types};
    scan->cb(&page, scan->data);
    myco_free(items);
    myco_free(expires_in_ms);
    myco_free(types);
    myco_buf_free(&cursor);
    myco_buf_free(&scan->prefix);
    myco_buf_free(&scan->after);
    myco_buf_free(&scan->items);
    myco_free(scan->selected);
    myco_free(scan);
}

static void use_layout(struct scan *scan, const struct myco_septum_record *record)
{
    scan->septum = target_of(scan->core, record, scan->origin);
    scan->hyphae = record ? record->options.hyphae : 1;
    scan->layout = record ? (uint16_t)record->layout : 0;
    myco_free(scan->selected);
    scan->selected = select_shards(record, myco_buf_as_slice(&scan->prefix));
    skip_unselected(scan);
    if (scan->hypha >= scan->hyphae) scan->hypha = scan->hyphae - 1;
}

/* A first page can start again, because the caller has not seen any key yet. */
static void on_resharded(struct scan *scan)
{
    if (scan->has_cursor) {
        scan_end(scan, MYCO_ECOMPACTED, OUTDATED);
        return;
    }
    scan->hypha = scan->count = 0;
    myco_buf_clear(&scan->after);
    myco_buf_clear(&scan->items);
    use_layout(scan, myco_state_septum_current(scan->core->state, scan->origin));
    scan_next(scan);
}

/* A page of one hypha: u32 count, u8 flags, then items: slice key, slice value, u64 version, and
 * with CORE_SCAN_EXPIRIES u64 expires_in_ms, which earlier versions don't say; with
 * CORE_SCAN_TYPES u8 type. */
static void scanned(const struct myco_result *result, void *data)
{
    struct scan *scan = data;
    if (result->status == MYCO_ECOMPACTED) {
        on_resharded(scan);
        return;
    }
    if (result->status) {
        scan_end(scan, result->status, result->message);
        return;
    }
    struct myco_reader in = myco_reader(result->value.data, result->value.size);
    uint32_t count = myco_read_u32(&in);
    uint8_t flags = myco_read_u8(&in);
    struct myco_slice last = {NULL, 0};
    for (uint32_t i = 0; i < count; i++) {
        last = myco_read_slice(&in);
        myco_buf_slice(&scan->items, last);
        myco_buf_slice(&scan->items, myco_read_slice(&in));
        myco_buf_u64(&scan->items, myco_read_u64(&in));
        myco_buf_u64(&scan->items, flags & CORE_SCAN_EXPIRIES ? myco_read_u64(&in) : 0);
        myco_buf_u8(&scan->items, flags & CORE_SCAN_TYPES ? myco_read_u8(&in) : 0);
        if (in.bad) break;
    }
    if (!myco_read_done(&in) || scan->items.failed) {
        scan_end(scan, MYCO_EPROTO, "the reply to a scan is malformed");
        return;
    }
    scan->count += count;
    myco_buf_clear(&scan->after);
    if (flags & CORE_SCAN_MORE) {
        myco_buf_bytes(&scan->after, last.data, last.size);
    } else {
        scan->hypha++;
        skip_unselected(scan);
    }
    if (scan->hypha >= scan->hyphae || scan->count >= scan->limit ||
        scan->items.size >= SCAN_BYTES_MAX)
        scan_end(scan, 0, "");
    else
        scan_next(scan);
}

static void scan_next(struct scan *scan)
{
    uint64_t now = myco_now_ns(scan->core->env);
    uint64_t left_ms = scan->deadline_ns > now ? (scan->deadline_ns - now) / 1000000 : 0;
    struct core_op *op = core_op_new(scan->core, MYCO_REQUEST_SCAN, scan->septum,
        left_ms ? (unsigned)left_ms : 1, scanned, scan);
    op->hypha = scan->hypha;
    op->asker = scan->data;
    op->limit = scan->limit - scan->count;
    op->keys_only = scan->keys_only;
    op->put.if_absent = true; /* and when each expires */
    myco_buf_bytes(&op->key, scan->prefix.data, scan->prefix.size);
    myco_buf_bytes(&op->value, scan->after.data, scan->after.size);
    if (scan->is_invalid)
        core_op_refuse(op, MYCO_EINVAL, "the cursor is not valid: pass one that a scan returned");
    else if (scan->is_outdated)
        core_op_refuse(op, MYCO_ECOMPACTED, OUTDATED);
    else
        core_op_start(op);
}

void myco_core_scan(struct myco_core *core, uint64_t septum, struct myco_slice prefix,
    struct myco_slice cursor, unsigned limit, bool keys_only, unsigned timeout_ms, myco_page_cb cb,
    void *data)
{
    const struct myco_septum_record *record = myco_state_septum_current(core->state, septum);
    struct scan *scan = myco_alloc(sizeof *scan);
    scan->core = core;
    scan->origin = septum;
    scan->limit = limit == 0 ? SCAN_LIMIT : limit > SCAN_LIMIT_MAX ? SCAN_LIMIT_MAX : limit;
    scan->keys_only = keys_only;
    scan->cb = cb;
    scan->data = data;
    scan->deadline_ns = myco_now_ns(core->env) +
                        (uint64_t)(timeout_ms ? timeout_ms : core->options.timeout_ms) * 1000000;
    myco_buf_bytes(&scan->prefix, prefix.data, prefix.size);
    if (cursor.size >= 4) {
        struct myco_reader in = myco_reader(cursor.data, cursor.size);
        scan->has_cursor = true;
        scan->hypha = myco_read_u16(&in);
        uint16_t layout = myco_read_u16(&in);
        scan->is_outdated = record && layout != (uint16_t)record->layout;
        /* The cursor's node may have applied one more resharding than this one. */
        scan->is_invalid = record && layout > record->layout + 1;
        myco_buf_bytes(&scan->after, in.at, myco_read_left(&in));
    }
    use_layout(scan, record);
    scan_next(scan);
}
