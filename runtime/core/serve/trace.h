/* Traces one operation across the nodes, with the time of each step (`pulse trace`). Ordinary
 * operations are not measured: a trace is a separate request that takes the same path. A traced
 * write appends a no-op record to the log, so it waits for the same disks and replicas. A traced
 * message asks the nodes that would receive it for their subscriptions. */
#pragma once

#include "core/common/context.h"
#include "core/serve/request.h"

/* X(symbol, number, "name") for each step of a trace. The numbers are sent, and never change. */
#define CORE_TRACE_STEPS(X)                                                                        \
    X(ASKED, 0, "asked")         /* The client started the request. */                             \
    X(SENT, 1, "sent")           /* It sent the request to the primary. */                         \
    X(TAKEN, 2, "taken")         /* The primary received it. */                                    \
    X(FOUND, 3, "found")         /* The primary looked up the key in its table. */                 \
    X(LOGGED, 4, "logged")       /* The primary logged the write. */                               \
    X(REACHED, 5, "reached")     /* A replica answered a ping. */                                  \
    X(HELD, 6, "held")           /* A replica has stored the write. */                             \
    X(COMMITTED, 7, "committed") /* All in-sync replicas have stored it. */                        \
    X(ANSWERED, 8, "answered")   /* The client received the reply. */

enum core_trace_step {
#define X(symbol, number, name) CORE_STEP_##symbol = number,
    CORE_TRACE_STEPS(X)
#undef X
};

/* The trace of a write that is in flight on its primary. */
struct core_trace {
    struct myco_list link; /* In core->serve->traces. */
    struct myco_core *core;
    uint64_t trace_id, replica_id, offset, began_ns;
    uint64_t stored_on[MYCO_REPLICAS_MAX + 1]; /* The nodes that have stored the write. */
    unsigned stored_node_count;
    struct myco_buf encoded_steps; /* For each step: u8 step, u64 node, u64 ns since `began_ns`. */
};

core_request_handler core_serve_trace;
/* Updates the open traces, after a replica or the journal has acknowledged a record. */
void core_trace_on_record_acked(struct myco_core *core);
void core_trace_move_steps_to_reply(
    struct core_reply *reply); /* Moves the trace's steps into the reply. */
void core_trace_free(struct core_trace *trace);

void core_trace_send(struct myco_core *core, uint64_t to, uint8_t kind, uint64_t trace_id);
void core_trace_on_echo_reply(struct myco_core *core, uint64_t from, uint64_t trace_id);

/* A MYCO_MESSAGE_TRACE message begins with one of these as a u8, and the u64 trace ID. */
enum {
    CORE_TRACE_ECHO = 1, /* The replica immediately replies with ECHO_REPLY. */
    CORE_TRACE_ECHO_REPLY,
    CORE_TRACE_SUBJECT_QUERY, /* str subject. Requests the node's matching subscriptions. */
    CORE_TRACE_SUBJECT_REPLY  /* Lists the matching subscriptions (trace_subscriptions.c). */
};
