/* Who this node is, of which cluster, and linked with whom; and how it joins and leaves. */
#ifndef MYCO_CORE_MEMBER_MEMBER_H
#define MYCO_CORE_MEMBER_MEMBER_H

#include "consensus/leader/progress.h"
#include "core/internal.h"
#include "core/member/leave.h"
#include "core/member/loop_lag.h"
#include "core/member/lost_files.h"
#include "core/member/removal_impact.h"

/* The cluster that this node is of, and those of the same name that it met (cluster_id.c). */
#define CORE_FOREIGN_MAX 16
struct core_foreign {
    uint64_t id, node;
    uint64_t heard_ms; /* When gossip last mentioned this cluster. */
    struct myco_addr addr;
    char name[MYCO_NAME_SIZE_MAX + 1];
};

struct core_home {
    uint64_t id; /* 0: none yet */
    bool agreed; /* by the log */
    bool formed; /* by a list that this node pledged itself to: the log will say the id */
    bool sift_due;
    struct myco_map nodes; /* id → struct foreign_node */
    struct core_foreign clusters[CORE_FOREIGN_MAX];
    unsigned cluster_count;
};

struct msgpack_packer;

/* control_loops.c */
struct core_loops {
    struct myco_progress progress;
    bool announced[MYCO_LOOP_COUNT]; /* as stalled */
    uint64_t check_at_ms;
};

struct core_member {
    struct core_home home;
    struct core_topology *topology;
    struct core_keys *keys;
    bool labels_changed;        /* labels.c: the log may not have the new ones yet */
    struct core_policy *policy; /* policy_failures.c */
    struct core_lag lag;
    struct core_loops loops;
    /* What the active placement policy declares (policy_failures.c). */
    struct myco_policy_traits placement;
    struct core_lost_files lost_files;
    bool impaired;               /* Its loop is late, or its disk hangs: others should lead. */
    struct myco_timer lag_probe; /* there only to be late */
    char admin[MYCO_ADMIN_MAX + 1];
    uint64_t meta_hash; /* of what gossip says of this node */
    uint64_t hinted;    /* who leads, as gossip says; 0: nobody */
    uint64_t refused;   /* its port refuses, being told to gossip; 0: none */
    uint64_t transfer_at_ms;
    uint64_t unready_told_ms;
    struct myco_list ready_waits;            /* readiness.c */
    struct myco_err failure;                 /* why this node takes no part any more */
    struct myco_known known[MYCO_KNOWN_MAX]; /* missing_voters.c */
    unsigned known_count;

    /* cluster_creation.c, join.c */
    struct core_birth *birth; /* of a cluster, under way */
    uint64_t born_at_ms;
    bool born_asked, store_looked_at;
    char birth_problem[400]; /* Why no cluster can be formed from the object store, or "". */
    bool founder;            /* This process took part in the bootstrap of its cluster. */
    struct myco_addr candidates[MYCO_JOINS_MAX];
    unsigned candidate_count;
    struct myco_timer joining;
    bool join_sent, clean;
    uint64_t doubt_ms; /* when it asks whether it is still a member, unless it hears the leader */

    /* leave.c */
    enum core_leave_stage {
        LEAVE_NOT,
        LEAVE_FLUSH,
        LEAVE_WAIT,
        LEAVE_DEPART,
        LEAVE_HAND_OVER,
        LEAVE_FAREWELL,
        LEAVE_GOODBYE
    } leave_stage;
    struct core_leave leave;
    struct core_holdings holdings;
    struct myco_journal *closing; /* the last that is waited for */
    void (*left)(void *data);
    void *left_data;
};

/* ── topology.c ── who is linked with whom */

void core_topology_open(struct myco_core *core);
void core_topology_close(struct myco_core *core);
void core_topology_send_many(const uint64_t *nodes, size_t count, uint8_t type,
    struct myco_buf *payload, int *results, void *data);
void core_topology_changed(struct myco_core *core); /* members, voters, labels or the policy */
void core_topology_election(struct myco_core *core, const struct myco_election_record *election);

/* ── cluster_creation.c ── */

void core_birth_close(struct myco_core *core);
void core_birth(struct myco_core *core); /* as leader of a cluster that is not born yet */

/* ── join.c ── asking to be taken in */

void core_join_open(struct myco_core *core);
void core_join_start(struct myco_core *core);
void core_join_doubt(struct myco_core *core);  /* is it a member still? */
void core_join_update(struct myco_core *core); /* submits this node's member record again */

/* ── cluster_id.c ── the cluster that this node is of, and no other */

void core_home_open(struct myco_core *core); /* the log is open */
void core_home_close(struct myco_core *core);
void core_home_formed(struct myco_core *core);
void core_home_refresh(struct myco_core *core);
bool core_home_admits(const struct myco_member *word, void *core);
bool core_home_refuses(const struct myco_core *core, uint64_t node); /* known to be foreign */
void core_pack_discovery(struct myco_core *core, struct msgpack_packer *pack);

/* ── leave_flush.c ── */

bool core_may_ask(struct myco_core *core, uint64_t node); /* it is up, and stays */
void core_farewell_announce(struct myco_core *core); /* Tells the peers that this node stops. */
void core_farewell_begin(struct myco_core *core);
bool core_farewell_over(struct myco_core *core);   /* nobody asks this node anything any more */
void core_farewell_settle(struct myco_core *core); /* an answer came */
void core_farewell_receive(struct myco_core *core, uint64_t from, struct myco_slice payload);

/* ── readiness.c ── */

void core_ready_check(struct myco_core *core);
/* Writes why the node is not ready, or "" if it is. */
void core_ready_reason(struct myco_core *core, char *why, size_t size);
void core_ready_wake(struct myco_core *core); /* who waits for it hears how it stands */
void core_ready_close(struct myco_core *core);
/* Every hypha has all its copies, but those that nobody can serve. */
bool core_septum_whole(
    struct myco_core *core, const struct myco_septum_record *septum, uint32_t *missing);

/* ── peer_health.c ── */

/* Whether this node lacks a route that it needs in order to serve. If so, writes the reason. */
bool core_cut_off(struct myco_core *core, char *why, size_t size);
enum myco_fitness core_member_fitness(uint64_t node, void *core);
void core_pack_broken_links(struct myco_core *core, struct msgpack_packer *pack);

/* ── missing_voters.c ── */

/* NULL: not known from before. */
const struct myco_known *core_known_before(const struct myco_core *core, uint64_t id);
bool core_member_addr(const struct myco_core *core, uint64_t id, struct myco_addr *addr);
/* For people: without which voters nothing can be decided; false: there is a leader, or may be one
 * in a moment. */
bool core_voters_missing(struct myco_core *core, char *text, size_t size);

/* ── gossip.c ── */

void core_gossip_tell(struct myco_core *core); /* what this node says of itself, if it changed */
/* True if a fatal error stopped this node, and the cluster still counts on it as a member. */
bool core_member_failed(const struct myco_core *core);
void core_gossip_failure(struct myco_core *core); /* Tells the peers why this node has failed. */
void core_gossip_seen(
    struct myco_core *core, const struct myco_member *now, const struct myco_member *was);
bool core_gossip_mesh(uint64_t peer, struct myco_slice bytes, void *core);
void core_gossip_down(struct myco_core *core, uint64_t peer, enum myco_down_reason reason);

/* ── gossip_keys.c ── the ring of gossip's keys */

int core_keys_open(struct myco_core *core, struct myco_err *err);
void core_keys_close(struct myco_core *core);
void core_keys_agreed(struct myco_core *core);
/* `verb`: install (a key), use, remove (its fingerprint). Begun: the log says the rest. */
int core_keys_change(
    struct myco_core *core, const char *verb, const char *text, struct myco_err *err);

/* ── loop_lag.c ── */

void core_lag_probe(void *core);            /* of core->member->lag_probe, from the start */
void core_lag_tick(struct myco_core *core); /* of core->tick, but at rest */
/* It was late within the last seconds, or since the last tick: late enough for a short lease. */
bool core_lag_uneasy(const struct myco_core *core);
bool core_member_slow(struct myco_core *core, uint64_t node); /* as it says, or as we know */
/* Whether `node` is healthy enough to take over what this node leads. */
bool core_member_fitter(struct myco_core *core, uint64_t node);

/* ── policy_failures.c ── puts itself before options.policy, so that one that fails is taken back */

void core_policy_open(struct myco_core *core);
void core_policy_close(struct myco_core *core);

#endif
