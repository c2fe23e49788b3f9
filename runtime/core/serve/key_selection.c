/* See key_selection.h. It collects twice as much as it keeps, so it sorts rarely. */
#include "core/serve/key_selection.h"

#include <stdlib.h>

#include "base/mem.h"
#include "store/key_range.h"

#define KEPT_BYTES ((size_t)512 * 1024)

static struct myco_slice key_of(const struct core_selected *selected)
{
    return myco_bytes(selected->key, selected->size);
}

static int ascending(const void *a, const void *b)
{
    const struct core_selected *const *x = a, *const *y = b;
    return myco_key_compare(key_of(*x), key_of(*y));
}

static int descending(const void *a, const void *b)
{
    return ascending(b, a);
}

static void drop_last(struct core_selection *selection)
{
    selection->bytes -= selection->keys[--selection->count]->size;
    myco_free(selection->keys[selection->count]);
}

struct core_selection *core_selection_new(size_t wanted, bool reverse)
{
    struct core_selection *selection =
        myco_alloc(sizeof *selection + 2 * wanted * sizeof(struct core_selected *));
    selection->wanted = wanted;
    selection->reverse = reverse;
    return selection;
}

void core_selection_free(struct core_selection *selection)
{
    while (selection && selection->count) drop_last(selection);
    myco_free(selection);
}

void core_selection_add(struct core_selection *selection, struct myco_slice key, uint32_t shard)
{
    int order = selection->bound ? myco_key_compare(key, key_of(selection->bound)) : 0;
    if (selection->reverse ? order < 0 : order > 0) return;
    struct core_selected *selected = myco_alloc(sizeof *selected + key.size);
    *selected = (struct core_selected){shard, (uint32_t)key.size};
    memcpy(selected->key, key.data, key.size);
    selection->keys[selection->count++] = selected;
    selection->bytes += key.size;
    if (selection->count == 2 * selection->wanted || selection->bytes >= 2 * KEPT_BYTES)
        core_selection_sort(selection);
}

void core_selection_sort(struct core_selection *selection)
{
    qsort(selection->keys, selection->count, sizeof(struct core_selected *),
        selection->reverse ? descending : ascending);
    while (selection->count > selection->wanted || selection->bytes > KEPT_BYTES) {
        drop_last(selection);
        selection->bound = selection->keys[selection->count - 1];
    }
}
