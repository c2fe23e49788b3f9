/* A TCP server for other protocols' clients. It runs on the node's event loop, and is not
 * thread-safe. Input passes through any TLS and framing to received(), which consumes complete
 * messages. The remainder is passed again with the next input. Output collects in `out`, and is
 * written once per loop iteration. The listener limits the number of clients, and drops those that
 * stop reading for too long. The protocol must limit the size of `out`. */
#pragma once

#include <uv.h>

#include "base/buf.h"
#include "base/list.h"
#include "base/map.h"
#include "listener/input_deadline.h"
#include "listener/tls.h"
#include "platform/acceptor.h"

struct listener;
struct listener_client;

/* A layer between TLS and the protocol, such as WebSocket. */
struct listener_framing {
    void *(*new_state)(void);
    void (*free_state)(void *state);
    /* Moves the payload from `framed_input` to `in`. Returns false at the end of the input. */
    bool (*decode)(struct listener_client *client);
    /* Replaces the contents of `out` with the bytes to send. */
    void (*encode)(struct listener_client *client);
};

struct listener_options {
    const char *host;                        /* a numeric address; not retained */
    int port;                                /* 0 picks a free port */
    const char *certificate, *key, *clients; /* PEM files, not retained; NULL disables TLS */
    unsigned clients_max;
    const char *rejection;     /* static; sent without TLS to a surplus client of the main port */
    uint64_t write_timeout_ms; /* disconnect a client that reads nothing this long */
    bool greets_before_tls;    /* send a plain greeting, then listener_start_tls() */
};

struct listener_client {
    uv_tcp_t socket;
    uv_write_t write_request;
    struct myco_list link, ready;
    struct listener *listener;
    struct listener_tls_session *session; /* NULL without TLS */
    void *framing_state;          /* state of a layer such as WebSocket; NULL on the main port */
    struct myco_buf framed_input; /* input that is not decoded yet */
    uint64_t id;
    uint64_t last_received_ms;
    uint64_t last_output_read_ms; /* when the client last read some of the pending output */
    struct myco_buf in;           /* input that the protocol has not consumed */
    struct myco_buf out; /* output; call listener_client_schedule_write() after appending */
    struct myco_buf encrypted, sending; /* encrypted output; output that is being written */
    size_t last_unsent_size;
    bool is_paused, is_receiving /* in received() */, is_reading, is_ending, is_closed;
    bool has_hung_up; /* the input has ended; what has arrived is still processed */
    bool is_remote;
    char address[64];
};

struct listener_events {
    size_t client_size; /* size of the protocol's struct, which starts with a listener_client */
    void (*opened)(struct listener_client *client);
    /* Returns the number of bytes that it consumed. */
    size_t (*received)(struct listener_client *client, const uint8_t *bytes, size_t size);
    void (*closed)(struct listener_client *client); /* the last call; frees the protocol's state */
    void (*on_error)(const char *message, void *data); /* the certificate cannot be reloaded */
    void (*on_freed)(void *data);                      /* the listener has been freed */
    void *data;
};

struct listener {
    uv_tcp_t socket;
    struct myco_os_acceptor *acceptor;
    uv_prepare_t flush_prepare; /* writes output before the loop blocks */
    uv_timer_t stall_timer;     /* disconnects clients that stop reading their output */
    uv_loop_t *loop;
    struct listener_options options;
    struct listener_events events;
    struct listener_tls *tls;
    char address[80]; /* the bound address */
    struct {
        const struct listener_framing *framing; /* NULL: there is no second port */
        uv_tcp_t socket;
        struct myco_os_acceptor *acceptor;
        char address[80];
        int port;
    } framed;
    struct myco_list clients, ready;
    struct myco_map clients_by_id;
    unsigned client_count, refs;
    uint64_t next_id, accepted, rejected;
    uint64_t timed_out_count; /* clients that read nothing for write_timeout_ms */
    struct input_deadline input_deadline;
    bool is_closing;
    uint8_t read_buffer[64 * 1024]; /* shared by all sockets */
};

/* Starts listening. Returns NULL and sets `err` to EADDRINUSE, EDENIED, EINVAL or ENOTFOUND. */
struct listener *listener_open(uv_loop_t *loop, const struct listener_options *options,
    const struct listener_events *events, struct myco_err *err);
/* Opens a second port, whose clients start with TLS and use `framing`, such as WebSocket. They
 * share the certificate, IDs and limits with the first port's clients. Call it at most once. */
int listener_listen_framed(struct listener *listener, const char *host, int port,
    const struct listener_framing *framing, struct myco_err *err);
/* Closes the ports. The clients stay connected. */
void listener_stop_listening(struct listener *listener);
void listener_extend_input_deadline(struct listener *listener, double time_ms);
void listener_close(struct listener *listener); /* calls on_freed later */
void listener_ref(struct listener *listener);
void listener_unref(struct listener *listener); /* frees it at zero references */
/* Returns the client with this ID, or NULL if it has closed. */
struct listener_client *listener_find_client(struct listener *listener, uint64_t id);

void listener_client_schedule_write(
    struct listener_client *client);                 /* schedules a write of `out` */
void listener_pause(struct listener_client *client); /* stops calls of received() */
void listener_resume(struct listener_client *client);
void listener_close_after_flush(
    struct listener_client *client);                      /* closes after all output is sent */
void listener_disconnect(struct listener_client *client); /* closes immediately */
void listener_start_tls(struct listener_client *client);  /* flushes `out`, and then starts TLS */
/* The size of all buffered output, and of the part that the kernel has not accepted yet. */
size_t listener_buffered_size(const struct listener_client *client);
size_t listener_unwritten_size(const struct listener_client *client);

/* The following functions are internal to listener.c and client.c. */

void listener_flush(struct listener_client *client); /* writes `out` immediately */
void listener_schedule_flush(struct listener *listener);
void listener_start_stall_checks(struct listener *listener);
