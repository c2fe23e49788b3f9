/* Computes edits and queries of collections from their latest version. The log gets the edits as
 * requested, and each replica applies them to the same collection.
 *
 * A reply is: u8 type, number position of the first element, number of elements before the change,
 * and the elements as in store/container.h. A query is a u8 kind, followed by:
 *
 *     KEYS       elements that have only a key
 *     POSITIONS  number 2 × position (-2 × position - 1 if negative), number limit (0: all)
 *     SCORES     8 bytes low score, 8 bytes high score, then as POSITIONS within that range */
#include <stdio.h>

#include "core/serve/atomic_update.h"
#include "store/container.h"

#define REPLY_SIZE_MAX (1024u * 1024)

const char *core_wrong_type_message(const struct myco_container *container)
{
    static const char *const messages[] = {
        [MYCO_TYPE_HASH] = "the key holds a hash: read it with the hash operations",
        [MYCO_TYPE_LIST] = "the key holds a list: read it with the list operations",
        [MYCO_TYPE_SET] = "the key holds a set: read it with the set operations",
        [MYCO_TYPE_SORTED] = "the key holds a sorted set: read it with the sorted set operations",
        [MYCO_TYPE_STREAM] = "the key holds a stream value: read it with XRANGE or XREAD",
    };
    return messages[container->type];
}

struct element_writer {
    struct myco_buf *out;
    uint64_t elements_left;
};

static bool write_element(const struct myco__element *element, void *data)
{
    struct element_writer *writer = data;
    if (writer->elements_left == 0) return false;
    myco_element_write(writer->out, element);
    return --writer->elements_left > 0 && writer->out->size < REPLY_SIZE_MAX;
}

static void write_element_range(const struct myco_container *container, uint64_t position,
    uint64_t count, struct core_outcome *out)
{
    struct element_writer writer = {&out->owned_bytes, count};
    myco_buf_u8(&out->owned_bytes, (uint8_t)container->type);
    myco_varint_write(&out->owned_bytes, position);
    myco_varint_write(&out->owned_bytes, container->element_count);
    myco_container_each(container, position, write_element, &writer);
}

void core_compute_edit(const struct myco_change *change, const struct core_change_input *input,
    struct core_outcome *out)
{
    const struct myco_container *existing = input->item ? input->item->container : NULL;
    enum myco_type type = myco_edits_type(change->value);
    bool replaces_value = myco_edits_replace_value(change->value);
    if (input->item && !replaces_value && (!existing || existing->type != type)) {
        snprintf(out->message_buffer, sizeof out->message_buffer, "the key holds a %s, not a %s",
            myco_type_name(existing ? existing->type : MYCO_TYPE_STRING), myco_type_name(type));
        core_outcome_fail(out, MYCO_EINVAL, out->message_buffer);
        return;
    }
    uint64_t position = 0, count = 0;
    if (existing && existing->type != type) existing = NULL;
    /* Other edits leave the range empty. */
    if (existing) (void)myco_edits_removed_range(existing, change->value, &position, &count);
    if (existing)
        write_element_range(existing, position, count, out);
    else
        myco_buf_u8(&out->owned_bytes, (uint8_t)type), myco_buf_u16(&out->owned_bytes, 0);
    out->reply_value = myco_buf_unchecked_slice(&out->owned_bytes);
    out->must_log_write = true;
    out->op = MYCO_OP_EDIT;
    out->value = change->value;
}

static void find_elements_by_key(
    const struct myco_container *container, struct myco_reader *in, struct core_outcome *out)
{
    struct myco__element wanted, found;
    struct myco_buf elements = {0};
    uint64_t first_position = 0, position;
    while (myco_read_left(in) > 0 && elements.size < REPLY_SIZE_MAX) {
        if (!myco_element_read(in, &wanted)) {
            in->failed = true;
            break;
        }
        if (!myco_container_find(container, wanted.key, &found, &position)) continue;
        if (elements.size == 0) first_position = position;
        myco_element_write(&elements, &found);
    }
    myco_buf_u8(&out->owned_bytes, (uint8_t)container->type);
    myco_varint_write(&out->owned_bytes, first_position);
    myco_varint_write(&out->owned_bytes, container->element_count);
    myco_buf_append(&out->owned_bytes, &elements);
    myco_buf_free(&elements);
}

/* Writes the elements at the positions that `in` requests, relative to the range [begin, end). */
static void select_by_position(const struct myco_container *container, struct myco_reader *in,
    uint64_t begin, uint64_t end, struct core_outcome *out)
{
    uint64_t zigzag_start = myco_varint_read(in), max = myco_varint_read(in), total = end - begin;
    uint64_t start_index = zigzag_start >> 1;
    if (zigzag_start & 1)
        start_index =
            start_index < total ? total - start_index - 1 : 0; /* Position -1 is the last. */
    if (start_index > total) start_index = total;
    uint64_t element_count = total - start_index;
    if (max > 0 && max < element_count) element_count = max;
    write_element_range(container, begin + start_index, element_count, out);
}

void core_query_elements(const struct myco_change *change, const struct core_change_input *input,
    struct core_outcome *out)
{
    const struct myco_container *container = input->item->container;
    struct myco_reader in = myco_reader(change->value.data, change->value.size);
    if (!container || container->type == MYCO_TYPE_STRING) {
        core_outcome_fail(out, MYCO_EINVAL, "the key holds a plain value: read it with get");
        return;
    }
    enum core_element_query kind = (enum core_element_query)myco_read_u8(&in);
    if (kind == CORE_QUERY_KEYS) {
        find_elements_by_key(container, &in, out);
    } else if (kind == CORE_QUERY_POSITIONS) {
        select_by_position(container, &in, 0, container->element_count, out);
    } else if (kind == CORE_QUERY_SCORES && container->type == MYCO_TYPE_SORTED) {
        double low = myco_score_decode(myco_read_bytes(&in, MYCO_SCORE_SIZE));
        double high = myco_score_decode(myco_read_bytes(&in, MYCO_SCORE_SIZE));
        uint64_t begin = myco_container_score_rank(container, low, false);
        uint64_t end = myco_container_score_rank(container, high, true);
        select_by_position(container, &in, begin, end > begin ? end : begin, out);
    } else {
        in.failed = true;
    }
    out->reply_value = myco_buf_unchecked_slice(&out->owned_bytes);
    out->count = container->element_count;
    if (in.failed)
        core_outcome_fail(out, MYCO_EINVAL,
            "this kind of read is not supported for the type of value that the key holds");
}
