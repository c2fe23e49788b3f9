/* Call connections are extra connections to peers, on which an application thread sends a request
 * and reads the reply itself, so that no event loop has to wake on the caller's side. If a caller
 * finds none idle, the event loop dials one and adds it to a pool. The handshake announces a tag,
 * which serves as the ID of every request on that connection. The peer sends each response with
 * that tag on it. Both sides close a peer's call connections when they lose its main connection. */
#pragma once

#include "base/buf.h"
#include "base/metric.h"

#define MYCO_CALLS_MAX          64  /* The most outgoing connections, to all peers together. */
#define MYCO_CALLS_INCOMING_MAX 256 /* The most incoming connections, from all peers together. */

/* A connection pool. Pass it in myco_net_options. Free it after the net, once no thread uses it. */
struct myco_call_pool;
struct myco_call_conn;
struct myco_call_pool *myco_call_pool_new(struct myco_metrics *metrics);
void myco_call_pool_free(struct myco_call_pool *calls);

/* The functions below are thread-safe. Their callers and the event loop never block each other. */

/* Reserves an idle connection. If there is none, returns NULL and has the event loop dial one. */
struct myco_call_conn *myco_call_conn_acquire(struct myco_call_pool *calls, uint64_t peer);
/* Returns the buffer to which to append a request. The request must begin with the ID in `*tag`. */
struct myco_buf *myco_call_begin_request(struct myco_call_conn *conn, uint64_t *tag);
/* Returns false if the peer has not been sent the whole request. Times are those of uv_hrtime(). */
bool myco_call_send(struct myco_call_conn *conn, uint64_t until_ns);
/* Receives the reply, which is borrowed. Polls without sleeping until `spin_until_ns`. After
 * ETIMEDOUT it can be called again. ENOTCONN means that no reply will arrive. */
int myco_call_receive(struct myco_call_conn *conn, uint64_t until_ns, uint64_t spin_until_ns,
    struct myco_slice *reply);
/* Prevents further calls on the connection. The caller must still release it. */
void myco_call_retire(struct myco_call_conn *conn);
/* Returns the connection to the pool, which closes it unless the reply has been received. */
void myco_call_release(struct myco_call_conn *conn);
