/* The interface of the pubsub component: publishing, requests, and the policy `topics`. */
#pragma once

#include "core/common/context.h"
#include "core/common/publish.h"

void core_bus_create(struct myco_core *core);
void core_inbox_cancel(struct myco_core *core, const void *caller);
void core_inbox_on_node_failed(struct myco_core *core); /* Fails all requests soon. */
void core_subscriptions_pack(struct myco_core *core, struct msgpack_packer *pack);

/* Writes the input of the policy `topics`. */
void core_topics_write_policy_input(const struct myco_state *state, struct myco_buf *input);
/* Checks that the cluster can apply a validated result of the policy `topics`. */
int core_topics_check(struct myco_core *core, const struct myco_buf *result, struct myco_err *err);
/* Packs the status of the policy `topics`: {pending = its first unapplied change}, or {}. */
void core_topics_pack_status(struct myco_core *core, struct msgpack_packer *pack);

/* ── The operations of messaging (Cytoplasm) ── */

struct myco_bus *myco_core_bus(struct myco_core *core);

/* Fails with EUNAVAILABLE while this node cannot tell whether a stream stores the message. */
int core_publish_check_streams_known(
    struct myco_core *core, const struct myco_msg *msg, struct myco_err *err);
/* Publishes a message, and waits if necessary. A success without a wait completes inline. */
void myco_core_publish_or_enqueue(struct myco_core *core, struct myco_pending_publish *pending);
/* Publishes without waiting. Only for calls that originate on the loop: local subscribers receive
 * the caller's bytes before this returns. Returns false, having delivered nothing, if it would have
 * to wait. Otherwise sets `*status` and `err` like myco_core_publish(). `receivers` may be NULL. */
bool myco_core_publish_now(struct myco_core *core, const struct myco_msg *msg, size_t *receivers,
    int *status, struct myco_err *err);
/* Like myco_core_publish_now(), but no stream stores the message, and a wildcard in its subjects is
 * an ordinary token. */
bool myco_core_relay_now(struct myco_core *core, const struct myco_msg *msg, size_t *receivers,
    int *status, struct myco_err *err);
/* Queues a message for which myco_core_publish_now() returned false. */
void myco_core_publish_enqueue(struct myco_core *core, struct myco_pending_publish *pending);
/* Forwards a message that a stream has stored. If it has to wait for a subscriber, it is copied.
 * Subscribers that miss it get a gap. */
void core_publish_stored(struct myco_core *core, const struct myco_msg *msg);
/* Returns true if messages wait on this subject, and the copies on all subjects take 1 MiB or more.
 * A caller of core_publish_stored() should then pause if it can. */
bool core_publish_has_backlog(const struct myco_core *core, struct myco_slice subject);
/* In the last stage of a shutdown: sends the waiting messages whose publish can no longer fail. */
void core_publish_force_forwarded(struct myco_core *core);

struct myco_core_request {
    struct myco_slice subject, data, headers; /* borrowed for the call */
    unsigned timeout_ms;                      /* 0: the node's default */
    unsigned replies_max;                     /* Ends after this many replies. 0: at the timeout. */
    myco_msg_cb on_reply;                     /* Called for each reply. May be NULL. */
    myco_result_cb on_done;                   /* Called once, with the last reply as the value. */
    void *cb_data;
};
void myco_core_request(struct myco_core *core, const struct myco_core_request *params);
