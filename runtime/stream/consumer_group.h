/* A consumer group's state for one stream partition: which message goes to which member, and what
 * is acknowledged. It is a state machine without I/O. The partition's primary drives it, writes its
 * state to the partition's log, and reports when that is committed.
 *
 *      acked │ acked, in flight, or waiting for another attempt │ not examined yet
 *     ───────┼──────────────────────────────────────────────────┼─────────────────
 *          floor                                              cursor
 *
 * myco_group_take_message() delivers the next offset to a member, myco_group_ack() completes it, and the
 * floor advances over contiguous acks. An attempt fails if the member rejects the message, is
 * silent for `ack_timeout_ms`, or disconnects. The message is then redelivered after an exponential
 * backoff. After `attempts_max` attempts it is dead, and the caller acknowledges it once it is in
 * the dead-letter queue. A retry waits until its failure is committed, so the limit holds across
 * failovers. A new primary does not know which messages were in flight: it redelivers them, and
 * accepts late acks.
 *
 * A message may be what crashes its consumers. So a message whose member disconnected is
 * redelivered alone: its next member gets nothing else meanwhile, and other messages do not fail
 * with it again. A member may never have started on a message, so a disconnection ends the last
 * attempt only if the message was redelivered alone.
 *
 * In an ordered group, the messages of one key are delivered one at a time, and later ones are
 * held. A new primary first adopts the deliveries that members report. An ack that is not committed
 * would be lost if its member failed together with the primary, and the message would be repeated
 * after its successor. So until the commit, only that member can receive the successor. A message
 * that is deleted while in flight holds its key until its attempt ends. A new primary cannot read
 * that key, so it delivers nothing until then. */
#pragma once

#include "base/buf.h"
#include "stream/filter.h"
#include "stream/offsets.h"

/* Caps `pending_max`, and by default how far delivery may run past the oldest unacked offset. */
#define MYCO_GROUP_SPAN_MAX                65536u
#define MYCO_GROUP_ACK_TIMEOUT_STEPS_MAX   32u
#define MYCO_GROUP_FAILURE_REASON_SIZE_MAX 127

enum myco_group_delivery_order { MYCO_ORDER_NONE, MYCO_ORDER_KEY, MYCO_ORDER_ALL };

/* The options that consumers request. The most recent consumer's options apply. */
struct myco_group_options {
    uint32_t ack_timeout_ms;             /* The ack timeout. 0 means 30,000. */
    uint32_t attempts_max;               /* 0 means no limit. */
    uint32_t backoff_ms, backoff_ms_max; /* 0 means 1,000 and 60,000. */
    uint32_t pending_max;                /* The most unacked messages in progress. 0 means 1,024. */
    uint32_t idle_ms;   /* The group expires after this idle time, unless it is 0. */
    uint8_t order_mode; /* enum myco_group_delivery_order */
    char filter[MYCO_SUBJECT_FILTER_SIZE]; /* Subject patterns, or "" for all. */
    char dead_letter_stream[64];           /* The dead-letter stream, or "" for none. */
    /* The fields below need the feature `subject_index`. See struct myco_consume_options. */
    uint64_t latest_at, owner;
    uint32_t ack_steps_ms[MYCO_GROUP_ACK_TIMEOUT_STEPS_MAX];
    uint8_t ack_timeout_step_count;
    bool is_relayed;
    uint64_t start_ms; /* Messages before this Unix time are skipped. Set when it is created. */
    /* The Unix time at which the first consumer with these options joined, or 0 without the feature
     * `group_takeover`. */
    uint64_t joined_ms;
};

/* Whether the group wants a message. SKIP also applies to a removed message. UNKNOWN means that the
 * result is not available yet, so nothing after the message is delivered. */
enum myco_group_verdict { MYCO_GROUP_SKIP, MYCO_GROUP_DELIVER, MYCO_GROUP_UNKNOWN };

/* What a consumer group needs to know about its partition to choose messages to deliver. */
struct myco_partition_view {
    uint64_t last_offset, now_ms;
    enum myco_group_verdict (*classify)(uint64_t offset, uint64_t *key, void *data);
    void *data;
    /* The offsets that the group may want, or NULL for all. classify() is not called for others. */
    const struct myco_offsets *candidate_offsets;
    bool has_uncommitted_acks_of_others; /* Of members other than the one that takes messages. */
};

struct myco_group;
/* Creates a group in which all messages up to `floor` are acknowledged. */
struct myco_group *myco_group_new(uint64_t floor);
void myco_group_free(struct myco_group *group);
/* Decodes a stored group, or returns NULL if it is malformed. Monotonic clocks differ between
 * nodes, so each waiting message is stored with its remaining delay, which restarts at `now_ms`. */
struct myco_group *myco_group_decode(struct myco_slice bytes, uint64_t now_ms);
void myco_group_write(const struct myco_group *group, struct myco_buf *out);

/* Encodes only the changes since myco_group_mark_state_saved(), so the size does not depend on the
 * number of unacked messages. If the whole state is needed, writes nothing and returns false. */
bool myco_group_write_delta(const struct myco_group *group, struct myco_buf *out);
/* Reports that the last encoded state or delta is stored. The next delta starts from it. */
void myco_group_mark_state_saved(struct myco_group *group);
/* To load a state with deltas, call myco_group_decode(), then this function for each delta in
 * order, and then myco_group_rebase_timers(). Returns false if the delta is malformed; free the
 * group then. */
bool myco_group_apply_delta(struct myco_group *group, struct myco_slice bytes);
/* `age_ms` is the time since the state before the deltas was written, or 0 if that is unknown. */
void myco_group_rebase_timers(struct myco_group *group, uint64_t now_ms, uint64_t age_ms);

/* Lets delivery run any distance past the oldest unacked message. Old releases need a limit. */
void myco_group_lift_span_limit(struct myco_group *group);

/* Sets the options; 0 selects a default. Messages in flight are affected only if `is_relayed`.
 * With another order, the group examines its pending messages again. */
void myco_group_set_options(struct myco_group *group, const struct myco_group_options *options);
const struct myco_group_options *myco_group_options(const struct myco_group *group);
void myco_group_options_write(const struct myco_group_options *options, struct myco_buf *out);
bool myco_group_options_read(struct myco_reader *in, struct myco_group_options *options);

/* myco_group_take_message() delivers the next message to `member`, which must not be 0, and sets
 * its offset and attempt (from 1). It returns false if there is none now. `has_more` then means
 * that it stopped searching to limit its work, and should be called again soon. */
struct myco_group_delivery {
    uint64_t offset;
    uint32_t attempt;
    bool has_more;
};
bool myco_group_take_message(struct myco_group *group, const struct myco_partition_view *partition,
    uint64_t member, struct myco_group_delivery *delivery);
/* Skips the unexamined messages up to `last`, which the group does not want. */
void myco_group_skip_through(struct myco_group *group, uint64_t last);
/* Returns whether the member gets no more messages, while it retries one that may crash it, or
 * while a deleted message with an unknown key is in flight. */
bool myco_group_is_blocked(const struct myco_group *group, uint64_t member);

/* Acknowledges a message, even if it is not in flight: a former primary may have delivered it. */
void myco_group_ack(struct myco_group *group, uint64_t offset);
/* Stops delivering a message that has no attempts left, but keeps it until it is acknowledged.
 * Returns false if the group cannot remember any more such messages. */
bool myco_group_abandon(struct myco_group *group, uint64_t offset);
/* Returns true if the message is unacknowledged, including one kept by myco_group_abandon(). */
bool myco_group_needs_message(const struct myco_group *group, uint64_t offset);
/* Returns true if the message is unacknowledged or abandoned, and its delivery was recorded. */
bool myco_group_awaits_ack(const struct myco_group *group, uint64_t offset);
/* Acknowledges all messages up to `last`. */
void myco_group_ack_up_to(struct myco_group *group, uint64_t last);
/* Acknowledges the delivered messages up to `last`. Does nothing if `last` is not delivered yet. */
void myco_group_ack_delivered_up_to(struct myco_group *group, uint64_t last);
/* Returns true if a delivery of this unacknowledged message has failed. */
bool myco_group_message_has_failed(const struct myco_group *group, uint64_t offset);
void myco_group_on_removed(struct myco_group *group, uint64_t first, uint64_t last);
/* After loading a group, acks its pending messages up to `last` that are no longer in `live`. */
void myco_group_reconcile(struct myco_group *group, const struct myco_offsets *live, uint64_t last);
/* Counts the unacknowledged messages from `first` to `last`. `live` has all messages of the stream,
 * and every removal must have been reported to the group. */
uint64_t myco_group_count_unacked(
    const struct myco_group *group, const struct myco_offsets *live, uint64_t first, uint64_t last);
/* Fails the attempt of `member` (0: any). Retries after `after_ms`, or a backoff if UINT32_MAX. */
void myco_group_fail(struct myco_group *group, uint64_t member, uint64_t offset, uint32_t after_ms,
    const char *reason, uint64_t now_ms);
/* Restarts the ack timeout of a message in flight. */
void myco_group_renew(struct myco_group *group, uint64_t member, uint64_t offset, uint64_t now_ms);
/* Records that `member` is handling a message from a former primary, for up to `timeout_ms` more,
 * or for the ack timeout if that is 0. Call it before the group delivers any message. */
void myco_group_adopt_delivery(struct myco_group *group, uint64_t member, uint64_t offset,
    bool is_deleted, uint32_t timeout_ms, uint64_t now_ms);
/* Requeues a message that was not processed. This delivery does not count as an attempt. */
void myco_group_requeue(struct myco_group *group, uint64_t member, uint64_t offset);
/* Releases a member's messages. Their attempts fail only if it died: see above. */
void myco_group_leave(struct myco_group *group, uint64_t member, bool died, uint64_t now_ms);
/* Handles expired timeouts and backoffs. Returns when to call it again, or UINT64_MAX. */
uint64_t myco_group_tick(struct myco_group *group, uint64_t now_ms);
uint64_t myco_group_next_due_ms(
    const struct myco_group *group); /* The same time, without effects */
/* Reports that the messages up to `floor` were removed. Returns how many were unacknowledged. */
uint64_t myco_group_on_messages_trimmed(struct myco_group *group, uint64_t floor);

/* Discards all deliveries and acks. Only the messages up to `floor` then count as acked. */
void myco_group_seek(struct myco_group *group, uint64_t floor);

/* Finds the first message above `after` that has no attempts left, once its last failure is
 * committed. *reason is borrowed. */
bool myco_group_next_dead_letter(const struct myco_group *group, uint64_t after, uint64_t *offset,
    uint32_t *attempts, const char **reason);

/* Each change of the group increments this count. Save it with the group's state, and pass it to
 * myco_group_set_committed_changes() once that commits. The acks up to it are then durable. */
uint64_t myco_group_change_count(const struct myco_group *group);
/* Counts a change, so that the state is saved. Most skipped messages do not count as one. */
void myco_group_mark_changed(struct myco_group *group);
void myco_group_set_committed_changes(struct myco_group *group, uint64_t changes);
uint64_t myco_group_committed_changes(const struct myco_group *group);

struct myco_group_counts {
    uint64_t ack_floor;               /* All messages up to this offset are acknowledged. */
    uint64_t acked_above_floor_count; /* Acknowledged messages above `ack_floor`. */
    uint32_t in_flight, waiting, held, dead;
    uint32_t delayed_count;     /* Messages whose retry delay has not ended. */
    uint32_t retried_count;     /* Unacknowledged messages that were delivered more than once. */
    uint64_t highest_delivered; /* The highest offset that was delivered or skipped. */
    uint64_t failure_count;     /* Failed attempts since this node began to serve the group. */
};
/* Counts the offsets up to `last` that the group has not examined yet. */
uint64_t myco_group_count_unread(const struct myco_group *group, uint64_t last);
uint32_t myco_group_ready_count(const struct myco_group *group); /* Examined, and deliverable. */
uint64_t myco_group_ack_floor(const struct myco_group *group);
/* Counts the messages that are in flight, await a retry or their turn, or are out of attempts. */
uint32_t myco_group_pending_count(const struct myco_group *group);
void myco_group_get_counts(const struct myco_group *group, struct myco_group_counts *counts);
/* Returns how often the oldest pending message has failed, and its offset. Both are 0 without one. */
uint32_t myco_group_oldest_failures(const struct myco_group *group, uint64_t *offset);
