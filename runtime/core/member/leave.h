/* The state of a graceful shutdown (leave.c). */
#ifndef MYCO_CORE_MEMBER_LEAVE_H
#define MYCO_CORE_MEMBER_LEAVE_H

#include "core/internal.h"

struct core_leave {
    struct myco_timer timer;
    unsigned patience_ms; /* The node gives up after this long without progress. */
    uint64_t deadline_ms, stage_began_ms, leader_seen_ms;
    bool submitted;           /* A LEAVE command is in flight. */
    uint32_t fewest_copies;   /* The lowest number of copies that this node has held so far. */
    uint64_t most_sent;       /* The most bytes in transfer since that number last fell. */
    struct myco_map stopping; /* Peer id → the generation (uint64_t) that announced its shutdown. */
    struct myco_err result;
};

void core_leave_open(struct myco_core *core);
void core_leave_tick(struct myco_core *core);
void core_leave_close(struct myco_core *core); /* The callback of myco_core_leave() will not run. */
void core_leave_free(struct myco_core *core);
void core_leave_peer_stops(struct myco_core *core, uint64_t id, uint64_t generation);

#endif
