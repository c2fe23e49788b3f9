/* Helpers for the commands on containers: hashes, lists, sets, sorted sets and streams. Functions
 * that return false have appended an error reply or recorded the error in the run, unless noted. */
#pragma once

#include "base/assert.h"
#include "platform/optional_result.h"
#include "redis/engine/run.h"
#include "redis/engine/score_text.h"
#include "store/container.h"

/* Returns the element at a zero-based position, which must exist. */
static inline struct myco__element redis_element_at(
    const struct myco_container *container, uint64_t position)
{
    struct myco__element element;
    bool exists = myco_container_at(container, position, &element);
    MYCO_ASSERT(exists);
    return element;
}

/* Calls `cb` for each element from position `from` on, until it returns false. */
static inline void redis_each_element(
    const struct myco_container *container, uint64_t from, myco__element_cb cb, void *data)
{
    (void)myco_container_each(container, from, cb, data); /* Only tells whether `cb` stopped. */
}

const char *redis_type_name(const struct redis_entry *entry); /* such as "zset" */
bool redis_is_type_name(struct myco_slice name);

/* Sets `*container` to a key's collection, or NULL if the key is absent. It is valid until the key
 * is edited or the batch of commands ends. Fails with WRONGTYPE if the key has another type. */
bool redis_lookup_container(struct redis_call *call, struct myco_slice key, enum myco_type type,
    const struct myco_container **container);
/* Like redis_lookup_container(), but omits expired hash fields, for reads by position. */
bool redis_lookup_unexpired(struct redis_call *call, struct myco_slice key, enum myco_type type,
    const struct myco_container **container);
/* Applies and frees `edits`, which must begin with the key's type. *result is the new container, or
 * NULL. The old container and its elements become invalid, because it may be edited in place.
 * Returns false if the edits were not applied. The whole command then fails without effect, even
 * if it has already replied or written. */
MYCO_OPTIONAL_RESULT bool redis_apply_edits(struct redis_call *call, struct myco_slice key,
    struct myco_buf *edits, const struct myco_container **result);
/* For the *STORE commands. redis_begin_replacing_edits() starts a list of edits to an empty
 * container. redis_store_result() stores the result in `key`, frees the edits, and replies with its
 * length. */
struct myco_buf redis_begin_replacing_edits(enum myco_type type);
void redis_store_result(struct redis_call *call, struct myco_slice key, struct myco_buf *edits);
void redis_put_score(struct myco_buf *edits, struct myco_slice member, double score);
/* Returns a key's container with the uncommitted edits of this batch of commands applied. */
const struct myco_container *redis_pending_container(
    struct redis_run *run, const struct myco_write *write);
static inline uint64_t redis_count(const struct myco_container *container)
{
    return container ? container->element_count : 0;
}

/* Converts an inclusive range (negative: from the end). Sets *from, and returns its length. */
uint64_t redis_resolve_range(uint64_t count, int64_t first, int64_t last, uint64_t *from);

/* Inserts an array or map header at `offset`, in front of the elements appended since then. */
void redis_insert_reply_header(
    struct myco_buf *out, size_t offset, bool is_map, size_t count, unsigned version);
/* These two reply with an error, and always return false. */
MYCO_OPTIONAL_RESULT bool redis_reject(const struct redis_call *call, const char *error);
MYCO_OPTIONAL_RESULT bool redis_reject_arity(const struct redis_call *call);
/* Parses the optional count of a pop command, which is argument 2. *count is 1 without it. */
bool redis_parse_pop_count(const struct redis_call *call, int64_t *count);
/* Parses an integer argument that can be negated without overflow. */
bool redis_parse_signed_count(const struct redis_call *call, uint32_t argument, int64_t *count);
/* Expands to the arguments for "%.*s" in an error message, limited to 128 bytes. */
#define REDIS_PRINT_ARGS(slice)                                                                    \
    (int)((slice).size < 128 ? (slice).size : 128), (const char *)(slice).data

/* A subcommand, such as XGROUP CREATE. A list ends with a NULL name, and HELP is implicit. */
struct redis_subcommand {
    const char *name; /* It must also be listed in subcommands.c. */
    redis_handler *handler;
    const char *help_text;
};
void redis_run_subcommand(struct redis_call *call, const struct redis_subcommand *subcommands);
bool redis_reject_subcommand_arguments(
    const struct redis_call *call); /* Replies with a usage error. Returns false. */

/* Replies with a score as Redis formats it, such as "2.5" or "inf". RESP3 gets a double. */
void redis_reply_score(const struct redis_call *call, double score);
/* Parses "1.5", "inf" or "-inf", and "(1.5" if `is_exclusive` is not NULL. Sends no error reply. */
bool redis_read_score(struct myco_slice text, double *score, bool *is_exclusive);

/* Returns "listpack" or "intset" if Redis would encode the collection that way, or else NULL. */
const char *redis_compact_encoding(const struct myco_container *container);
