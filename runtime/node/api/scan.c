/* The blocking form of a scan, which copies the page for its caller. */
#include "base/mem.h"
#include "node/call.h"

struct scan {
    struct node_waiter waiter;
    struct myco_page *page;
};

/* One allocation holds the items, their TTLs and types, and all bytes that they point to. */
static bool copy_page(struct myco_page *to, const struct myco_page *from)
{
    size_t count = from->count, size = from->cursor.size + 1;
    for (size_t i = 0; i < count; i++) size += from->items[i].key.size + from->items[i].value.size;
    struct myco_scan_item *items =
        myco_try_alloc(count * (sizeof *items + sizeof(uint64_t) + 1) + size);
    if (!items) return false;
    char *at = (char *)&items[count];
    *to = (struct myco_page){.message = "", .items = items, .count = count};
    to->expires_in_ms =
        node_copy(&at, myco_bytes(from->expires_in_ms, count * sizeof(uint64_t))).data;
    to->types = node_copy(&at, myco_bytes(from->types, count)).data;
    to->cursor = node_copy(&at, from->cursor);
    for (size_t i = 0; i < count; i++) {
        items[i] = from->items[i];
        items[i].key = node_copy(&at, from->items[i].key);
        items[i].value = node_copy(&at, from->items[i].value);
    }
    return true;
}

static void on_page(const struct myco_page *page, void *data)
{
    struct scan *scan = data;
    struct myco_result result = {.status = page->status, .message = page->message};
    if (!page->status && !copy_page(scan->page, page))
        result = (struct myco_result){.status = MYCO_ENOMEM,
            .message = "out of memory for a page of the scan: use a lower limit"};
    node_waiter_wake(&result, &scan->waiter);
}

int myco_scan(struct myco_septum *septum, struct myco_slice prefix, struct myco_slice cursor,
    unsigned limit, bool keys_only, unsigned timeout_ms, struct myco_page *page,
    struct myco_err *err)
{
    struct scan scan = {.page = page};
    *page = (struct myco_page){0};
    int rc = node_refuse_on_loop(septum->node, err);
    if (rc) return rc;
    node_waiter_init(&scan.waiter, septum->node, err, NULL);
    rc = myco_scan_async(septum, prefix, cursor, limit, keys_only, timeout_ms, on_page, &scan);
    return node_waiter_wait(&scan.waiter, rc, "scan");
}

void myco_page_release(struct myco_page *page)
{
    myco_free((void *)(uintptr_t)page->items);
    *page = (struct myco_page){0};
}
