/* Tests hashes, lists, sets and sorted sets through the public C API, on their primary and from
 * other nodes. Would catch: fields and scores that are swapped in transit, wrong element counts, a
 * transaction whose edits do not see the previous state, and a result that leaks memory. */
#include "api_kit.h"

static struct myco_err err;

static bool is_text(struct myco_slice slice, const char *text)
{
    return slice.size == strlen(text) && memcmp(slice.data, text, slice.size) == 0;
}

static struct myco_edit put(const char *key, const char *value, double score)
{
    return (struct myco_edit){
        .kind = MYCO_EDIT_PUT, .element = {myco_str(key), myco_str(value), score}};
}

static void test_hash(struct myco_septum *septum, const char *who)
{
    struct myco_slice key = myco_str(who), wanted[] = {myco_str("milk"), myco_str("nobody")};
    struct myco_edit edits[] = {put("tea", "2", 0), put("milk", "1", 0)};
    struct myco_edited edited;
    struct myco_elements elements;
    struct myco_value value;
    is_int(myco_edit(septum, key, MYCO_TYPE_HASH, edits, 2, NULL, &edited, &err), 0,
        "%s: two fields are put into a hash", who);
    ok(edited.before == 0 && edited.total == 2 && edited.version > 0,
        "the edit reports two new fields");
    myco_elements_release(&edited.taken);
    is_int(myco_elements(septum, key, NULL, NULL, &elements, &err), 0, "a whole hash can be read");
    ok(elements.type == MYCO_TYPE_HASH && elements.count == 2 && elements.total == 2 &&
            is_text(elements.items[0].key, "tea") && is_text(elements.items[0].value, "2") &&
            is_text(elements.items[1].key, "milk") && is_text(elements.items[1].value, "1"),
        "a hash returns its fields in insertion order");
    myco_elements_release(&elements);
    struct myco_query query = {.keys = wanted, .key_count = 2};
    is_int(myco_elements(septum, key, &query, NULL, &elements, &err), 0,
        "a hash can be queried by field");
    ok(elements.count == 1 && is_text(elements.items[0].key, "milk"),
        "the query returns only the fields that exist");
    myco_elements_release(&elements);
    is_int(myco_get(septum, key, &value, &err), MYCO_EINVAL,
        "a plain get of a hash is rejected: %s", err.message);
    is_int(myco_edit(septum, key, MYCO_TYPE_LIST, edits, 0, NULL, NULL, &err), MYCO_EINVAL,
        "a list edit of a hash is rejected: %s", err.message);
    is_int(myco_edit(septum, key, MYCO_TYPE_SET, edits, 2, NULL, NULL, &err), MYCO_EINVAL,
        "set members with values are rejected: %s", err.message);
    is_int(myco_del(septum, key, NULL, &err), 0, "a hash can be deleted");
    is_int(myco_elements(septum, key, NULL, NULL, &elements, &err), MYCO_ENOTFOUND,
        "a deleted hash is not found");
}

static void test_sorted(struct myco_septum *septum)
{
    struct myco_slice key = myco_str("best");
    struct myco_edit edits[] = {put("ann", "", 7.5), put("bob", "", -2), put("cid", "", 9)};
    struct myco_edit first = {.kind = MYCO_EDIT_REMOVE, .place = 0, .count = 1};
    struct myco_query query = {.scored = true, .low = 0, .high = 8};
    struct myco_elements elements;
    struct myco_edited edited;
    is_int(myco_edit(septum, key, MYCO_TYPE_SORTED, edits, 3, NULL, NULL, &err), 0,
        "three members are put into a sorted set");
    is_int(myco_elements(septum, key, &query, NULL, &elements, &err), 0,
        "a sorted set can be queried by score");
    ok(elements.count == 1 && elements.place == 1 && elements.items[0].score == 7.5 &&
            is_text(elements.items[0].key, "ann"),
        "the query returns the matching member and its rank");
    myco_elements_release(&elements);
    is_int(myco_edit(septum, key, MYCO_TYPE_SORTED, &first, 1, NULL, &edited, &err), 0,
        "the lowest member is removed");
    ok(edited.taken.count == 1 && edited.taken.items[0].score == -2 && edited.total == 2,
        "the edit returns the removed member");
    myco_elements_release(&edited.taken);
}

static void test_large_removal(struct myco_septum *septum)
{
    static char large[600 * 1024];
    struct myco_slice key = myco_str("large");
    struct myco_edit push = {.kind = MYCO_EDIT_INSERT, .element.value = {large, sizeof large}};
    struct myco_edit removal = {.kind = MYCO_EDIT_REMOVE, .count = 3};
    struct myco_edited edited;
    for (unsigned i = 0; i < 6; i++)
        if (myco_edit(septum, key, MYCO_TYPE_LIST, &push, 1, NULL, NULL, &err))
            bail_out("%s", err.message);
    is_int(myco_edit(septum, key, MYCO_TYPE_LIST, &removal, 1, NULL, &edited, &err), 0,
        "a removal of more than 1 MiB succeeds");
    ok(edited.taken.count == 2 && edited.before - edited.total == 3,
        "its counts show that an element is missing from the result");
    myco_elements_release(&edited.taken);

    struct myco_value bytes;
    struct myco_changed changed;
    struct myco_elements elements;
    uint64_t before;
    if (myco_edits_pack(MYCO_TYPE_LIST, &removal, 1, &bytes, &err)) bail_out("%s", err.message);
    struct myco_change change = {
        .kind = MYCO_CHANGE_EDIT, .key = key, .value = myco_bytes(bytes.data, bytes.size)};
    if (myco_change(septum, &change, NULL, &changed, &err)) bail_out("%s", err.message);
    struct myco_slice result = myco_bytes(changed.value.data, changed.value.size);
    is_int(myco_elements_unpack(result, changed.count, &elements, NULL), MYCO_ETOOBIG,
        "an incomplete result is not decoded for a caller that cannot count the missing elements");
    is_int(myco_elements_unpack(result, changed.count, &elements, &before), 0,
        "it is decoded for a caller that asks for the previous count");
    myco_elements_release(&elements);
    myco_value_release(&changed.value);
    myco_value_release(&bytes);
}

/* Changes a list, a counter and a hash in one transaction. */
static void test_commit(struct myco_septum *septum)
{
    struct myco_edit push = {
        .kind = MYCO_EDIT_INSERT, .element.value = myco_str("job"), .place = -1};
    struct myco_edit state = put("state", "waiting", 0);
    struct myco_value bytes[2] = {0};
    struct myco_changed changed[3];
    is_int(myco_edits_pack(MYCO_TYPE_LIST, &push, 1, &bytes[0], &err), 0, "a list edit is packed");
    is_int(myco_edits_pack(MYCO_TYPE_HASH, &state, 1, &bytes[1], &err), 0, "a hash edit is packed");
    struct myco_change changes[] = {{.kind = MYCO_CHANGE_EDIT,
                                        .key = myco_str("{q}list"),
                                        .value = myco_bytes(bytes[0].data, bytes[0].size)},
        {.kind = MYCO_CHANGE_EDIT,
            .key = myco_str("{q}1"),
            .value = myco_bytes(bytes[1].data, bytes[1].size)},
        {.kind = MYCO_CHANGE_INCR, .key = myco_str("{q}count"), .delta = 1}};
    for (int round = 1; round <= 2; round++) {
        is_int(myco_commit(septum, changes, 3, NULL, changed, &err), 0, "transaction %d commits",
            round);
        ok((int)changed[0].count == round && changed[1].count == 1 &&
                (int)changed[2].count == round,
            "each change returns its new count");
        for (int i = 0; i < 3; i++) myco_value_release(&changed[i].value);
    }
    changes[2].if_absent = true;
    is_int(myco_commit(septum, changes, 3, NULL, NULL, &err), MYCO_ECONFLICT,
        "a failed condition aborts the transaction");
    struct myco_elements elements;
    is_int(myco_elements(septum, myco_str("{q}list"), NULL, NULL, &elements, &err), 0,
        "the list can be read");
    ok(elements.count == 2 && is_text(elements.items[1].value, "job"),
        "the aborted transaction did not change the list");
    myco_elements_release(&elements);
    myco_value_release(&bytes[0]);
    myco_value_release(&bytes[1]);
}

static void test_stream(struct myco_septum *septum)
{
    static const char id_key[] = "\0\0\0\0\0\0\0\1\2\0\0\0\0\0\0\0\7";
    struct myco_slice key = myco_str("events");
    struct myco_edit edits[] = {put("\1", "", 0), put("", "\2\3atea", 0)};
    struct myco_elements elements;
    struct myco_element field;
    uint64_t id[2];
    edits[1].element.key = myco_bytes(id_key, sizeof id_key - 1);
    is_int(myco_edit(septum, key, MYCO_TYPE_STREAM, edits, 2, NULL, NULL, &err), 0,
        "an entry is added to a key of type stream");
    if (myco_elements(septum, key, NULL, NULL, &elements, &err)) bail_out("%s", err.message);
    ok(myco_element_id(&elements.items[0], id) && id[0] == 258 && id[1] == 7,
        "the stream's first element has the entry's ID");
    struct myco_slice rest = elements.items[0].value;
    ok(myco_element_field(&rest, &field) && is_text(field.key, "a") &&
            is_text(field.value, "tea") && !myco_element_field(&rest, &field),
        "the entry has exactly one field");
    ok(!myco_element_id(&elements.items[1], id), "the stream's header element has no entry ID");
    myco_elements_release(&elements);
}

/* Retries on EVERSION, because types=yes is rejected until all members are known to support it,
 * shortly after the bootstrap. */
static struct myco_septum *typed_septum(struct myco *node)
{
    struct myco_septum *septum = NULL;
    uint64_t until_ms = kit_now_ms() + KIT_WAIT_MS;
    while (myco_septum(node, "boxes", "kind=durable hyphae=4 types=yes", &septum, &err)) {
        if (err.code != MYCO_EVERSION || kit_now_ms() > until_ms) bail_out("%s", err.message);
        kit_sleep_ms(10);
    }
    return septum;
}

int main(void)
{
    struct myco *nodes[KIT_NODES];
    kit_cluster(nodes);
    struct myco_septum *plain = kit_septum(nodes[0], "plain", "kind=durable hyphae=1");
    struct myco_edit edit = put("a", "b", 0);
    for (unsigned i = 0; i < KIT_NODES; i++) test_hash(typed_septum(nodes[i]), kit_names[i]);
    test_sorted(typed_septum(nodes[0]));
    test_large_removal(typed_septum(nodes[1]));
    test_stream(typed_septum(nodes[0]));
    test_commit(typed_septum(nodes[1]));
    is_int(myco_edit(plain, myco_str("k"), MYCO_TYPE_HASH, &edit, 1, NULL, NULL, &err), MYCO_EINVAL,
        "a septum without types=yes rejects edits: %s", err.message);
    for (unsigned i = 0; i < KIT_NODES; i++) myco_close(nodes[i]);
    return plan_done();
}
