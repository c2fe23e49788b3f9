/* SWIM membership and failure detection: random probes, indirect probes, suspicion and refutation,
 * with updates piggybacked on the probes. It is a state machine over env/, with datagrams and one
 * timer. Sources: Das, Gupta, Motivala, "SWIM" (2002); Dadgar et al., "Lifeguard" (2018). */
#pragma once

#include "env/env.h"
#include "gossip/datagram_encryption.h"

#define MYCO_NAME_SIZE_MAX        63
#define MYCO_MEMBER_META_SIZE_MAX 256
#define MYCO_SWIM_SEEDS_MAX       64

#define MYCO_SWIM_TCP_SIZE_MAX (32 * 1024)

/* X(symbol, text). If two reports tie on generation and incarnation, the higher state wins. */
#define MYCO_MEMBER_STATES(X)                                                                      \
    X(ALIVE, "alive") X(SUSPECT, "suspect") X(DEAD, "dead") X(LEFT, "left")
enum myco_member_state {
#define X(symbol, text) MYCO_MEMBER_##symbol,
    MYCO_MEMBER_STATES(X)
#undef X
};
const char *myco_member_state_name(enum myco_member_state state);

struct myco_member {
    uint64_t id;          /* Random, and fixed for the lifetime of the data directory. */
    uint64_t generation;  /* Increases with every start. A newer one overrides any older state. */
    uint32_t incarnation; /* The node raises it to refute a suspicion. Unrelated to restores. */
    enum myco_member_state state;
    struct myco_addr addr; /* For both TCP and UDP. */
    const char *name;      /* `name` and `meta` are valid as long as the member. */
    const uint8_t *meta;   /* Opaque application data that is gossiped with the member. */
    uint16_t meta_size;
    uint64_t changed_ms; /* When the state last changed, on this node's clock. */
};

struct myco_swim_events {
    /* Another member appeared, or its state, generation, address or metadata changed. `previous` is
     * NULL for a new member. `current` is NULL when a dead or departed member is forgotten.
     * It is called synchronously, and may call SWIM functions. */
    void (*on_member)(
        const struct myco_member *current, const struct myco_member *previous, void *data);
    /* Reports that another process has this node's ID (the data directory was copied or opened
     * twice). It `has_precedence` unless the two have met directly with equal generations, and it
     * started later. Precedence is reported once per generation. May be NULL. */
    void (*on_duplicate_id)(uint64_t generation, bool has_precedence, void *data);
    /* Sends up to MYCO_SWIM_TCP_SIZE_MAX bytes over TCP, to the peer's myco_swim_receive_tcp().
     * Returns false if there is no connection, or the peer does not support this. May be NULL. */
    bool (*send_tcp)(uint64_t peer, struct myco_slice bytes, void *data);
    /* Returns whether a member belongs to this cluster. It is called for every full record before
     * the record is merged. A rejected member is not added, or is removed. `candidate` is borrowed.
     * It must not call SWIM functions. May be NULL. */
    bool (*accepts_member)(const struct myco_member *candidate, void *data);
    /* Returns whether this node is in a cluster, to which `sender` may belong unless it is NULL.
     * See addressing.c. It must not call SWIM functions. If NULL, all datagrams are handled. */
    bool (*shares_cluster)(const struct myco_member *sender, void *data);
    void *data;
};

struct myco_swim_options {
    /* The hash of the cluster's name. Other clusters' datagrams are dropped. */
    uint64_t cluster_hash;
    uint64_t id, generation;
    const char *name;        /* Borrowed for the call. */
    struct myco_addr addr;   /* The advertised address. */
    unsigned forget_ms;      /* How long dead or departed members are kept. Default: 24 hours. */
    bool uses_external_tick; /* Probes start from myco_swim_tick(), and not from a timer. */
    /* Borrowed until myco_swim_free(), and may change at any time. NULL or empty: no encryption. */
    struct myco_keyring *keyring;
};

struct myco_swim;
struct myco_swim *myco_swim_new(struct myco_env *env, const struct myco_swim_options *options,
    const struct myco_swim_events *events);
void myco_swim_free(struct myco_swim *swim);
/* Delays gossip until no other process is known to run with this node's ID (copy_check.c). Call it
 * right after myco_swim_new(). The family of `previous_addr` is 0 if that address is unknown. */
void myco_swim_start_copy_check(struct myco_swim *swim, const struct myco_addr *previous_addr);
bool myco_swim_is_checking_copy(const struct myco_swim *swim);
uint64_t myco_swim_uptime_ms(const struct myco_swim *swim); /* Excludes that check. */
/* Handles a datagram. Invalid ones are counted (GOSSIP_REFUSED) and dropped. */
void myco_swim_receive(
    struct myco_swim *swim, const struct myco_addr *from, struct myco_slice bytes);
/* Handles bytes that a peer sent with `send_tcp`. */
void myco_swim_receive_tcp(struct myco_swim *swim, uint64_t peer, struct myco_slice bytes);
/* Adds a seed address, which may be this node's own. Its member list is requested every second
 * until any node responds, then every 30 s while no live member has that address, to heal
 * partitions. */
void myco_swim_join(struct myco_swim *swim, const struct myco_addr *addr);
/* The last datagram that was dropped because its sender has no key in common with this node. */
struct myco_swim_rejected_datagram {
    struct myco_addr from;
    uint64_t at_ms; /* On the clock of myco_now_ms(). */
    bool is_encrypted;
};
/* Returns the last rejected datagram's details (borrowed). `from.family` is 0 if there is none. */
const struct myco_swim_rejected_datagram *myco_swim_rejected_datagram(const struct myco_swim *swim);
/* Replaces all seed addresses with up to MYCO_SWIM_SEEDS_MAX others. New ones are contacted now. */
void myco_swim_set_seeds(struct myco_swim *swim, const struct myco_addr *addrs, unsigned count);
/* Marks a seed as the last known address of member `id`, so that an unrelated node there does not
 * respond. With 0, any node is welcome again. */
void myco_swim_set_seed_owner(struct myco_swim *swim, const struct myco_addr *addr, uint64_t id);
/* Returns whether a seed node may still respond. Each seed is tried four times, a second apart. */
bool myco_swim_awaits_seeds(const struct myco_swim *swim);
/* While a lookup of seed addresses is pending, myco_swim_awaits_seeds() is true. */
void myco_swim_set_lookup_pending(struct myco_swim *swim, bool pending);
/* Forgets a member that belongs to another cluster. It calls `on_member`, but gossips nothing. */
void myco_swim_drop_member(struct myco_swim *swim, uint64_t id);
void myco_swim_set_meta(struct myco_swim *swim, struct myco_slice meta); /* Also gossips it. */
/* Hints from the transport. After a refused connection, report_refused() declares that run of the
 * node dead and tells all members, unless the run is outdated or has disproved such a report
 * before. After a broken connection, probe_now() probes the member immediately. */
void myco_swim_report_connection_refused(struct myco_swim *swim, uint64_t id, uint64_t generation);
void myco_swim_probe_now(struct myco_swim *swim, uint64_t id);
/* Records a TCP message from the member. In a small cluster, these replace most probes. */
void myco_swim_report_tcp_message(struct myco_swim *swim, uint64_t id);
/* With `uses_external_tick`, call this at least every 50 ms. `watcher` is a
 * member that hears from all others, such as the Raft leader, or 0. */
void myco_swim_tick(struct myco_swim *swim, uint64_t watcher);
/* Reports a new connection, which proves that this run of the node is alive. If the node is
 * suspected, it is told so that it can refute. If it has restarted, its new record is requested. */
void myco_swim_report_connected(struct myco_swim *swim, uint64_t id, uint64_t generation);
/* Like myco_swim_report_connection_refused(), when a different node responded at the address of
 * `id`. */
void myco_swim_report_address_taken_over(struct myco_swim *swim, uint64_t id);
/* Sends this node's metadata to the other members now, instead of with the next gossip rounds. */
void myco_swim_announce_metadata(struct myco_swim *swim);
/* Announces several times that this node is leaving. Afterwards it only responds to datagrams. */
void myco_swim_leave(struct myco_swim *swim);
void myco_swim_mute(struct myco_swim *swim); /* Permanently stops sending, without announcing it. */
/* Returns the member, or NULL. The result is valid until the next call of a SWIM function. */
const struct myco_member *myco_swim_get(const struct myco_swim *swim, uint64_t id);
/* Copies up to `max` IDs of the nodes known to suspect the member, and returns their number. */
size_t myco_swim_get_accusers(const struct myco_swim *swim, uint64_t id, uint64_t *ids, size_t max);
/* Iterates over the other members in order of discovery. `*cursor` starts at 0. Ends with NULL. */
const struct myco_member *myco_swim_next_member(const struct myco_swim *swim, uint32_t *cursor);
#define MYCO_SWIM_EACH(member, swim)                                                               \
    for (uint32_t member##_at = 0, member##_once = 1; member##_once; member##_once = 0)            \
        for (const struct myco_member *member;                                                     \
             (member = myco_swim_next_member((swim), &member##_at));)
/* Both return false for an unknown member. A live member is alive or suspect. */
bool myco_swim_has_state(const struct myco_swim *swim, uint64_t id, enum myco_member_state state);
bool myco_swim_is_live(const struct myco_swim *swim, uint64_t id);
/* Counts the members in that state, including this node if alive, but no other client nodes. */
size_t myco_swim_count(const struct myco_swim *swim, enum myco_member_state state);
