/* Collections: hashes, lists, sets and sorted sets as the values of keys. Collections require a
 * septum with the option types=yes. This header is included by mycorrizal.h. The rules in
 * mycorrizal.h for threads, errors and ownership also apply here.
 *
 * The cost of an edit does not depend on the size of the collection, because only the change is
 * logged and replicated. A collection is created when its first element is added, and deleted when
 * its last element is removed. Deleting, expiring or overwriting a key affects its whole
 * collection. For example, a put operation replaces the whole collection with the new value.
 * Reading a collection with a plain get operation fails with MYCO_EINVAL, and the error message
 * names the collection's type. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_TYPES_H
#define MYCORRIZAL_TYPES_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Collections ─────────────────────────────────────────────────────────────────────────────── */

/* The type of a key's value. */
enum myco_type {
    /* An ordinary value. */
    MYCO_TYPE_STRING,
    /* A hash, which maps fields to values. A small hash preserves insertion order. */
    MYCO_TYPE_HASH,
    /* A list of values, which are addressed by index. */
    MYCO_TYPE_LIST,
    /* A set of unique members. */
    MYCO_TYPE_SET,
    /* A sorted set. Its members are ordered by score, and members with equal scores are ordered
     * bytewise. */
    MYCO_TYPE_SORTED,
    /* A Redis stream. Its elements are its entries in ID order, then its consumer groups' state. */
    MYCO_TYPE_STREAM,
};

/* Returns the name of an `enum myco_type`, such as "hash", or NULL for an unknown type. The string
 * is static. */
MYCO_API const char *myco_type_name(unsigned type);

/* One element of a collection. */
struct myco_element {
    struct myco_slice key;   /* The field or member. The elements of a list have an empty `key`. */
    struct myco_slice value; /* The element's value, if the collection is a hash or list. */
    double score;            /* The score of a sorted set's element. It is never NaN. */
};

/* The operation that a `struct myco_edit` performs. */
enum myco_edit_kind {
    /* Adds or replaces an element of a hash, set or sorted set. */
    MYCO_EDIT_PUT = 1,
    /* Removes the element with this key from a hash, set or sorted set. */
    MYCO_EDIT_DROP,
    /* Inserts a value into a list, so that it has the index `place`. An index of 0 prepends the
     * value, and -1 appends it. */
    MYCO_EDIT_INSERT,
    /* Replaces the value at the index `place` of a list. */
    MYCO_EDIT_SET,
    /* Removes `count` elements from a list or sorted set. The removed range starts at the index
     * `place`. A negative `place` counts from the end of the collection. With a negative `place`,
     * the removed range ends at that index instead of starting there. The result has only about the
     * first 1 MiB of the removed elements, and at least one. The others are lost. */
    MYCO_EDIT_REMOVE,
    /* Removes all elements. If MYCO_EDIT_CLEAR is the first edit of a call, it clears the key even
     * if the key holds a value of another type. */
    MYCO_EDIT_CLEAR,
};

/* One edit of a collection. */
struct myco_edit {
    /* The operation to perform. */
    enum myco_edit_kind kind;
    /* The element to add, replace or remove. */
    struct myco_element element;
    /* An index: 0 is the first element, and -1 is the last. An index that is out of range is
     * treated as the nearest end of the collection. However, MYCO_EDIT_SET does nothing if the
     * index is out of range. */
    int64_t place;
    /* The number of elements that MYCO_EDIT_REMOVE removes. */
    uint64_t count;
};

/* Elements that the caller owns. Release them with myco_elements_release(). */
struct myco_elements {
    enum myco_type type;              /* The type of the collection. */
    uint64_t total;                   /* The number of elements in the whole collection. */
    uint64_t place;                   /* The index of the first returned element. */
    const struct myco_element *items; /* The returned elements. */
    size_t count;                     /* The number of returned elements. */
    void *owner;                      /* Private to the library. */
};

/* Frees the elements, and zeroes the struct. `elements` must not be NULL. May be called from any
 * thread. */
MYCO_API void myco_elements_release(struct myco_elements *elements);

/* Decodes the ID of a Redis stream entry: `id[0]` is a time in milliseconds, and `id[1]` is a
 * sequence number. Returns false if the element is not a stream entry. The elements of a Redis
 * stream are its entries followed by its consumer group state, so you can stop iterating when the
 * function returns false. */
MYCO_API bool myco_element_id(const struct myco_element *element, uint64_t id[2]);

/* Iterates over the fields of a Redis stream entry. Set `*rest` to the entry's value before the
 * first call. `*field` receives the next field and its value. The slices in `*field` point into the
 * entry. Returns false after the last field. */
MYCO_API bool myco_element_field(struct myco_slice *rest, struct myco_element *field);

/* The result of myco_edit(). */
struct myco_edited {
    /* The new version of the key. */
    uint64_t version;
    /* The number of elements before the edits. */
    uint64_t before;
    /* The number of elements after the edits. */
    uint64_t total;
    /* The removed elements. This field is set only if the call had a single edit, of kind
     * MYCO_EDIT_REMOVE. If they exceed 1 MiB, `taken.count` can be less than `before - total`, and
     * the node then logs a warning. The caller must release them with myco_elements_release(). */
    struct myco_elements taken;
};

/* Applies `count` edits atomically to the collection of the given `type` at `key`. `options` and
 * `edited` may be NULL.
 *
 * Fails with MYCO_EINVAL if the key has another type, or if the septum does not have types=yes.
 * Other errors are the same as for myco_change(). This function blocks. If you call it on the
 * event-loop thread, it fails with MYCO_EBUSY.
 *
 *     struct myco_edit tea = {.kind = MYCO_EDIT_PUT, .element = {myco_str("tea"), myco_str("2")}};
 *     myco_edit(carts, myco_str("u:7"), MYCO_TYPE_HASH, &tea, 1, NULL, NULL, &err);
 */
MYCO_API int myco_edit(struct myco_septum *septum, struct myco_slice key, enum myco_type type,
    const struct myco_edit *edits, size_t count, const struct myco_change_options *options,
    struct myco_edited *edited, struct myco_err *err);

/* Asynchronous form of myco_edit(). `result->version` is the key's new version, and `result->count`
 * its new number of elements. myco_elements_unpack() gets the removed elements. */
MYCO_API int myco_edit_async(struct myco_septum *septum, struct myco_slice key, enum myco_type type,
    const struct myco_edit *edits, size_t count, const struct myco_change_options *options,
    myco_result_cb cb, void *data);

/* Selects elements of a collection. A zeroed query selects all elements. */
struct myco_query {
    /* The hash fields or set members to look up. The result omits those that do not exist. */
    const struct myco_slice *keys;
    /* The number of keys to look up. If it is 0, the query selects a range of elements instead. */
    size_t key_count;
    /* The index at which the range starts. */
    int64_t from;
    /* Maximum number of elements. 0 means no limit. */
    uint64_t max;
    /* If true, the query selects only the elements of a sorted set whose scores are from `low` to
     * `high`. If `scored` is true, the index `from` counts from the first element in that score
     * range. */
    bool scored;
    /* The lowest score to select, if `scored` is true. */
    double low;
    /* The highest score to select, if `scored` is true. */
    double high;
};

/* Reads elements of a collection. One call returns at most about 1 MiB. To read the next elements,
 * repeat the query with `from` set to the result's `place + count`. The caller must release
 * `*elements` with myco_elements_release().
 *
 * Fails with MYCO_ENOTFOUND if the key does not exist, and with MYCO_EINVAL if the key does not
 * hold a collection. This function blocks. If you call it on the event-loop thread, it fails with
 * MYCO_EBUSY. */
MYCO_API int myco_elements(struct myco_septum *septum, struct myco_slice key,
    const struct myco_query *query, const struct myco_change_options *options,
    struct myco_elements *elements, struct myco_err *err);

/* Asynchronous form of myco_elements(). Decode the result with myco_elements_unpack(). */
MYCO_API int myco_elements_async(struct myco_septum *septum, struct myco_slice key,
    const struct myco_query *query, const struct myco_change_options *options, myco_result_cb cb,
    void *data);

/* ── Collections in asynchronous calls and transactions ──────────────────────────────────────── */

/* Encodes edits as the `value` of a MYCO_CHANGE_EDIT. Release `*bytes` with myco_value_release().
 * Fails with MYCO_EINVAL if an edit is not valid for this `type`, or with MYCO_ENOMEM. */
MYCO_API int myco_edits_pack(enum myco_type type, const struct myco_edit *edits, size_t count,
    struct myco_value *bytes, struct myco_err *err);

/* Encodes a query as the `value` of a change of kind MYCO_CHANGE_ELEMENTS. The caller must release
 * `*bytes` with myco_value_release(). */
MYCO_API int myco_query_pack(
    const struct myco_query *query, struct myco_value *bytes, struct myco_err *err);

/* Decodes the `value` and `count` of the result of MYCO_CHANGE_EDIT or MYCO_CHANGE_ELEMENTS. If
 * `before` is not NULL, it receives the number of elements before the edit. The caller must release
 * `*elements` with myco_elements_release(). Fails with MYCO_EPROTO if the value is malformed, and
 * with MYCO_ETOOBIG if `before` is NULL and some removed elements did not fit the result. */
MYCO_API int myco_elements_unpack(
    struct myco_slice value, uint64_t count, struct myco_elements *elements, uint64_t *before);

#ifdef __cplusplus
}
#endif

#endif
