/* The public functions for hashes, lists, sets and sorted sets. An operation is a change whose
 * value encodes edits or a query, and its result encodes elements (core/serve/collections.c). */
#include <math.h>

#include "base/assert.h"
#include "base/mem.h"
#include "core/serve/atomic_update.h"
#include "node/call.h"
#include "store/container.h"

#define MALFORMED_MESSAGE "the value is not the result of an operation on a collection"
#define TRUNCATED_MESSAGE "an edit has removed more elements than the 1 MiB that it can return"

static int copy_to_value_and_free(struct myco_buf *written, struct myco_value *bytes)
{
    int rc =
        written->failed ? MYCO_ENOMEM : myco_value_copy(bytes, myco_buf_as_slice(written), 0, 0);
    myco_buf_free(written);
    return rc;
}

static void write_edit(struct myco_buf *out, enum myco_type type, const struct myco_edit *edit)
{
    uint8_t score[MYCO_SCORE_SIZE];
    struct myco__element element = {edit->element.key, edit->element.value};
    if (type == MYCO_TYPE_SORTED && edit->kind == MYCO_EDIT_PUT) {
        myco_score_encode(edit->element.score, score);
        element.value = myco_bytes(score, sizeof score);
    }
    switch (edit->kind) {
    case MYCO_EDIT_PUT: myco_edit_put(out, &element); break;
    case MYCO_EDIT_DROP: myco_edit_delete(out, element.key); break;
    case MYCO_EDIT_INSERT: myco_edit_insert(out, edit->place, element.value); break;
    case MYCO_EDIT_SET: myco_edit_set_list_element(out, edit->place, element.value); break;
    case MYCO_EDIT_REMOVE: myco_edit_remove_range(out, edit->place, edit->count); break;
    case MYCO_EDIT_CLEAR: myco_edit_clear(out); break;
    }
}

int myco_edits_pack(enum myco_type type, const struct myco_edit *edits, size_t count,
    struct myco_value *bytes, struct myco_err *err)
{
    struct myco_buf encoded = {0};
    myco_edits_begin(&encoded, type);
    for (size_t i = 0; i < count; i++) {
        size_t before = encoded.size;
        write_edit(&encoded, type, &edits[i]);
        if (encoded.size > before || encoded.failed) continue;
        myco_buf_free(&encoded);
        return myco_err(err, MYCO_EINVAL,
            "edit %zu of %zu in the request has an unknown operation type", i + 1, count);
    }
    if (!encoded.failed && !myco_edits_are_valid(myco_buf_as_slice(&encoded))) {
        const char *name = myco_type_name(type);
        myco_buf_free(&encoded);
        return myco_err(err, MYCO_EINVAL,
            "at least one of the %zu operations in the request is not valid for a value of type %s",
            count, name && type != MYCO_TYPE_STRING ? name : "container");
    }
    int rc = copy_to_value_and_free(&encoded, bytes);
    return rc ? myco_err(err, rc, "%s", myco_strerror(rc)) : 0;
}

int myco_query_pack(const struct myco_query *query, struct myco_value *bytes, struct myco_err *err)
{
    static const struct myco_query default_query = {0};
    struct myco_buf out = {0};
    uint8_t score[MYCO_SCORE_SIZE];
    if (!query) query = &default_query;
    if (query->scored && (isnan(query->low) || isnan(query->high)))
        return myco_err(
            err, MYCO_EINVAL, "the score is not a number: a score range must not contain NaN");
    if (query->keys) {
        myco_buf_u8(&out, CORE_QUERY_KEYS);
        for (size_t i = 0; i < query->key_count; i++)
            myco_element_write(&out, &(struct myco__element){.key = query->keys[i]});
    } else {
        myco_buf_u8(&out, query->scored ? CORE_QUERY_SCORES : CORE_QUERY_POSITIONS);
        if (query->scored) {
            myco_score_encode(query->low, score);
            myco_buf_bytes(&out, score, sizeof score);
            myco_score_encode(query->high, score);
            myco_buf_bytes(&out, score, sizeof score);
        }
        myco_edit_position_write(&out, query->from);
        myco_varint_write(&out, query->max);
    }
    int rc = copy_to_value_and_free(&out, bytes);
    return rc ? myco_err(err, rc, "%s", myco_strerror(rc)) : 0;
}

/* Decodes into one allocation: the elements, followed by the bytes that they point to. */
static int read_elements(struct myco_reader in, size_t count, struct myco_elements *elements)
{
    size_t data_size = myco_read_left(&in);
    struct myco_element *items = myco_try_alloc(count * sizeof *items + data_size + 1);
    if (!items) return MYCO_ENOMEM;
    uint8_t *bytes = memcpy(items + count, in.at, data_size);
    in = myco_reader(bytes, data_size);
    for (size_t i = 0; i < count; i++) {
        struct myco__element element;
        bool is_valid = myco_element_read(&in, &element);
        MYCO_ASSERT(is_valid); /* The caller has counted the valid elements. */
        items[i] = (struct myco_element){element.key, element.value, 0};
        if (elements->type != MYCO_TYPE_SORTED) continue;
        items[i].score = myco_score_decode(element.value);
        items[i].value.size = 0;
    }
    elements->items = elements->owner = items;
    elements->count = count;
    return 0;
}

int myco_elements_unpack(
    struct myco_slice value, uint64_t total, struct myco_elements *elements, uint64_t *before)
{
    struct myco_reader in = myco_reader(value.data, value.size);
    *elements = (struct myco_elements){.type = (enum myco_type)myco_read_u8(&in), .total = total};
    elements->place = myco_varint_read(&in);
    uint64_t previous_count = myco_varint_read(&in);
    if (before) *before = previous_count;
    struct myco_reader lookahead = in;
    struct myco__element element;
    size_t count = 0;
    while (myco_read_left(&lookahead) > 0 && myco_element_read(&lookahead, &element)) {
        if (elements->type == MYCO_TYPE_SORTED && element.value.size != MYCO_SCORE_SIZE)
            return node_fail(MYCO_EPROTO, MALFORMED_MESSAGE);
        count++;
    }
    if (in.failed || myco_read_left(&lookahead) > 0)
        return node_fail(MYCO_EPROTO, MALFORMED_MESSAGE);
    if (!before && count && total + count < previous_count)
        return node_fail(MYCO_ETOOBIG, TRUNCATED_MESSAGE);
    return read_elements(in, count, elements);
}

void myco_elements_release(struct myco_elements *elements)
{
    myco_free(elements->owner);
    *elements = (struct myco_elements){0};
}

bool myco_element_id(const struct myco_element *element, uint64_t id[2])
{
    const uint8_t *key = element->key.data;
    if (element->key.size != 1 + MYCO_ELEMENT_ID_SIZE || key[0] != MYCO_ID_KEY_TAG) return false;
    id[0] = id[1] = 0;
    for (unsigned i = 0; i < MYCO_ELEMENT_ID_SIZE; i++) id[i / 8] = id[i / 8] << 8 | key[1 + i];
    return true;
}

bool myco_element_field(struct myco_slice *rest, struct myco_element *field)
{
    struct myco_reader in = myco_reader(rest->data, rest->size);
    struct myco__element element;
    if (!myco_element_read(&in, &element)) return false;
    *field = (struct myco_element){element.key, element.value, 0};
    *rest = myco_bytes(in.at, myco_read_left(&in));
    return true;
}

/* Runs the change, waits for it, and decodes its result. Releases `value`. */
static int run_change(struct myco_septum *septum, struct myco_slice key, enum myco_change_kind kind,
    struct myco_value *value, const struct myco_change_options *options,
    struct myco_elements *elements, struct myco_edited *edited, struct myco_err *err)
{
    struct myco_changed changed = {0};
    struct myco_change change = {
        .kind = kind, .key = key, .value = myco_bytes(value->data, value->size)};
    int rc = myco_change(septum, &change, options, &changed, err);
    myco_value_release(value);
    if (rc) return rc;
    uint64_t count_before;
    struct myco_slice result = myco_bytes(changed.value.data, changed.value.size);
    rc = myco_elements_unpack(result, changed.count, elements, &count_before);
    if (rc == 0 && edited) {
        edited->version = changed.value.version;
        edited->before = count_before;
        edited->total = changed.count;
    }
    myco_value_release(&changed.value);
    return rc ? myco_err(err, rc, "cannot decode the reply: %s", myco_strerror(rc)) : 0;
}

int myco_edit(struct myco_septum *septum, struct myco_slice key, enum myco_type type,
    const struct myco_edit *edits, size_t count, const struct myco_change_options *options,
    struct myco_edited *edited, struct myco_err *err)
{
    struct myco_value bytes = {0};
    struct myco_elements removed = {0};
    int rc = myco_edits_pack(type, edits, count, &bytes, err);
    if (rc == 0)
        rc = run_change(septum, key, MYCO_CHANGE_EDIT, &bytes, options, &removed, edited, err);
    if (rc) return rc;
    if (edited && removed.count && edited->total + removed.count < edited->before)
        MYCO_WARN(&septum->node->log, "hypha", TRUNCATED_MESSAGE, "septum=%s", septum->name);
    if (edited)
        edited->taken = removed;
    else
        myco_elements_release(&removed);
    return 0;
}

/* Starts the change asynchronously. Releases `value`. */
static int submit_change(struct myco_septum *septum, struct myco_slice key,
    enum myco_change_kind kind, struct myco_value *value, const struct myco_change_options *options,
    myco_result_cb cb, void *data)
{
    struct myco_change change = {
        .kind = kind, .key = key, .value = myco_bytes(value->data, value->size)};
    int rc = myco_change_async(septum, &change, options, cb, data);
    myco_value_release(value);
    return rc;
}

int myco_edit_async(struct myco_septum *septum, struct myco_slice key, enum myco_type type,
    const struct myco_edit *edits, size_t count, const struct myco_change_options *options,
    myco_result_cb cb, void *data)
{
    struct myco_value bytes = {0};
    int rc = myco_edits_pack(type, edits, count, &bytes, myco_thread_err());
    return rc ? rc : submit_change(septum, key, MYCO_CHANGE_EDIT, &bytes, options, cb, data);
}

int myco_elements(struct myco_septum *septum, struct myco_slice key, const struct myco_query *query,
    const struct myco_change_options *options, struct myco_elements *elements, struct myco_err *err)
{
    struct myco_value bytes = {0};
    int rc = myco_query_pack(query, &bytes, err);
    return rc ? rc
              : run_change(septum, key, MYCO_CHANGE_ELEMENTS, &bytes, options, elements, NULL, err);
}

int myco_elements_async(struct myco_septum *septum, struct myco_slice key,
    const struct myco_query *query, const struct myco_change_options *options, myco_result_cb cb,
    void *data)
{
    struct myco_value bytes = {0};
    int rc = myco_query_pack(query, &bytes, myco_thread_err());
    return rc ? rc : submit_change(septum, key, MYCO_CHANGE_ELEMENTS, &bytes, options, cb, data);
}
