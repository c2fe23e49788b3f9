/* Scans and counts at a shard's primary. */
#include <stdio.h>
#include <string.h>

#include "core/serve/maintenance.h"
#include "core/serve/serve.h"
#include "core/serve/table_scan.h"
#include "core/serve/value_compression.h"
#include "core/shards/replicas.h"
#include "store/container.h"
#include "store/hash_expiry.h"

#define PAGE_BYTES_MAX (512u * 1024) /* of one answer to a scan */

struct page {
    const struct myco_septum_options *options;
    struct myco_buf *out;
    struct myco_buf room;
    uint32_t count, limit;
    uint64_t now_ms;
    int status;
    bool keys_only, expiries, more;
};

static bool add_to_page(const struct myco_table_item *item, void *data)
{
    struct page *page = data;
    struct myco_slice value = {NULL, 0};
    size_t size = 0;
    bool valued = !page->keys_only && !item->container;
    bool paged = !page->keys_only && core_is_paged(item);
    if (valued) page->status = core_stored_size(page->options, item->value, &size);
    if (paged) size = (size_t)myco_container_length(item->container);
    if (page->status) return false;
    if (page->count == page->limit ||
        (page->count && page->out->size + item->key.size + size > PAGE_BYTES_MAX)) {
        page->more = true;
        return false;
    }
    if (valued) page->status = core_load_value(page->options, item->value, &page->room, &value);
    if (paged) {
        struct myco_table_item flat = *item;
        page->status = core_flatten(&flat, &page->room);
        value = flat.value;
    }
    if (page->status) return false;
    myco_buf_slice(page->out, item->key);
    myco_buf_slice(page->out, value);
    myco_buf_u64(page->out, item->version);
    if (page->expiries)
        myco_buf_u64(page->out, item->expires_ms ? item->expires_ms - page->now_ms : 0);
    if (page->options->types)
        myco_buf_u8(page->out, item->container ? (uint8_t)item->container->type : 0);
    page->count++;
    return true;
}

enum { SCAN_KEYS_ONLY = 1, SCAN_EXPIRIES = 2 };

/* Without a pass, the table is read at once. The query's limit is one more than the page's. */
static void write_page(const struct core_pass *pass, struct core_hypha *copy,
    const struct core_pass_query *query, struct myco_buf *out, struct myco_result *result)
{
    const struct myco_septum_record *septum = myco_state_septum(copy->core->state, copy->septum);
    struct myco_slice after = query->after;
    bool keys_only = query->flags & SCAN_KEYS_ONLY, expiries = query->flags & SCAN_EXPIRIES;
    struct page page = {.options = &septum->options,
        .out = out,
        .limit = query->limit - 1,
        .now_ms = core_expiry_now(copy),
        .keys_only = keys_only,
        .expiries = expiries};
    myco_buf_u32(out, 0);
    myco_buf_u8(out, 0);
    if (!after.size) after.data = NULL;
    if (pass && core_pass_each(pass, add_to_page, &page)) page.more = true;
    if (!pass)
        myco_table_page(myco_hypha_table(copy->hypha), query->prefix, after, query->limit,
            page.now_ms, add_to_page, &page);
    myco_buf_free(&page.room);
    if (out->failed) page.status = MYCO_ENOMEM;
    result->status = page.status;
    result->message = page.status == MYCO_ECORRUPT ? core_stored_damaged
                      : page.status                ? myco_strerror(page.status)
                                                   : "";
    if (page.status) return;
    memcpy(out->data, &page.count, 4);
    out->data[4] = (page.more ? CORE_SCAN_MORE : 0) | (expiries ? CORE_SCAN_EXPIRIES : 0) |
                   (septum->options.types ? CORE_SCAN_TYPES : 0);
    result->value = myco_buf_as_slice(out);
}

static void finish_page(const struct core_pass *pass, struct core_hypha *copy,
    const struct core_pass_query *query, struct core_reply *reply)
{
    struct myco_result result = {0};
    write_page(pass, copy, query, &reply->value, &result);
    reply->status = result.status;
    snprintf(reply->message, sizeof reply->message, "%s", result.message);
}

int core_serve_scan(struct core_hypha *copy, struct myco_slice prefix, struct myco_slice after,
    uint32_t limit, bool keys_only, bool expiries, const struct core_token *token)
{
    struct core_pass_query query = {.prefix = prefix,
        .after = after,
        .limit = (limit > 10000 ? 10000 : limit) + 1,
        .flags = (keys_only ? SCAN_KEYS_ONLY : 0) | (expiries ? SCAN_EXPIRIES : 0),
        .finish = finish_page};
    if (core_pass_needed(copy)) return core_pass_start(copy, &query, token);
    struct myco_buf page = {0};
    struct myco_result result = {0};
    write_page(NULL, copy, &query, &page, &result);
    token->answered(token, &result);
    myco_buf_free(&page);
    return 0;
}

struct counted {
    struct myco_slice prefix;
    uint64_t now_ms, count;
};

static bool count_one(const struct myco_table_item *item, void *data)
{
    struct counted *counted = data;
    bool alive = !myco_item_expired(item, counted->now_ms);
    if (alive && item->key.size >= counted->prefix.size &&
        memcmp(item->key.data, counted->prefix.data, counted->prefix.size) == 0)
        counted->count++;
    return true;
}

static uint64_t count_keys(const struct core_hypha *copy, struct myco_slice prefix)
{
    struct counted counted = {.prefix = prefix, .now_ms = core_expiry_now(copy)};
    if (!prefix.size) return myco_table_count_live(myco_hypha_table(copy->hypha), counted.now_ms);
    myco_table_each(myco_hypha_table(copy->hypha), count_one, &counted);
    return counted.count;
}

int core_serve_count(
    struct core_hypha *copy, struct myco_slice prefix, const struct core_token *token)
{
    bool needs_reading = prefix.size || core_expire_is_due(copy);
    if (needs_reading && core_pass_needed(copy))
        return core_pass_start(copy, &(struct core_pass_query){.prefix = prefix}, token);
    uint64_t count =
        needs_reading ? count_keys(copy, prefix) : myco_table_count(myco_hypha_table(copy->hypha));
    token->answered(token, &(struct myco_result){.message = "", .count = count});
    return 0;
}
