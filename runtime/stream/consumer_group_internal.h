/* Private state of a consumer group. A slot tracks one message that is in progress. */
#pragma once

#include "base/heap.h"
#include "base/list.h"
#include "base/map.h"
#include "stream/consumer_group.h"

enum myco__slot_state {
    MYCO__SLOT_NEW,   /* Loaded or created, but not examined for delivery yet. */
    MYCO__SLOT_READY, /* Queued for delivery. */
    MYCO__SLOT_IN_FLIGHT,
    MYCO__SLOT_WAITING, /* Waits for its next attempt. */
    MYCO__SLOT_HELD,    /* Waits for an earlier message with its key. */
    MYCO__SLOT_DEAD,
    MYCO__SLOT_STATES
};

/* The state of an unacknowledged message. It is indexed, so change it only by
 * myco__slot_set_status(). */
struct myco__slot_status {
    uint64_t member; /* The consumer, while in flight. 0 if a former primary delivered it. */
    uint64_t due_ms;
    uint16_t failure_count;
    uint8_t state;
    bool is_retried_alone; /* Retried alone, because the last consumer that had it disconnected. */
};

struct myco__slot {
    struct myco__slot_status status;
    uint64_t offset;
    /* The group's `changes` count at this message's last failure. */
    uint64_t last_failure_change_number;
    /* Once this change is committed, so are the acks from before the slot became ready. */
    uint64_t ready_change_number;
    struct myco_list link;                  /* In the ready queue. */
    struct myco_heap_node timer;            /* In the group's `timers`. */
    struct myco_list member_link;           /* In the list of its member's slots. */
    struct myco__slot *key_prev, *key_next; /* Its neighbours in the queue of its key. */
    uint64_t key;
    bool has_key;
    bool is_deleted;      /* It is in `deleted_slots`. */
    char *failure_reason; /* Why the last attempt failed, once no attempts are left. Owned. */
};

/* A member that has messages in flight. */
struct myco__group_member {
    struct myco_list in_flight_slots;
    bool has_suspect_message;
};

struct myco_group {
    struct myco_group_options options;
    struct myco_offsets slots;     /* The messages in progress. The values are owned slots. */
    struct myco_offsets acked;     /* The acknowledged offsets above `floor`. */
    struct myco_offsets abandoned; /* Offsets that are out of attempts, but not yet acked. */
    /* In an ordered group, the slots of messages that were deleted while in flight. They count as
     * acked and are not stored, but hold their keys until their attempts end. */
    struct myco_offsets deleted_slots;
    uint32_t unknown_key_count; /* Deleted slots without a key. They hold all keys. */
    /* Offsets whose state may have changed since the group was last saved. */
    struct myco_offsets unsaved_offsets;
    bool can_save_as_delta; /* Only the offsets in `unsaved_offsets` need to be saved. */
    uint64_t last_write_ms; /* The value of `now_ms` when the state was last saved. */
    uint64_t floor, cursor; /* Offsets up to `floor` are acked; those below `cursor` were seen. */
    bool ignores_span_limit;
    struct myco_map keys; /* Maps a key's hash to the last slot in its queue. */
    uint64_t now_ms;      /* The latest time that a caller has passed in. */
    uint64_t changes, committed_changes, failures;
    /* Indexes over all slots, which consumer_group_slots.c maintains: */
    struct myco_list ready_slots;
    struct myco_offsets dead_letter_offsets;
    struct myco_heap timers; /* The slots that have a timeout or a delay, by `due_ms`. */
    struct myco_map members; /* Maps a member ID to its struct myco__group_member. */
    uint32_t state_counts[MYCO__SLOT_STATES];
    uint32_t retried_count;
};

/* ── consumer_group_slots.c ── */

/* Returns the delivery state of the message at `offset`, creating it if there is none. */
struct myco__slot *myco__group_get_slot(struct myco_group *group, uint64_t offset);
/* Changes a slot's status and reindexes it. A READY slot goes to the end of the queue. */
void myco__slot_set_status(
    struct myco_group *group, struct myco__slot *slot, struct myco__slot_status status);
/* Moves a slot that is in flight to `deleted_slots`. */
void myco__slot_mark_deleted(struct myco_group *group, struct myco__slot *slot);
/* Frees a slot. The caller must have removed it from the queue of its key. */
void myco__slot_free(struct myco_group *group, struct myco__slot *slot);
/* Empties the key queues and rewinds the cursor, so that the pending messages are examined again. */
void myco__group_restart_admission(struct myco_group *group);
/* These add offsets to `found`: those due for delivery, and those in flight to `member`. */
void myco__group_find_due_offsets(const struct myco_group *group, struct myco_offsets *found);
void myco__group_find_in_flight(
    const struct myco_group *group, uint64_t member, struct myco_offsets *found);

/* ── consumer_group.c ── */

/* Returns the highest offset that is acknowledged or in progress. */
uint64_t myco__group_last_acked_or_in_progress_offset(const struct myco_group *group);
bool myco__group_is_acked(const struct myco_group *group, uint64_t offset);
