/* Atomic publish batches: sets of messages that a stream stores all or none of. A lone counter
 * increment is handled as a batch of one message, without a batch ID. */
#pragma once

#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/slice.h"
#include "nats/nats.h"

enum { NATS_BATCH_ID_MAX = 64 };
/* JetStream error codes. The first two have status 429. */
enum { NATS_ERR_TOO_MANY_BATCHES = 10210, NATS_ERR_TOO_MANY_FAST_BATCHES = 10211 };
enum { NATS_ERR_INCOMPLETE_BATCH = 10176, NATS_ERR_API_TOO_OLD = 10185 };

/* A published message, as parsed by jetstream_publish.c. All pointers are borrowed. */
struct nats_publication {
    struct nats_server *server;
    struct nats_client *client;       /* NULL if it has disconnected. */
    const char *stream, *stored_name; /* They differ if the JetStream name exceeds 63 bytes. */
    const struct myco_msg *msg;
    const struct myco_stream_publish_options *options;
    struct myco_slice settings, stored_subject;
    struct myco_slice headers;        /* In NATS wire format. */
    struct nats_fast_step *fast_step; /* Its state in a non-atomic (fast) batch, or NULL. */
};

struct nats_batch {
    struct nats_server *server;
    uint64_t client_id;
    struct myco_relay_message *messages;
    size_t count, capacity;
    size_t allocated_bytes; /* Memory used by the batch. */
    unsigned refcount;      /* One for the commit, and one per message being republished. */
    struct myco_slice settings, reply;
    struct nats_fast_step *fast_step; /* If not NULL, gets the result instead of `reply`. */
    struct myco_list memory_blocks;   /* The memory that the slices and messages refer to. */
    char stream[NATS_LONG_NAME_MAX], stored_name[NATS_NAME_MAX], id[NATS_BATCH_ID_MAX + 1];
};

static inline bool nats_has_header(struct myco_slice headers, const char *name)
{
    struct myco_slice value;
    return headers.size && nats_find_header(headers, name, &value);
}

static inline int nats_fail_with_code(struct myco_err *err, int api_code, const char *reason)
{
    myco_err(err, MYCO_EINVAL, "%s", reason);
    return api_code;
}

/* Returns the map key that identifies a batch among a client's open batches. */
static inline uint64_t nats_batch_key(const char *stream, struct myco_slice id)
{
    return myco_hash(id.data, id.size) * 31 + myco_hash(stream, strlen(stream));
}

/* Implemented in jetstream_publish.c. */

/* Writes the "error" member of a JetStream JSON response. */
void nats_write_error(struct myco_buf *out, const struct myco_result *result, int api_code);

/* Implemented in batch.c. */

struct nats_batch *nats_batch_new(const struct nats_publication *publication);
void nats_batch_free(struct nats_batch *batch);
/* Returns a NUL-terminated copy of `bytes`, which is valid until the batch is freed. */
struct myco_slice nats_batch_copy_bytes(struct nats_batch *batch, struct myco_slice bytes);
void nats_batch_add(struct nats_batch *batch, const struct nats_publication *publication);
/* Stores the batch, responds to `last`, and frees the batch. */
void nats_batch_commit(struct nats_batch *batch, const struct nats_publication *last);
/* Returns the subject for the acknowledgement, which is empty if none is wanted. */
struct myco_slice nats_reply_subject(const struct nats_publication *publication);

/* Handles a message that has the header Nats-Batch-Id. If `message_err` is set, the message is
 * invalid and fails its batch, with the JetStream error `message_code` (0: derive it). */
void nats_atomic_publish(const struct nats_publication *publication,
    const struct myco_err *message_err, int message_code);
void nats_atomic_discard_batches(struct nats_client *client);

/* Validates Nats-Incr against the stream's settings. Returns a JetStream error code or 0. */
int nats_counter_check_increment(struct myco_slice settings, struct myco_slice headers,
    struct myco_slice data, struct myco_err *err);
/* Applies a counter increment (Nats-Incr), which must have passed
 * nats_counter_check_increment(). */
void nats_counter_increment(const struct nats_publication *publication);
