/* A Kafka client that never blocks the event loop. librdkafka talks to the brokers on its own
 * threads. Its blocking calls run on one worker thread, one request at a time. The event loop reads
 * the received messages directly from the queue of their partition.
 *
 *     event loop                 worker thread          librdkafka's threads
 *     ka_submit()       ───────> runs the request <───> brokers
 *     ka_response()     <── response fd ──┘                │
 *     ka_peek_message() <────────── message fd ── queues <─┘ */
#pragma once

#include <librdkafka/rdkafka.h>
#include <stdbool.h>

#include "base/buf.h"
#include "platform/socket.h"

enum ka_request_type {  /* Format: arguments -> response items. "…" marks a repeated item. */
    KA_GET_PARTITIONS,  /* topic -> (partition, first offset, end offset)… */
    KA_LIST_TOPICS,     /* -> topic name… */
    KA_FIND_OFFSETS,    /* topic, i64 ms -> (partition, first offset since then)… */
    KA_START_CONSUMING, /* topic, u32 count, (u32 partition, u64 offset)… */
    KA_STOP_CONSUMING,
    KA_RESUME_FETCH,       /* u32 index: resumes fetching for a partition whose queue was full */
    KA_COMMIT_OFFSETS,     /* u32 count, (topic, u32 partition, u64 offset)… */
    KA_CREATE_TOPIC,       /* topic, i32 partitions or -1, u32 count, (setting, value)… */
    KA_GET_CLEANUP_POLICY, /* topic -> KA_POLICY_* flags, delete.retention.ms or -1 */
    KA_INIT_TRANSACTIONS,  /* Aborts and locks out earlier producers with this transactional ID. */
    KA_SEND_TRANSACTION,   /* messages from encode_messages.c -> the last one's offset */
    KA_SHUT_DOWN           /* Destroys the librdkafka handle. No request may follow. */
};

enum { KA_TEXT_MAX = 512 };
enum { KA_POLICY_COMPACT = 1, KA_POLICY_DELETE = 2 };

struct ka_error {
    rd_kafka_resp_err_t code; /* 0 if there is no error */
    bool is_fatal;
    char message[KA_TEXT_MAX];
};

struct ka_response {
    struct ka_error error;
    unsigned numbers_per_item;     /* 0 if the items are strings instead of groups of numbers */
    struct myco_buf encoded_items; /* The items, each as u64 numbers or as a slice. */
};

struct ka_client;

/* Starts a client, and takes ownership of `conf`. The first response reports whether librdkafka
 * accepted the configuration. Returns NULL if the thread cannot start. */
struct ka_client *ka_open(rd_kafka_conf_t *conf, bool is_producer, int64_t timeout_ms);
/* Descriptors to poll. The first signals a response, and the second new messages or an error. */
myco_socket_t ka_response_wakeup(const struct ka_client *client);
myco_socket_t ka_arrival_wakeup(const struct ka_client *client);
/* Starts a request. Takes ownership of the contents of `args`. */
void ka_submit(struct ka_client *client, enum ka_request_type type, struct myco_buf *args);
/* Returns the response, which is valid until the next request, or NULL if it is not ready. */
struct ka_response *ka_response(struct ka_client *client);
/* Returns and clears librdkafka's last asynchronous error. This function and the next four may be
 * called only while no request is in flight. */
struct ka_error ka_error(struct ka_client *client);
/* Returns a partition's next message, valid until ka_pop_message(), or NULL if none has arrived.
 * `index` numbers the partitions in the order in which they were started. */
const rd_kafka_message_t *ka_peek_message(struct ka_client *client, size_t index);
void ka_pop_message(struct ka_client *client, size_t index);
size_t ka_partition_count(const struct ka_client *client);
/* Returns how many messages a partition has from `offset` to its last known end offset. */
int64_t ka_consumer_lag(const struct ka_client *client, size_t index, int64_t offset);
/* Closes the client. An uncommitted transaction does not take effect. */
void ka_close(struct ka_client *client);
