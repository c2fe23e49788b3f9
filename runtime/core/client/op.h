/* An operation that this node has started as a client, from its creation to its callback. */
#pragma once

#include "core/serve/request.h"

enum core_op_state { CORE_OP_WAITING, CORE_OP_SENT, CORE_OP_LOCAL };

/* A write's place among this node's unfinished writes to one key (write_order.h). */
struct core_write_turn {
    struct core_write_turn *previous, *next;
    struct core_write_turn *next_of_op; /* The operation's turn for its next key. */
    struct core_op *op;                 /* NULL while no request contains a batch's change. */
    uint64_t key;
    uint64_t sequence; /* Of the write's last attempt, or 0 if that had no ID. */
    bool is_queued;
    bool is_in_flight; /* The attempt is sent, and neither it nor a predecessor has stalled. */
    bool lacks_room;   /* The primary has refused its last attempt with EFULL. */
};

/* Describes the request of a new operation. */
struct core_op_params {
    enum myco_request kind;
    uint64_t septum; /* An ID or a reference (name_binding.h). */
    uint32_t shard;  /* If `is_keyed`, routing sets it. */
    struct myco_buf key, value;
    union core_request_fields fields;
    enum myco_feature required_feature; /* A feature needed besides that of `kind`, or 0. */
    bool is_keyed, is_write;
    bool primary_only;  /* GET: bypass local replicas and the near cache. */
    bool is_idempotent; /* After an unknown outcome, it may be repeated even without a receipt. */
    bool is_repeatable; /* Another attempt can change neither data nor result, so it has no ID. */
    bool is_unordered;  /* It neither waits for other writes to its key, nor delays them. */
    /* The primary evaluates it on committed data only. It waits until its predecessor has finished,
     * and never counts as in flight, so its successor waits too. */
    bool runs_alone;
    bool makes_room; /* It passes predecessors that wait for room, which it may be able to make. */
    bool defers_errors; /* Only a successful result may skip the wait for the next iteration. */
    bool is_unlimited; /* The limit of operations never refuses it. Its caller bounds the number. */
};

struct core_op {
    CORE_OWNER(client) struct {
        /* The request, as in struct core_op_params. */
        uint64_t septum;
        uint32_t shard;
        struct myco_buf key, value; /* For SCAN: the prefix and the last key read. */
        union core_request_fields fields;
        enum myco_feature required_feature;
        bool is_keyed, is_write, primary_only, is_idempotent, is_repeatable, is_unordered;
        bool runs_alone, makes_room, defers_errors, is_unlimited;

        const void *cancel_key; /* Names the operation in myco_core_cancel(). Initially `data`. */
        struct myco_list link;  /* In core->client->pending_ops. */
        struct myco_core *core;
        enum core_op_state state;
        enum myco_request kind;
        const struct core_request_kind *row;
        uint64_t original_septum_id; /* The septum's ID before any resharding. */
        uint32_t name_tag; /* The name that the septum must have, or 0 (name_binding.h). */
        struct myco_fence fence;
        struct core_wait wait;               /* Set while it waits on this node's primary. */
        struct core_gates *counted_in_gates; /* Direct writes through these cannot overtake it. */
        bool is_internal;                    /* WATCH: no caller sees its result. */
        bool is_awaited;        /* Its caller is blocked, so no later call can overtake it. */
        bool maybe_applied;     /* An earlier attempt had an unknown outcome. */
        bool is_settling;       /* Its requests settle the attempt `write_id` (write_attempts.h). */
        bool waits_for_write;   /* An earlier write of this node has prevented its last attempt. */
        bool follows_unsettled; /* The primary checks it against this node's unsettled writes. */
        bool is_in_log;         /* A settlement with `marks`: its attempt has reached the log. */
        struct core_write_id write_id;
        struct myco_list attempt_link; /* In core->client->open_attempts. */
        struct core_write_turn *turns, turn;
        struct myco_buf orders; /* Only for BATCH and COMMIT (serve/write_receipts.h). */
        uint64_t *marks;        /* Only for settling a write whose caller no longer waits. */
        uint32_t mark_count;
        struct myco_deferred deferred_attempt;
        uint64_t started_ns, deadline_ns, request_id, token_id, sent_to;
        uint64_t backoff_ms, backoff_end_ms; /* Set if the primary had no room for a response. */
        myco_result_cb cb;
        void *data;
        bool is_cancelled;
        bool has_default_timeout; /* A default timeout is extended if the object store is slow. */
        bool extended_for_pause;  /* Its default timeout was extended after a process pause. */
        uint64_t timeout_extension_ms;
        void (*on_lost)(void *data); /* Called when the operation is requeued. May be NULL. */
        uint64_t near_sequence; /* GET: the near cache's change count + 1, or 0 not to cache. */
        uint64_t version_min;   /* GET: the lowest version that a replica or cache may return. */
        unsigned hold_count;    /* While nonzero, it is in use and its callback is deferred. */
        struct myco_deferred deferred;
        struct myco_result result;
        struct myco_buf result_value;
        char message[160];
        bool is_encoded; /* PUT: `value` is in its stored form (serve/value_compression.h). */
        struct myco_buf decoded_value; /* GET: the decompressed value. */
    };
    CORE_OWNER(engine) struct {
        bool was_busy, is_busy; /* The database was busy on some attempt; on the last. */
        bool is_last_try;       /* Fail if the database is busy again. */
    } engine;
    CORE_OWNER(stream) struct {
        uint64_t number; /* Its place in the order of appends, or 0 if order is irrelevant. */
        struct core_op *previous, *next;
    } order; /* See core/stream/append_order.c. */
};

/* How a kind of request differs from the usual rule, which retries an attempt that certainly had no
 * effect until the deadline. Each function may be NULL. */
struct core_retry_rule {
    /* Runs first in each attempt. Returns false if the operation must wait, or has ended. */
    bool (*prepare)(struct core_op *op);
    bool (*may_send)(struct core_op *op, uint64_t primary); /* Runs once the primary is known. */
    /* These return true if they have dealt with the result, which they may change, or the deadline. */
    bool (*on_result)(struct core_op *op, struct myco_result *result);
    bool (*on_deadline)(struct core_op *op);
    void (*on_unknown_outcome)(struct core_op *op); /* Runs before such a write is requeued. */
    void (*on_end)(struct core_op *op);
};

static inline bool core_op_has_trait(const struct core_op *op, unsigned trait)
{
    return op->row->traits & trait;
}

/* Creates an operation, which takes over the key and the value. The caller then starts it. */
struct core_op *core_op_create(struct myco_core *core, const struct core_op_params *params,
    unsigned timeout_ms, myco_result_cb cb, void *data);
/* Creates an operation whose request the client component fills in itself. */
struct core_op *core_op_new(struct myco_core *core, enum myco_request kind, uint64_t septum,
    unsigned timeout_ms, myco_result_cb cb, void *data);
void core_op_start(struct core_op *op);
void core_op_start_later(struct core_op *op); /* The retry timer makes its first attempt. */
/* Lets a waiting operation make its next attempt without waiting for the retry timer. */
void core_op_attempt_soon(struct core_op *op);
/* Sets the operation's fencing token to a copy of `fence`. Call it before core_op_start(). */
void core_op_set_fence(struct core_op *op, const struct myco_fence *fence);
void core_op_set_cancel_key(struct core_op *op, const void *key);
/* With these, a retry rule changes the request before an attempt. */
void core_op_set_septum(struct core_op *op, uint64_t id);
void core_op_patch_value(struct core_op *op, size_t offset, uint64_t number);
/* Fails an operation that has not been started. */
void core_op_reject(struct core_op *op, int status, const char *message);
void core_op_cancel(struct core_op *op); /* Its callback will not run. */

/* These handle the outcome of an attempt (client.c). */
void core_op_requeue(struct core_op *op); /* Queues the operation for another attempt. */
/* Finishes or requeues the operation, depending on the status. The message may be empty. */
void core_op_on_result(struct core_op *op, const struct myco_result *result);
void core_op_fail(struct core_op *op, int status, const char *message);
void core_op_extend_deadline(struct core_op *op, uint64_t ms); /* To at least `ms` from now. */
void core_op_time_out(struct core_op *op); /* Moves its deadline into the past. */
/* Finishes a get, after decoding the value from its stored form. */
void core_op_finish_get(struct core_op *op, const struct myco_result *result);

/* Serves the operation on this node. It may have been freed on return. */
void core_op_serve_locally(struct core_op *op);

/* Returns the request for the operation's current attempt, which borrows from the operation. */
struct core_request core_op_request(const struct core_op *op);
void core_op_write_request(const struct core_op *op, struct myco_buf *out);
/* Makes `result` refer to a copy of its value. If memory is short, the result fails, and a
 * successful write becomes EUNKNOWN, so that the caller does not take it for rejected. */
void core_result_copy_value(struct myco_result *result, struct myco_buf *copy, bool is_write);
bool core_op_needs_inactive_feature(const struct core_op *op);
/* Returns the status of an operation whose deadline has passed, and writes the error message. */
int core_op_timeout_reason(const struct core_op *op, char *message, size_t size);
