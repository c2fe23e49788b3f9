/* What consumer_group.c and consumer_group_codec.c share. */
#ifndef MYCO_STREAM_GROUP_INTERNAL_H
#define MYCO_STREAM_GROUP_INTERNAL_H

#include "base/map.h"
#include "stream/consumer_group.h"

enum myco__slot_state {
    MYCO__SLOT_NEW,   /* not looked at, or given back by nobody's fault */
    MYCO__SLOT_READY, /* in the queue of what goes next */
    MYCO__SLOT_GIVEN,
    MYCO__SLOT_WAITING, /* for its next attempt */
    MYCO__SLOT_HELD,    /* behind another of its key */
    MYCO__SLOT_DEAD,
    MYCO__SLOT_SETTLED /* It was held, and remains as a link in the line of its key. */
};

struct myco__slot {
    uint64_t member, due_ms;
    uint64_t change;      /* that made it wait, or die */
    uint64_t key, behind; /* the next of its key; 0: none */
    uint64_t next;        /* in the queue */
    char *reason;         /* of the dead; owned */
    uint16_t attempts;    /* that failed */
    uint8_t state;
    bool keyed;   /* stands for its key */
    bool suspect; /* who had it last went away */
};

struct myco_group {
    struct myco_group_options options;
    struct myco_offsets slots;     /* The messages in progress. The values are owned slots. */
    struct myco_offsets settled;   /* Above the floor. */
    struct myco_offsets abandoned; /* See myco_group_abandon(). */
    struct myco_offsets dead;      /* The slots in state DEAD. */
    struct myco_offsets dirty;     /* Offsets whose stored state may differ since the last write. */
    bool has_base;                 /* The last write and `dirty` describe the whole state. */
    uint64_t written_ms;           /* `now_ms` at the last write. */
    uint64_t floor, cursor;
    bool unbounded;
    uint64_t first_ready, last_ready; /* 0: none */
    struct myco_map keys;             /* hash → offset of the last one in line */
    struct myco_map tried;            /* members that have a suspect */
    uint64_t next_ms;                 /* nothing is due before; UINT64_MAX: nothing at all */
    uint64_t now_ms;                  /* when it was asked last */
    uint64_t changes, kept, failures;
    uint32_t pending; /* neither new nor settled */
};

/* Creates the slot if it does not exist. */
struct myco__slot *myco__group_slot(struct myco_group *group, uint64_t offset);
/* Only frees the slot. The caller has taken it out of the queue and the line of its key. */
void myco__group_free_slot(struct myco_group *group, uint64_t offset, struct myco__slot *slot);
/* The highest offset that is settled or has a slot. */
uint64_t myco__group_top(const struct myco_group *group);
bool myco__group_is_settled(const struct myco_group *group, uint64_t offset);

#endif
