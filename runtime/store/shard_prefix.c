/* See shard_prefix.h. */
#include "store/shard_prefix.h"

#include "store/container_internal.h"

static bool is_in_prefix(
    const struct myco_container *container, struct myco_slice key, uint64_t count)
{
    struct myco__element element;
    uint64_t place;
    return myco_container_find(container, key, &element, &place) && place < count;
}

uint64_t myco__prefix_step(const struct myco_container *before, const struct myco_container *after,
    const struct myco__step *step, struct myco_slice bytes, uint64_t count, struct myco_buf *out)
{
    struct myco__element element;
    uint64_t place, removed;
    switch (step->what) {
    case MYCO__EDIT_PUT:
    case MYCO__EDIT_PUT_EXPIRING:
    case MYCO__EDIT_DROP: {
        bool had = is_in_prefix(before, step->element.key, count);
        bool has = is_in_prefix(after, step->element.key, count);
        if (has) myco_buf_bytes(out, bytes.data, bytes.size);
        if (had && !has) myco_edit_drop(out, step->element.key);
        return count + has - had;
    }
    case MYCO__EDIT_INSERT:
        place = myco__place_of(step->place, after->count);
        if (place >= count) return count;
        myco_edit_insert(out, (int64_t)place, step->element.value);
        return count + 1;
    case MYCO__EDIT_SET:
        place = myco__place_of(step->place, after->count);
        if (place < count && myco_container_at(after, place, &element))
            myco_edit_set(out, (int64_t)place, element.value);
        return count;
    case MYCO__EDIT_REMOVE:
        myco__step_range(step, before->count, &place, &removed);
        if (place >= count || removed == 0) return count;
        if (removed > count - place) removed = count - place;
        myco_edit_remove(out, (int64_t)place, removed);
        return count - removed;
    case MYCO__EDIT_PATCH: /* What it writes beyond the prefix is overwritten later. */
        if ((uint64_t)step->place < count * MYCO__PAGE_SIZE)
            myco_buf_bytes(out, bytes.data, bytes.size);
        return count;
    case MYCO__EDIT_SPREAD: return before->spread ? count : 0;
    case MYCO__EDIT_CLEAR:
    case MYCO__EDIT_FROM: break;
    }
    return 0;
}

int myco_prefix_follow(struct myco_hypha *hypha, const struct myco_container *before,
    const struct myco_container *after, struct myco_slice edits, uint64_t *count,
    struct myco_buf *out)
{
    const uint8_t *at = (const uint8_t *)edits.data + 1, *end = at + edits.size - 1;
    struct myco_container *held = NULL; /* The collection between two steps. */
    struct myco_buf one = {0};
    int rc = 0;
    while (rc == 0 && *count > 0 && at < end) {
        struct myco__step step;
        struct myco_container *next = NULL;
        struct myco_slice bytes = {at, (size_t)(myco__step_read(at, end, &step) - at)};
        at += bytes.size;
        if (at < end) {
            myco_buf_clear(&one);
            myco_edits_begin(&one, myco_edits_type(edits));
            myco_buf_bytes(&one, bytes.data, bytes.size);
            rc = one.failed ? MYCO_ENOMEM
                            : myco_hypha_edit(hypha, before, myco_buf_as_slice(&one), &next);
        }
        const struct myco_container *result = at < end ? next : after;
        *count = result ? myco__prefix_step(before, result, &step, bytes, *count, out) : 0;
        myco_hypha_let_go(hypha, held);
        before = held = next;
        if (!next) break;
    }
    myco_hypha_let_go(hypha, held);
    myco_buf_free(&one);
    return out->failed ? MYCO_ENOMEM : rc;
}
