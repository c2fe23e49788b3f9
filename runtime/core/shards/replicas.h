/* The copies of hyphae on this node: made, moved, saved, handed over, lost. */
#ifndef MYCO_CORE_HYPHA_COPIES_H
#define MYCO_CORE_HYPHA_COPIES_H

#include "consensus/leader/capacity.h"
#include "core/internal.h"
#include "core/serve/direct_writes.h"
#include "core/serve/maintenance.h"

/* A copy of a hypha on this node. */
struct core_hypha {
    struct myco_core *core;
    uint64_t septum;
    uint32_t index;
    uint64_t stream; /* of the journal: septum, level and index in one number */
    struct myco_hypha *hypha;
    struct myco_list dirty;       /* waits for the journal */
    struct myco_list parked;      /* questions of watches that wait for a commit */
    struct core_part *part;       /* of a stream, once it was counted (core/stream/stream.h) */
    struct myco_list save;        /* waits for its snapshot, or is being saved */
    struct myco_list move;        /* waits for its turn to be copied, or is being copied */
    struct myco_list active;      /* In core_copies.active, unless it is inactive (active.h). */
    struct myco_timer activation; /* Runs while it is inactive. */
    bool touched;                 /* It was used since the last maintenance visit. */
    bool inactive_primary;        /* It was a primary when it was deactivated. */
    uint64_t touched_ms;
    uint64_t reported_keys, reported_lag; /* Its share of the node's metrics. */
    uint64_t file_bytes;                  /* Of a stream: its segments that belong on the nodes. */
    uint64_t operations;                  /* Reads and writes since the last load report. */
    bool counted_as_primary;              /* It was the primary at the last load report. */
    struct core_expiry expiry;
    struct core_backlog_index *backlog; /* At a primary, one for each writer (serve/backlog.c). */
    bool backlog_full;                  /* The last eviction found only unwritten entries. */
    bool granted_leases;                /* A loader has used it (serve/backing.c). */
    bool was_replaced; /* It got a whole state, whose segment files have not been checked yet. */
    bool lacks_files;  /* As last reported to its primary. */
    bool moving;
    bool watch_due;
    bool was_replica;                 /* It has applied writes of another primary. */
    uint64_t values_watched_until_ms; /* See core_watch_wants_values(). */
    uint64_t last_sequence;           /* last record given to the journal */
    uint64_t loading_epoch;           /* being loaded from the object store for this epoch; 0: no */
    uint64_t primary_since_ms;
    uint64_t fresh_bytes, fresh_writes; /* committed since the last upload */
    uint64_t behind_bytes;              /* committed, and not in the manifest as far as we know */
    uint64_t behind_since_ms;           /* the oldest of it; 0: nothing */
    uint64_t sent_bytes, sent_ms;       /* of behind_bytes: in the upload under way, since when */
    uint64_t loaded_epoch;              /* was loaded from it in this epoch; 0: no */
    bool full;                          /* the last write that needed room got none */
    int64_t claimed_bytes;              /* by writes under way */
    int64_t claimed_count;
    uint64_t used_since_ms; /* before that, nobody here knows what was used */
    uint32_t dice;
    uint64_t shrunk;  /* the version of the set from which dead members were proposed to leave */
    uint64_t offered; /* the version of the set with which another was proposed as primary; 0: that
                         ended */
    struct core_outbox *outbox; /* At a primary whose outbox is not empty (core/outbox/). */
    struct core_agenda *agenda; /* of the septum _timed, while it is served here; NULL: none */
    struct core_comparison *comparison; /* NULL unless it is being compared (compare.h). */
    struct core_sender *sender;         /* NULL unless its keys are being copied (core/reshard/). */
    uint64_t *imported_rounds; /* Of a new shard: the last round that each old shard has sent. */
    uint64_t retire_at_ms;     /* Of a new shard: when watches no longer need the old shards. */
    struct core_gate *gate;    /* for other threads; NULL: none asked yet */
    struct core_buffer buffer;
    struct myco_list read_lease; /* In core_read_leases.copies, from a request until the release. */
    uint64_t read_lease_asked_ms;
    uint64_t told;   /* the newest version that this node heard of: client/near_cache.c */
    uint32_t frozen; /* not a member as far as we know: hears nothing; the barrier that frees it, 0:
                        a member */
};

/* Whether this node's disk has room (disk_space.c). */
struct core_space {
    bool full;                  /* it has none, or had none lately: others shall be primary */
    uint64_t refused_ms;        /* since when it refuses writes; 0: it does not */
    uint64_t until_ms, calm_ms; /* so long it is full at least; after there was room */
    uint64_t looked_ms;
    bool low; /* less than options.disk_reserve is left */
};

/* capacity.c */
struct core_capacity {
    struct myco_space replicas; /* what they took at the last count */
    uint64_t reported_ms;
    bool used; /* A replica was active since the last report, so sizes may have changed. */
    bool lost; /* A peer has missed a report, so the next one is complete. */
};

struct core_copies {
    struct myco_map all;    /* stream → struct core_hypha */
    struct myco_list dirty; /* those that wait for the journal */
    struct myco_list active;
    uint32_t inactive_primaries;
    uint64_t heir_scan_at_ms; /* When inactive primaries may next be checked for a handover. */
    uint64_t stream_lag;      /* The sum of reported_lag. */
    uint64_t upload_epoch;    /* Of the manifest against which inactive copies were checked. */
    uint64_t load_since_ms;   /* When the last load report was made. 0: none is wanted. */
    struct core_maintenance maintenance;
    struct core_moves *moves;
    struct core_saves *saves;
    struct core_compare *compare;
    struct myco_timer hand_over;
    struct core_space space;
    struct core_capacity capacity;
    bool offering;           /* another node is proposed as primary */
    struct myco_list losses; /* that are about to be accepted */
    uint64_t next_loss;
    uint32_t barriers_sent, barriers_passed;
    bool barrier_under_way;
    bool reserving; /* A RESERVE command is in flight. */
};

/* ── replicas.c ── */

int core_hyphae_open(struct myco_core *core, struct myco_err *err);
void core_hyphae_close(struct myco_core *core);
struct core_hypha *core_hypha_find(struct myco_core *core, uint64_t septum, uint32_t index);
bool core_hypha_journals(const struct core_hypha *copy); /* its level needs the disk */
void core_hypha_sync(struct myco_core *core, struct myco_septum_record *septum,
    uint32_t index); /* makes the copy here what the set says */
void core_hyphae_sync_all(struct myco_core *core);
void core_hyphae_bury(struct myco_core *core); /* the copies of septa that were deleted */
/* Deletes the copies that are out of their sets, as far as that is safe. */
void core_hyphae_discard_unwanted(struct myco_core *core);
void core_hyphae_tick(struct myco_core *core);
void core_hyphae_shrink(struct myco_core *core); /* dead members of sets whose primary is here */
void core_hyphae_peer_up(struct myco_core *core, uint64_t node, uint64_t generation);
void core_hyphae_peer_down(struct myco_core *core, uint64_t node);
void core_hyphae_drained(struct myco_core *core, uint64_t node);
void core_hyphae_receive(struct myco_core *core, uint64_t from, struct myco_slice payload);
/* Of some hypha this node has the last whole copy that can be reached: it would go with it. */
bool core_hyphae_awaited(struct myco_core *core);
uint32_t core_hyphae_primary_count(struct myco_core *core);

/* ── primary_handover.c ── */

/* Another was proposed as primary, and may serve before this node hears that it was taken. */
bool core_given_away(const struct core_hypha *copy);
bool core_hyphae_hand_over(
    struct myco_core *core, bool all); /* returns whether anything is still to be handed over */

bool core_hypha_has_heir(
    struct myco_core *core, const struct core_hypha *copy); /* it is primary here, and could go */

/* ── disk_space.c ── */

void core_space_refused(struct myco_core *core); /* the journal found no space */
void core_space_tick(struct myco_core *core);
bool core_space_low(const struct myco_core *core); /* streams take no messages */
bool core_space_gone(struct myco_core *core);      /* what needs the disk had better be elsewhere */
bool core_member_full(struct myco_core *core, uint64_t node); /* as it says in gossip */

/* ── load_report.c ── */

void core_load_tick(struct myco_core *core);
void core_load_receive(struct myco_core *core, uint64_t from, struct myco_slice payload);

/* ── reserve.c ── */

void core_reserve_offsets(struct myco_core *core); /* Called at each tick. */

/* ── accept_loss.c ── */

void core_loss_receive(struct myco_core *core, uint64_t from, struct myco_slice payload);
void core_loss_close(struct myco_core *core);

#endif
