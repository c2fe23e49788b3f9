/* Wraps a librdkafka handle, and runs its blocking calls on a worker thread. See kafka.h. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "base/mem.h"
#include "connectors/kafka/client.h"
#include "platform/clock.h"
#include "platform/thread.h"
#include "platform/uv_errno.h"

#define POLL_INTERVAL_MS       200  /* how often to check whether the client is closing */
#define ERROR_REPORT_DELAY_MS  2000 /* wait before reporting; another address may work */
#define FIRST_QUERY_TIMEOUT_MS 1000 /* shortest timeout of a request for metadata or offsets */
#define CLOSE_TIMEOUT_MS       1000 /* how long to wait for the worker thread to exit */
#define ABORT_TIMEOUT_MS       3000 /* for aborting a transaction */

enum { CONSUME_BATCH_MAX = 256 };

struct partition {
    rd_kafka_topic_t *topic;
    rd_kafka_queue_t *queue;
    int32_t id;
    unsigned count, next; /* number of `messages`, and index of the next unread one */
    rd_kafka_message_t *messages[CONSUME_BATCH_MAX];
};

/* Fails the current request with `error`, and destroys `error`. */
static void fail_with_error(struct ka_client *client, rd_kafka_error_t *error)
{
    set_error(&client->response.error, rd_kafka_error_code(error), rd_kafka_error_string(error));
    client->response.error.is_fatal = rd_kafka_error_is_fatal(error) != 0;
    rd_kafka_error_destroy(error);
}

/* Records an asynchronous error. "All brokers are down" does not replace a more specific one. */
static void on_error(rd_kafka_t *handle, int code, const char *reason, void *data)
{
    struct ka_client *client = data;
    char text[KA_TEXT_MAX];
    if (code == RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN && client->async_error.code) return;
    if (code == RD_KAFKA_RESP_ERR__FATAL) {
        code = rd_kafka_fatal_error(handle, text, sizeof text);
        reason = text;
    }
    int x509_error = atomic_load(&client->certificate_error);
    if (x509_error && strstr(reason, "certificate")) {
        snprintf(text, sizeof text, "certificate error %d", x509_error);
        reason = text;
    }
    set_error(&client->async_error, (rd_kafka_resp_err_t)code, reason);
}

/* Records OpenSSL's error code, which librdkafka does not report. Runs on a librdkafka thread. */
static int on_verify_certificate(rd_kafka_t *handle, const char *broker, int32_t id,
    int *x509_error, int depth, const char *certificate, size_t size, char *reason,
    size_t reason_size, void *data)
{
    struct ka_client *client = data;
    (void)handle, (void)broker, (void)id, (void)certificate, (void)size;
    if (*x509_error || depth == 0) atomic_store(&client->certificate_error, *x509_error);
    if (*x509_error) snprintf(reason, reason_size, "certificate error %d", *x509_error);
    return *x509_error == 0;
}

static void discard_log(const rd_kafka_t *handle, int level, const char *facility, const char *text)
{
    (void)handle, (void)level, (void)facility, (void)text; /* on_error() receives the errors. */
}

static void on_delivery_report(rd_kafka_t *handle, const rd_kafka_message_t *message, void *data)
{
    struct ka_client *client = data;
    (void)handle;
    if (message->err && !client->delivery_error) client->delivery_error = message->err;
    if (!message->err && message->_private) client->last_offset = message->offset;
}

static int64_t now_ms(void)
{
    return (int64_t)(myco_os_monotonic_ns() / 1000000);
}

static bool is_not_closing(struct ka_client *client)
{
    myco_mutex_lock(&client->worker.lock);
    bool is_closing = client->worker.is_closing;
    myco_mutex_unlock(&client->worker.lock);
    return !is_closing;
}

/* Returns whether to retry a failed call. If not, any asynchronous error replaces the call's. */
static bool should_retry(struct ka_client *client, rd_kafka_resp_err_t code, int64_t start_ms)
{
    int64_t elapsed_ms = now_ms() - start_ms;
    if (code != RD_KAFKA_RESP_ERR__TIMED_OUT && code != RD_KAFKA_RESP_ERR__TRANSPORT) return false;
    rd_kafka_poll(client->handle, 0);
    bool is_error_lasting = client->async_error.code && elapsed_ms >= ERROR_REPORT_DELAY_MS;
    if (!is_error_lasting && elapsed_ms < client->timeout_ms && is_not_closing(client)) return true;
    if (client->async_error.code) client->response.error = client->async_error;
    client->async_error.code = 0;
    return false;
}

/* Returns the timeout for the next attempt of a call that cannot be resumed, given the result of
 * the previous one. The first attempts are short, so that a refused connection is reported early.
 * If the broker is only slow, the next attempt gets all the remaining time. */
static int next_timeout_ms(
    const struct ka_client *client, rd_kafka_resp_err_t code, int64_t start_ms)
{
    int64_t remaining_ms = client->timeout_ms - (now_ms() - start_ms);
    if (remaining_ms > INT_MAX) remaining_ms = INT_MAX; /* The caller then retries. */
    bool is_plain_timeout = code == RD_KAFKA_RESP_ERR__TIMED_OUT && !client->async_error.code;
    return is_plain_timeout && remaining_ms > FIRST_QUERY_TIMEOUT_MS ? (int)remaining_ms
                                                                     : FIRST_QUERY_TIMEOUT_MS;
}

/* ── Requests ── */

/* Returns the metadata of one topic, or of all topics if it is NULL. Returns NULL on an error. */
static const struct rd_kafka_metadata *fetch_metadata(
    struct ka_client *client, rd_kafka_topic_t *topic)
{
    const struct rd_kafka_metadata *metadata = NULL;
    int64_t start_ms = now_ms();
    rd_kafka_resp_err_t code = 0;
    do {
        code = rd_kafka_metadata(
            client->handle, !topic, topic, &metadata, next_timeout_ms(client, code, start_ms));
    } while (code && should_retry(client, code, start_ms));
    if (code && !client->response.error.code) fail_request(client, code);
    return code ? NULL : metadata;
}

static void list_topics(struct ka_client *client, struct myco_reader *args)
{
    const struct rd_kafka_metadata *metadata = fetch_metadata(client, NULL);
    (void)args;
    client->response.numbers_per_item = 0;
    for (int i = 0; metadata && i < metadata->topic_cnt; i++)
        myco_buf_str(&client->response.encoded_items, metadata->topics[i].topic);
    if (metadata) rd_kafka_metadata_destroy(metadata);
}

/* Returns a topic's metadata. If it has no partitions, fails the request and returns NULL. */
static const struct rd_kafka_metadata *fetch_topic_metadata(
    struct ka_client *client, rd_kafka_topic_t *topic)
{
    const struct rd_kafka_metadata *metadata = fetch_metadata(client, topic);
    if (!metadata) return NULL;
    rd_kafka_resp_err_t code = metadata->topic_cnt == 1 ? metadata->topics[0].err
                                                        : RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
    if (!code && metadata->topics[0].partition_cnt > 0) return metadata;
    fail_request(client, code ? code : RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART);
    rd_kafka_metadata_destroy(metadata);
    return NULL;
}

/* Looks up the partitions' offsets at a time, or at their beginning or end. The alternative,
 * rd_kafka_query_watermark_offsets(), waits indefinitely for an unreachable broker. */
static bool query_offsets(
    struct ka_client *client, rd_kafka_topic_partition_list_t *list, int64_t time_ms)
{
    int64_t start_ms = now_ms();
    rd_kafka_resp_err_t code = 0;
    do {
        for (int i = 0; i < list->cnt; i++) list->elems[i].offset = time_ms;
        code = rd_kafka_offsets_for_times(
            client->handle, list, next_timeout_ms(client, code, start_ms));
        for (int i = 0; !code && i < list->cnt; i++) code = list->elems[i].err;
    } while (code && should_retry(client, code, start_ms));
    if (code && !client->response.error.code) fail_request(client, code);
    return !code;
}

/* Returns a list of a topic's partitions. If it has none, fails the request and returns NULL. */
static rd_kafka_topic_partition_list_t *list_partitions(struct ka_client *client, const char *name)
{
    rd_kafka_topic_t *topic = rd_kafka_topic_new(client->handle, name, NULL);
    const struct rd_kafka_metadata *metadata = fetch_topic_metadata(client, topic);
    rd_kafka_topic_partition_list_t *list = metadata ? rd_kafka_topic_partition_list_new(1) : NULL;
    for (int i = 0; metadata && i < metadata->topics[0].partition_cnt; i++)
        rd_kafka_topic_partition_list_add(list, name, metadata->topics[0].partitions[i].id);
    if (metadata) rd_kafka_metadata_destroy(metadata);
    rd_kafka_topic_destroy(topic);
    return list;
}

static void fetch_partition_offset_ranges(struct ka_client *client, struct myco_reader *args)
{
    char *name = read_owned_string(args);
    rd_kafka_topic_partition_list_t *first = list_partitions(client, name);
    rd_kafka_topic_partition_list_t *last =
        first ? rd_kafka_topic_partition_list_copy(first) : NULL;
    client->response.numbers_per_item = 3;
    bool ok =
        first && (client->is_producer || (query_offsets(client, first, RD_KAFKA_OFFSET_BEGINNING) &&
                                             query_offsets(client, last, RD_KAFKA_OFFSET_END)));
    for (int i = 0; ok && i < first->cnt; i++) {
        add_response_number(client, first->elems[i].partition);
        add_response_number(client, first->elems[i].offset);
        add_response_number(client, last->elems[i].offset);
    }
    if (first) rd_kafka_topic_partition_list_destroy(first);
    if (last) rd_kafka_topic_partition_list_destroy(last);
    myco_free(name);
}

static void find_offsets(struct ka_client *client, struct myco_reader *args)
{
    char *name = read_owned_string(args);
    int64_t time_ms = (int64_t)myco_read_u64(args);
    rd_kafka_topic_partition_list_t *list = list_partitions(client, name);
    client->response.numbers_per_item = 2;
    bool ok = list && query_offsets(client, list, time_ms);
    for (int i = 0; ok && i < list->cnt; i++) {
        add_response_number(client, list->elems[i].partition);
        add_response_number(client, list->elems[i].offset);
    }
    if (list) rd_kafka_topic_partition_list_destroy(list);
    myco_free(name);
}

static void start_consuming(struct ka_client *client, struct myco_reader *args)
{
    static const uint64_t event_increment = 1;
    char *name = read_owned_string(args);
    uint32_t added_count = myco_read_u32(args);
    client->partitions = myco_realloc(
        client->partitions, (client->partition_count + added_count) * sizeof *client->partitions);
    for (uint32_t i = 0; i < added_count; i++) {
        struct partition *partition = myco_alloc(sizeof *partition);
        client->partitions[client->partition_count++] = partition;
        partition->topic = rd_kafka_topic_new(client->handle, name, NULL);
        partition->queue = rd_kafka_queue_new(client->handle);
        partition->id = (int32_t)myco_read_u32(args);
        rd_kafka_queue_io_event_enable(partition->queue, (int)client->arrival.writer,
            &event_increment, sizeof event_increment);
        if (rd_kafka_consume_start_queue(partition->topic, partition->id,
                (int64_t)myco_read_u64(args), partition->queue) != 0)
            fail_request(client, rd_kafka_last_error());
    }
    myco_free(name);
}

/* Makes librdkafka resume fetching at once with a harmless request. It otherwise pauses up to 1 s
 * after its queue was full (issue 2879). For newer versions, ka_open() uses a setting instead. */
static void resume_fetch(struct ka_client *client, struct myco_reader *args)
{
    const struct partition *partition = client->partitions[myco_read_u32(args)];
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(1);
    rd_kafka_topic_partition_list_add(list, rd_kafka_topic_name(partition->topic), partition->id);
    /* A failure is recorded in the response. */
    (void)query_offsets(client, list, RD_KAFKA_OFFSET_END);
    rd_kafka_topic_partition_list_destroy(list);
}

static void commit_offsets(struct ka_client *client, struct myco_reader *args)
{
    uint32_t offset_count = myco_read_u32(args);
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new((int)offset_count);
    for (uint32_t i = 0; i < offset_count; i++) {
        char *name = read_owned_string(args);
        int32_t partition = (int32_t)myco_read_u32(args);
        rd_kafka_topic_partition_list_add(list, name, partition)->offset =
            (int64_t)myco_read_u64(args);
        myco_free(name);
    }
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client->handle);
    rd_kafka_event_t *event = NULL;
    int64_t start_ms = now_ms();
    rd_kafka_resp_err_t code = rd_kafka_commit_queue(client->handle, list, queue, NULL, NULL);
    while (!code && (event = rd_kafka_queue_poll(queue, POLL_INTERVAL_MS)) == NULL)
        if (!should_retry(client, RD_KAFKA_RESP_ERR__TIMED_OUT, start_ms))
            code = RD_KAFKA_RESP_ERR__TIMED_OUT;
    if (event) code = rd_kafka_event_error(event);
    if (code && !client->response.error.code) fail_request(client, code);
    if (event) rd_kafka_event_destroy(event);
    rd_kafka_queue_destroy(queue);
    rd_kafka_topic_partition_list_destroy(list);
}

/* Repeats a transactional call until it completes. Each attempt resumes the previous one. */
static void retry_transaction_call(
    struct ka_client *client, rd_kafka_error_t *(*call)(rd_kafka_t *, int))
{
    int64_t start_ms = now_ms();
    rd_kafka_error_t *error;
    while ((error = call(client->handle, POLL_INTERVAL_MS)) != NULL) {
        bool is_retriable = rd_kafka_error_is_retriable(error) != 0;
        if (!is_retriable || !should_retry(client, RD_KAFKA_RESP_ERR__TIMED_OUT, start_ms)) break;
        if (rd_kafka_error_code(error) != RD_KAFKA_RESP_ERR__TIMED_OUT)
            myco_os_sleep_us(POLL_INTERVAL_MS / 4 * 1000);
        rd_kafka_error_destroy(error);
    }
    if (!error) return;
    if (client->response.error.code)
        rd_kafka_error_destroy(error); /* Keep the earlier error, which is more specific. */
    else
        fail_with_error(client, error);
}

static rd_kafka_headers_t *read_headers(struct myco_reader *args)
{
    uint32_t header_count = myco_read_u32(args);
    rd_kafka_headers_t *headers = header_count ? rd_kafka_headers_new(header_count) : NULL;
    for (; header_count; header_count--) {
        struct myco_slice name = myco_read_slice(args);
        bool has_value = myco_read_u8(args);
        struct myco_slice value = myco_read_slice(args);
        rd_kafka_header_add(headers, name.data, (ssize_t)name.size, has_value ? value.data : NULL,
            has_value ? (ssize_t)value.size : 0);
    }
    return headers;
}

/* Queues the request's next message without copying it, so the request must outlive delivery. */
static rd_kafka_resp_err_t produce_message(struct ka_client *client, struct myco_reader *args)
{
    char topic[256];
    struct myco_slice name = myco_read_slice(args);
    int32_t partition = (int32_t)myco_read_u32(args);
    bool has_key = myco_read_u8(args);
    struct myco_slice key = myco_read_slice(args);
    bool has_value = myco_read_u8(args);
    struct myco_slice value = myco_read_slice(args);
    rd_kafka_headers_t *headers = read_headers(args);
    snprintf(topic, sizeof topic, "%.*s", (int)name.size, (const char *)name.data);
    void *last_marker = myco_read_left(args) == 0 ? client : NULL;
    rd_kafka_resp_err_t code;
    while ((code = rd_kafka_producev(client->handle, RD_KAFKA_V_TOPIC(topic),
                RD_KAFKA_V_PARTITION(partition),
                RD_KAFKA_V_KEY(has_key ? key.data : NULL, has_key ? key.size : 0),
                RD_KAFKA_V_VALUE(
                    has_value ? (void *)(uintptr_t)value.data : NULL, has_value ? value.size : 0),
                RD_KAFKA_V_HEADERS(headers), RD_KAFKA_V_OPAQUE(last_marker), RD_KAFKA_V_END)) ==
               RD_KAFKA_RESP_ERR__QUEUE_FULL &&
           is_not_closing(client))
        rd_kafka_poll(client->handle, POLL_INTERVAL_MS);
    if (code && headers) rd_kafka_headers_destroy(headers);
    return code;
}

static void send_transaction(struct ka_client *client, struct myco_reader *args)
{
    client->delivery_error = 0;
    client->last_offset = -1;
    rd_kafka_error_t *error = rd_kafka_begin_transaction(client->handle);
    if (error) {
        fail_with_error(client, error);
        return;
    }
    while (myco_read_left(args) && !client->delivery_error)
        client->delivery_error = produce_message(client, args);
    if (!client->delivery_error) retry_transaction_call(client, rd_kafka_commit_transaction);
    if (client->delivery_error)
        fail_request(client, client->delivery_error); /* This prevented the commit. */
    add_response_number(client, client->last_offset);
    /* Abort on failure, because an open transaction blocks readers of the positions topic. If the
     * abort also fails, a restart or the broker's timeout ends the transaction. */
    if (client->response.error.code)
        error = rd_kafka_abort_transaction(client->handle, ABORT_TIMEOUT_MS);
    if (error) rd_kafka_error_destroy(error);
}

static void init_transactions(struct ka_client *client, struct myco_reader *args)
{
    (void)args;
    retry_transaction_call(client, rd_kafka_init_transactions);
}

/* ── Worker thread ── */

static void create_librdkafka_client(struct ka_client *client)
{
    char reason[KA_TEXT_MAX];
    client->handle = rd_kafka_new(client->is_producer ? RD_KAFKA_PRODUCER : RD_KAFKA_CONSUMER,
        client->conf, reason, sizeof reason);
    if (!client->handle) {
        set_error(&client->response.error, RD_KAFKA_RESP_ERR__INVALID_ARG, reason);
        return;
    }
    static const uint64_t event_increment = 1;
    client->conf = NULL; /* The handle owns it now. */
    rd_kafka_queue_t *queue = rd_kafka_queue_get_main(client->handle);
    rd_kafka_queue_io_event_enable(
        queue, (int)client->arrival.writer, &event_increment, sizeof event_increment);
    rd_kafka_queue_destroy(queue);
}

static void stop_consuming(struct ka_client *client, struct myco_reader *args)
{
    (void)args;
    for (size_t i = 0; i < client->partition_count; i++) {
        struct partition *partition = client->partitions[i];
        while (partition->next < partition->count)
            rd_kafka_message_destroy(partition->messages[partition->next++]);
        rd_kafka_consume_stop(partition->topic, partition->id);
        rd_kafka_queue_destroy(partition->queue);
        rd_kafka_topic_destroy(partition->topic);
        myco_free(partition);
    }
    client->partition_count = 0;
}

/* Destroys the librdkafka handle. It is safe to call this function again. */
static void destroy_kafka_handle(struct ka_client *client, struct myco_reader *args)
{
    stop_consuming(client, args);
    if (!client->handle) return;
    if (client->is_producer)
        rd_kafka_purge(client->handle, RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_INFLIGHT);
    rd_kafka_destroy_flags(client->handle, RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE);
    client->handle = NULL;
}

static void run_request(struct worker *worker)
{
    static void (*const handlers[])(struct ka_client *, struct myco_reader *) = {
        [KA_GET_PARTITIONS] = fetch_partition_offset_ranges,
        [KA_LIST_TOPICS] = list_topics,
        [KA_FIND_OFFSETS] = find_offsets,
        [KA_START_CONSUMING] = start_consuming,
        [KA_STOP_CONSUMING] = stop_consuming,
        [KA_RESUME_FETCH] = resume_fetch,
        [KA_COMMIT_OFFSETS] = commit_offsets,
        [KA_CREATE_TOPIC] = ka_create_topic,
        [KA_GET_CLEANUP_POLICY] = ka_get_cleanup_policy,
        [KA_INIT_TRANSACTIONS] = init_transactions,
        [KA_SEND_TRANSACTION] = send_transaction,
        [KA_SHUT_DOWN] = destroy_kafka_handle};
    struct ka_client *client = (struct ka_client *)worker;
    client->async_error.code = 0;
    myco_buf_clear(&client->response.encoded_items);
    client->response = (struct ka_response){
        .encoded_items = client->response.encoded_items, .numbers_per_item = 1};
    if (!client->handle) {
        create_librdkafka_client(client);
        return;
    }
    struct myco_reader args = myco_reader(client->request_args.data, client->request_args.size);
    handlers[client->request_type](client, &args);
}

static void on_thread_exit(struct worker *worker)
{
    destroy_kafka_handle((struct ka_client *)worker, NULL);
}

/* ── Event-loop thread ── */

static void free_client(struct worker *worker)
{
    struct ka_client *client = (struct ka_client *)worker;
    if (client->conf) rd_kafka_conf_destroy(client->conf);
    if (client->has_arrival) myco_os_wakeup_close(&client->arrival);
    myco_buf_free(&client->request_args);
    myco_buf_free(&client->response.encoded_items);
    myco_free(client->partitions);
    myco_free(client);
}

struct ka_client *ka_open(rd_kafka_conf_t *conf, bool is_producer, int64_t timeout_ms)
{
    static const struct worker_ops ops = {
        .work = run_request, .cleanup = on_thread_exit, .free = free_client};
    struct ka_client *client = myco_alloc(sizeof *client);
    *client =
        (struct ka_client){.conf = conf, .is_producer = is_producer, .timeout_ms = timeout_ms};
    rd_kafka_conf_set_opaque(conf, client);
    rd_kafka_conf_set_error_cb(conf, on_error);
    rd_kafka_conf_set_log_cb(conf, discard_log);
    rd_kafka_conf_set_ssl_cert_verify_cb(conf, on_verify_certificate);
    if (is_producer)
        rd_kafka_conf_set_dr_msg_cb(conf, on_delivery_report);
    else
        rd_kafka_conf_set(conf, "fetch.queue.backoff.ms", "10", NULL, 0); /* ignored if unknown */
    int rc = myco_os_wakeup_open(&client->arrival);
    client->has_arrival = rc == 0;
    if (rc) errno = myco_os_errno_from_uv(rc);
    if (!rc && worker_start(&client->worker, &ops)) return client;
    free_client(&client->worker);
    return NULL;
}

myco_socket_t ka_response_wakeup(const struct ka_client *client)
{
    return client->worker.wakeup.reader;
}

myco_socket_t ka_arrival_wakeup(const struct ka_client *client)
{
    return client->arrival.reader;
}

void ka_submit(struct ka_client *client, enum ka_request_type type, struct myco_buf *args)
{
    myco_buf_free(&client->request_args);
    myco_buf_move(&client->request_args, args);
    client->request_type = type;
    worker_submit(&client->worker);
}

struct ka_response *ka_response(struct ka_client *client)
{
    return worker_has_result(&client->worker) ? &client->response : NULL;
}

struct ka_error ka_error(struct ka_client *client)
{
    myco_os_wakeup_clear(&client->arrival); /* Reset first, so that no signal is lost. */
    rd_kafka_poll(client->handle, 0);
    struct ka_error error = client->async_error;
    client->async_error.code = 0;
    return error;
}

const rd_kafka_message_t *ka_peek_message(struct ka_client *client, size_t index)
{
    struct partition *partition = client->partitions[index];
    if (partition->next == partition->count) {
        ssize_t count = rd_kafka_consume_batch_queue(
            partition->queue, 0, partition->messages, CONSUME_BATCH_MAX);
        partition->next = 0;
        partition->count = count > 0 ? (unsigned)count : 0;
    }
    return partition->next < partition->count ? partition->messages[partition->next] : NULL;
}

void ka_pop_message(struct ka_client *client, size_t index)
{
    struct partition *partition = client->partitions[index];
    rd_kafka_message_destroy(partition->messages[partition->next++]);
}

size_t ka_partition_count(const struct ka_client *client)
{
    return client->partition_count;
}

int64_t ka_consumer_lag(const struct ka_client *client, size_t index, int64_t offset)
{
    const struct partition *partition = client->partitions[index];
    int64_t first, last;
    rd_kafka_resp_err_t code = rd_kafka_get_watermark_offsets(
        client->handle, rd_kafka_topic_name(partition->topic), partition->id, &first, &last);
    return !code && last > offset ? last - offset : 0;
}

void ka_close(struct ka_client *client)
{
    worker_close(&client->worker, CLOSE_TIMEOUT_MS);
}
