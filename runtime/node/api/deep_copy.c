/* Deep copies of the structs that callbacks receive: see node_copier in node/callback_queue.h. */
#include "base/mem.h"
#include "node/call.h"

struct node_copier {
    char *block; /* NULL while measuring, during which nothing may be changed */
    size_t size;
};

static inline void *copy_unaligned(struct node_copier *copier, const void *bytes, size_t size)
{
    size_t offset = copier->size;
    copier->size += size;
    if (!copier->block) return (void *)(uintptr_t)bytes;
    if (size) memcpy(copier->block + offset, bytes, size);
    return copier->block + offset;
}

void *node_copy_bytes(struct node_copier *copier, const void *bytes, size_t size)
{
    copier->size = (copier->size + sizeof(uint64_t) - 1) / sizeof(uint64_t) * sizeof(uint64_t);
    return copy_unaligned(copier, bytes, size);
}

void node_copy_slice(struct node_copier *copier, struct myco_slice *slice)
{
    if (copier->block)
        slice->data = copy_unaligned(copier, slice->data, slice->size);
    else
        copier->size += slice->size;
}

void node_copy_text(struct node_copier *copier, const char **text)
{
    const char *copy = *text ? node_copy_bytes(copier, *text, strlen(*text) + 1) : NULL;
    if (copier->block) *text = copy;
}

size_t node_copy_size(node_copy_fn *copy, void *value)
{
    struct node_copier copier = {0};
    copy(&copier, value);
    return copier.size;
}

void node_copy_to(node_copy_fn *copy, void *value, void *block)
{
    copy(&(struct node_copier){block}, value);
}

void *node_copy_new(node_copy_fn *copy, void *value, size_t header_size)
{
    char *block = myco_try_alloc(header_size + node_copy_size(copy, value) + 1);
    if (block) node_copy_to(copy, value, block + header_size);
    return block;
}

void node_copy_result(struct node_copier *copier, void *value)
{
    struct myco_result *result = value;
    node_copy_text(copier, &result->message);
    node_copy_slice(copier, &result->value);
}

void node_copy_msg(struct node_copier *copier, void *value)
{
    struct myco_msg *msg = value;
    node_copy_slice(copier, &msg->subject);
    node_copy_slice(copier, &msg->data);
    node_copy_slice(copier, &msg->reply);
    node_copy_slice(copier, &msg->headers);
    node_copy_text(copier, &msg->fence.name);
    node_copy_text(copier, &msg->id);
}

void node_copy_record(struct node_copier *copier, void *value)
{
    struct myco_stream_record *record = value;
    node_copy_msg(copier, &record->msg);
    node_copy_slice(copier, &record->key);
    node_copy_slice(copier, &record->id);
}

/* The items come first, because myco_stream_page_release() frees the block through them. */
void node_copy_stream_page(struct node_copier *copier, void *value)
{
    struct myco_stream_page *page = value;
    struct myco_stream_record *items =
        node_copy_bytes(copier, page->items, page->count * sizeof *items);
    page->items = items;
    for (size_t i = 0; i < page->count; i++) node_copy_record(copier, &items[i]);
    node_copy_text(copier, &page->message);
}

/* The items come first, because myco_page_release() frees the block through them. */
void node_copy_page(struct node_copier *copier, void *value)
{
    struct myco_page *page = value;
    struct myco_scan_item *items =
        node_copy_bytes(copier, page->items, page->count * sizeof *items);
    page->items = items;
    for (size_t i = 0; i < page->count; i++) {
        node_copy_slice(copier, &items[i].key);
        node_copy_slice(copier, &items[i].value);
    }
    page->expires_in_ms =
        node_copy_bytes(copier, page->expires_in_ms, page->count * sizeof(uint64_t));
    page->types = node_copy_bytes(copier, page->types, page->count);
    node_copy_slice(copier, &page->cursor);
    node_copy_text(copier, &page->message);
}

const struct myco_change_event *node_copy_changes(
    struct node_copier *copier, const struct myco_change_event *changes, size_t count)
{
    struct myco_change_event *copies = node_copy_bytes(copier, changes, count * sizeof *copies);
    for (size_t i = 0; i < count; i++) {
        node_copy_slice(copier, &copies[i].key);
        node_copy_slice(copier, &copies[i].value);
    }
    return copies;
}
