/* Publishes a message to the subscribers, without waiting and without storing it in a stream. pubsub/
 * adds both.
 *
 * A long subject needs the cluster feature subject_index. It also needs the node option long_subjects, because a program that has not opted
 * in may copy received subjects into buffers of only MYCO_SUBJECT_SIZE_MAX bytes. */
#pragma once

#include "core/common/context.h"

/* Fails with EINVAL if the subject needs the unset option `long_subjects`, or with EVERSION if it
 * needs the inactive cluster feature `subject_index`. */
int core_subject_check(
    const struct myco_core *core, struct myco_slice subject, struct myco_err *err);
/* Truncates a stored message's subject if it is long and the option `long_subjects` is not set. */
void core_subject_truncate(struct myco_core *core, struct myco_slice *subject);
int core_check_subjects(
    const struct myco_core *core, const struct myco_msg *msg, struct myco_err *err);

uint64_t core_subject_hash(struct myco_slice subject); /* The key in core->publish_queues. */
/* Returns the messages that wait for buffer space on the message's subject, or NULL. */
struct myco_list *core_subject_queue(const struct myco_core *core, const struct myco_msg *msg);

/* Publishes a message whose subjects are checked, ahead of any that wait. `flags` are those of
 * myco_bus_publish_with(). */
int core_publish_message(struct myco_core *core, unsigned flags, const struct myco_msg *msg,
    size_t *receivers, struct myco_err *err);
/* Like myco_bus_publish_message(). Can also fail with EVERSION; see myco_publish_with().
 * It overtakes messages that wait on other subjects. Otherwise, one busy subscriber of ">" would
 * make all requests and replies fail. */
int myco_core_publish(
    struct myco_core *core, const struct myco_msg *msg, size_t *receivers, struct myco_err *err);

/* Tells the subscribers of a message that it was lost, because publishing it failed with `status`. */
void core_publish_report_loss(struct myco_core *core, const struct myco_msg *msg, int status);
/* Publishes a notice of the core itself, which has no publisher that could wait or retry. Adds
 * MYCO_BUS_FORCED to `flags`, and reports a failure as a gap. */
void core_publish_notice(struct myco_core *core, unsigned flags, const struct myco_msg *msg);

/* A message that may wait for buffer space, for at most the node's default timeout. */
struct myco_pending_publish {
    struct myco_msg msg; /* Its bytes must stay valid until on_done(). */
    /* Called once. Only a successful publish can complete inline, before the call returns. */
    void (*on_done)(struct myco_pending_publish *pending, int status, const char *message);
    struct myco_list link, subject_link; /* private */
    uint64_t number;                     /* Its position among the waiting messages. */
    struct myco_core *core;
    bool is_forwarded; /* It can no longer fail. See blocked_publishes.c. */
    uint64_t deadline_ms;
    uint64_t offset; /* On completion: the offset in the stream that stored it, or 0. */
    uint32_t partition;
    bool is_relayed; /* Publish it as myco_core_relay_now() does. */
};
