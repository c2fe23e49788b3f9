/* Implements env/transport.h over TCP on a libuv loop, with one plain or TLS 1.3 connection for
 * each pair of linked peers. Use it only on the loop thread. peer.c describes the handshake. */
#pragma once

#include "base/log.h"
#include "base/metric.h"
#include "env/transport.h"
#include "platform/socket.h"

struct uv_loop_s;
struct myco_net;

struct myco_enrol_request;
struct myco_enrol_reply;
struct myco_call_pool;
struct myco_link_keys_frame;

/* Which peer connections use TLS. PREFER and ACCEPT are steps in migrating from plain TCP. */
enum myco_tls_mode {
    MYCO_TLS_REQUIRE, /* Every connection uses TLS. */
    MYCO_TLS_PREFER,  /* Dials with TLS, and accepts both. */
    MYCO_TLS_ACCEPT,  /* Dials without TLS, and accepts connections with or without it. */
};

#define MYCO_NET_TRUSTED_CA_COUNT_MAX 8

/* Times are Unix times. A CA's ID is the first 8 bytes of its SHA-256 fingerprint. */
struct myco_net_tls_status {
    uint64_t expires_s, ca_expires_s;
    uint64_t issuer_id; /* The CA of this node's certificate, or 0 if it is not in ca.pem. */
    uint64_t trusted_cas[MYCO_NET_TRUSTED_CA_COUNT_MAX];
    unsigned trusted_count;
    struct myco_err load_error; /* Why the files on disk were rejected; code 0 if they were not. */
    struct {                    /* The last failed handshake with a dialled peer. */
        struct myco_addr addr;
        uint64_t at_ms; /* On the clock of uv_now(). 0 if none has failed. */
        char reason[160];
    } last_failure;
};

/* Only `loop`, `listen`, `id`, `name` and `metrics` are required. Strings are borrowed. */
struct myco_net_options {
    struct uv_loop_s *loop;
    struct myco_addr listen;          /* Port 0 selects a free port. */
    struct myco_addr advertised_addr; /* The address that peers dial. Family 0: the bound one. */
    uint64_t id;                      /* Must not be 0. */
    uint64_t generation;
    const char *name;      /* Truncated to 63 bytes. */
    uint64_t cluster_hash; /* The hash of the cluster's name. Other clusters are rejected. */
    struct myco_features features; /* on_up reports the features that both sides have. */
    /* The directory with ca.pem, node.pem and node.key, or NULL for plain TCP. It is polled for
     * changes. Certificates in its crl.pem are rejected, even if that list has expired. */
    const char *tls_dir;
    /* Called when a client without a certificate requests one. Respond with
     * myco_net_reply_enrolment(), now or later. `request` is borrowed. If NULL, TLS rejects such
     * clients. */
    void (*on_enrol)(uint64_t enrolment_id, const struct myco_enrol_request *request, void *data);
    /* Returns whether a certificate with this name and signing time (Unix) may be a peer's. NULL
     * trusts all. When its result changes, call myco_net_recheck_peers(). */
    bool (*is_trusted)(const char *name, uint64_t signed_s, void *data);
    /* Renews crl.pem, which expires soon or has expired. Returns true on success. May be NULL. */
    bool (*renew_crl)(void *data);
    /* Called while the TLS directory is loaded, once its certificates are valid. An error rejects
     * all files. Clear `*can_sign` if this node cannot enrol clients. May be NULL. */
    int (*load_files)(bool *can_sign, struct myco_err *err, void *data);
    /* Called after the files were loaded, and every tls_poll_interval_ms. May be NULL. */
    void (*on_tls_status)(const struct myco_net_tls_status *status, void *data);
    /* Fills in the gossip keys for an authenticated peer. `reply` may point into `text`. */
    void (*get_gossip_keys)(struct myco_link_keys_frame *reply, struct myco_buf *text, void *data);
    /* Receives the gossip keys that myco_net_request_gossip_keys() has requested. */
    void (*on_keys)(const struct myco_link_keys_frame *reply, void *data);
    void *security_data; /* Passed to all callbacks above. */
    /* A socket that already listens on `listen`, or NULL. When myco_net_open() takes it over, it
     * stores MYCO_NO_SOCKET here. */
    myco_socket_t *listening_socket;
    enum myco_tls_mode tls_mode;
    size_t lane_size_max[MYCO_LANE_COUNT]; /* Bytes queued per peer. Default: 16, 64 and 64 MiB. */
    unsigned ping_ms;                      /* The idle time before a ping. Default: 500. */
    unsigned pings_per_s_max; /* The most pings per second to all peers. Default: 60. */
    /* A peer is down after this long without data, or after three times the interval that its last
     * ping announced, if that is longer. Default: 3,000. */
    unsigned timeout_ms;
    unsigned handshake_timeout_ms; /* For connect, TLS and HELLO. Default: 2,000. */
    unsigned unlinked_timeout_ms; /* Time to link() a new peer, or it is dropped. Default: 5,000. */
    unsigned backoff_min_ms;      /* The first redial delay, which doubles. Default: 20. */
    unsigned backoff_max_ms;      /* The longest redial delay. Default: 1,000. */
    unsigned incoming_max;        /* The most incoming handshakes in progress. Default: 256. */
    unsigned incoming_per_addr_max; /* The most incoming handshakes per address. Default: 64. */
    unsigned tls_poll_interval_ms;  /* The poll interval of the TLS directory. Default: 5,000. */
    unsigned tls_records_max;       /* TLS records before a key update. Default: 4 million. */
    struct myco_log *log;           /* May be NULL. */
    struct myco_metrics *metrics;
    /* The pool for outgoing call connections (calls.h), or NULL. */
    struct myco_call_pool *call_pool;
};

/* Binds and listens. The caller must close `*net`. `bound`, if not NULL, receives the bound
 * address. `events` is copied, and none of its functions may be NULL. No callback runs inside a
 * transport call, and unlinking a peer does not call on_down. The caller must block SIGPIPE on the
 * loop thread (platform/sigpipe.h). Fails with EADDRINUSE, EINVAL, EIO or EDENIED, or with ECORRUPT or
 * ENOTFOUND for a file in the TLS directory. */
int myco_net_open(const struct myco_net_options *options,
    const struct myco_transport_events *events, struct myco_net **net, struct myco_addr *bound,
    struct myco_err *err);

struct myco_transport *myco_net_transport(struct myco_net *net); /* Valid until close. */

/* Stops application threads from starting calls to a peer, until its main connection is replaced.
 * Returns whether any calls are still in flight. */
bool myco_net_stop_direct_calls_to_peer(struct myco_net *net, uint64_t id);

/* Closes all connections, and continues under another node ID, with other callbacks. */
void myco_net_change_identity(
    struct myco_net *net, uint64_t id, const struct myco_transport_events *events);

void myco_net_recheck_peers(struct myco_net *net); /* Closes links that are no longer trusted. */

/* Fails with MYCO_EFORKED if this process has inherited a lock that TLS with these files needs. */
int myco_net_check_tls_after_fork(const char *tls_dir, struct myco_err *err);

/* The next three functions require a net with TLS. */
const struct myco_net_tls_status *myco_net_tls_status(const struct myco_net *net);
/* Loads the TLS directory now. After an error the previous files stay in use. */
int myco_net_reload_tls(struct myco_net *net, struct myco_err *err);
/* Sets the TLS mode. MYCO_TLS_REQUIRE also closes plain connections, which are then redialled. */
void myco_net_set_tls_mode(struct myco_net *net, enum myco_tls_mode mode);

/* Requests the gossip keys from the node at `addr`. on_keys is called only if an authenticated node
 * of this cluster replies. Does nothing unless this net dials with TLS. */
void myco_net_request_gossip_keys(struct myco_net *net, const struct myco_addr *addr);

/* Responds to an enrolment request. Does nothing if the client has disconnected. */
void myco_net_reply_enrolment(
    struct myco_net *net, uint64_t enrolment_id, const struct myco_enrol_reply *response);

/* Sends GOODBYE to all peers, and waits up to half a second for them. Then frees everything, and
 * calls `cb` (may be NULL) from the loop. No event is delivered after this call. */
void myco_net_close(struct myco_net *net, void (*cb)(void *data), void *data);

/* X(symbol, text): the reasons for rejecting a connection. Each rejection is logged and counted,
 * and affects no other connection. */
#define MYCO_NET_REFUSALS(X)                                                                       \
    X(GARBAGE, "connection rejected: the peer uses an unknown protocol")                           \
    X(VERSION, "connection rejected: no protocol version in common")                               \
    X(CLUSTER, "the peer belongs to another cluster")                                              \
    X(IDENTITY, "connection rejected: the node at this address is not the expected one")           \
    X(SELF, "connection rejected: this node connected to itself")                                  \
    X(STALE,                                                                                       \
        "connection rejected: the peer is an outdated process, and its node has since restarted")  \
    X(DUPLICATE_ID, "connection rejected: two nodes have the same ID")                             \
    X(TLS, "TLS handshake failed")                                                                 \
    X(NAME, "the peer's certificate is for another name")                                          \
    X(REVOKED, "connection rejected: the peer's certificate is revoked or no longer valid")        \
    X(OVERSIZED, "connection rejected: the peer sent too much data before the handshake")          \
    X(TOO_MANY, "connection rejected: too many incoming connections are unauthenticated")          \
    X(TIMEOUT, "connection rejected: the handshake timed out")
enum myco_net_refusal {
#define X(symbol, text) MYCO_NET_REFUSED_##symbol,
    MYCO_NET_REFUSALS(X)
#undef X
        MYCO_NET_REFUSED_COUNT
};
uint64_t myco_net_refusal_count(const struct myco_net *net, enum myco_net_refusal reason);
