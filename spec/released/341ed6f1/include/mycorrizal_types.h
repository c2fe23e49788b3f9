/* Mycel: hashes, lists, sets and sorted sets as the values of keys, in septa with types=yes.
 * A part of <mycorrizal.h>, which includes it: the same rules hold.
 *
 *     struct myco_edit tea = {.kind = MYCO_EDIT_PUT, .element = {myco_str("tea"), myco_str("2")}};
 *     myco_edit(carts, myco_str("u:7"), MYCO_TYPE_HASH, &tea, 1, NULL, NULL, &err);
 *
 * An edit costs what it changes, however large the container is: so much is logged, and sent to
 * copies. A container comes with its first element, and goes with its last. Plain calls see one
 * key: del, expire and put (which replaces it) work as ever; a get ends EINVAL, and names the type.
 * */
#include <mycorrizal.h> /* includes this one at its place */

#ifndef MYCORRIZAL_TYPES_H
#define MYCORRIZAL_TYPES_H

#ifdef __cplusplus
extern "C" {
#endif

enum myco_type {
    MYCO_TYPE_STRING, /* an ordinary value */
    MYCO_TYPE_HASH,   /* fields with values; small ones in the order in which they came */
    MYCO_TYPE_LIST,   /* values by place */
    MYCO_TYPE_SET,    /* members */
    MYCO_TYPE_SORTED, /* members with scores: by score, then by their bytes */
    MYCO_TYPE_STREAM, /* as Redis' clients make them: entries by id, then what its groups keep */
};
/* "hash"; NULL: no such type. Static. */
MYCO_API const char *myco_type_name(unsigned type);

struct myco_element {
    struct myco_slice key;   /* a field or member; of lists empty */
    struct myco_slice value; /* of hashes and lists */
    double score;            /* of sorted sets; never NaN */
};

/* Places are 0, 1, … from the first element, or -1, -2, … from the last. Beyond an end is that end;
 * but nothing is set there. */
enum myco_edit_kind {
    MYCO_EDIT_PUT = 1, /* hash, set, sorted: the element, in place of what its key had */
    MYCO_EDIT_DROP,    /* hash, set, sorted: what the element's key has */
    MYCO_EDIT_INSERT,  /* list: the value will stand at `place`; 0: first, -1: last */
    MYCO_EDIT_SET,     /* list: the value, instead of what stands at `place` */
    MYCO_EDIT_REMOVE,  /* list, sorted: `count` elements from `place` on; below 0: up to it */
    MYCO_EDIT_CLEAR,   /* all elements; as the first edit it also replaces what has another type */
};
struct myco_edit {
    enum myco_edit_kind kind;
    struct myco_element element;
    int64_t place;
    uint64_t count;
};

/* Elements as they are given: myco_elements_release(). */
struct myco_elements {
    enum myco_type type;
    uint64_t total; /* elements of the container */
    uint64_t place; /* where the first of these stands */
    const struct myco_element *items;
    size_t count;
    void *owner; /* private */
};
MYCO_API void myco_elements_release(struct myco_elements *elements);

/* An element of a stream: the id of its entry, which is a time in ms and a number. false: it is no
 * entry, and none follows. */
MYCO_API bool myco_element_id(const struct myco_element *element, uint64_t id[2]);
/* Takes the next field with its value from *rest, which is the entry's value at first, and lends
 * them as long as that. false: there is no more. */
MYCO_API bool myco_element_field(struct myco_slice *rest, struct myco_element *field);

struct myco_edited {
    uint64_t version;
    uint64_t before, total;     /* elements; total: now */
    struct myco_elements taken; /* given: what a REMOVE took, when it was the only edit */
};
/* Several edits of one container as one. EINVAL: the key has another type, or the septum none;
 * EVERSION: a member is of a version before types. Other errors as of changes. `edited` may be
 * NULL. */
MYCO_API int myco_edit(struct myco_septum *septum, struct myco_slice key, enum myco_type type,
    const struct myco_edit *edits, size_t count, const struct myco_change_options *options,
    struct myco_edited *edited, struct myco_err *err);

/* What is asked of a container; all 0: its first elements. At most about 1 MiB comes at once: the
 * rest from place + count on. */
struct myco_query {
    const struct myco_slice *keys; /* these fields or members, as far as they are there */
    size_t key_count;
    int64_t from; /* else from this place on */
    uint64_t max; /* so many; 0: all */
    bool scored;  /* of a sorted set: only scores from `low` to `high`; `from` counts among them */
    double low, high;
};
/* ENOTFOUND: no such key. EINVAL: it has an ordinary value. */
MYCO_API int myco_elements(struct myco_septum *septum, struct myco_slice key,
    const struct myco_query *query, const struct myco_change_options *options,
    struct myco_elements *elements, struct myco_err *err);

/* ── As changes ── for calls that do not wait, and for transactions: the value of a change of kind
 * MYCO_CHANGE_EDIT or MYCO_CHANGE_ELEMENTS, and what it answers. */

/* *bytes is given. EINVAL: an edit that is none of this type. ENOMEM. */
MYCO_API int myco_edits_pack(enum myco_type type, const struct myco_edit *edits, size_t count,
    struct myco_value *bytes, struct myco_err *err);
MYCO_API int myco_query_pack(
    const struct myco_query *query, struct myco_value *bytes, struct myco_err *err);
/* The value and the count of the answer; before may be NULL: elements before the edit. EPROTO. */
MYCO_API int myco_elements_unpack(
    struct myco_slice value, uint64_t count, struct myco_elements *elements, uint64_t *before);

#ifdef __cplusplus
}
#endif

#endif
