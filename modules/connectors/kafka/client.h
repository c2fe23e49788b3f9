/* The internals of the Kafka client, which client.c and admin.c share. */
#pragma once

#include <stdatomic.h>
#include <stdio.h>

#include "connectors/kafka/kafka.h"
#include "connectors/worker_thread.h"

struct ka_client {
    struct worker worker; /* must be the first member */
    rd_kafka_conf_t *conf;
    rd_kafka_t *handle;
    bool is_producer;
    int64_t timeout_ms;
    struct myco_os_wakeup arrival; /* librdkafka sets it when messages or errors arrive. */
    bool has_arrival;
    struct ka_error async_error;  /* set on the thread that polls: the worker or the loop */
    atomic_int certificate_error; /* OpenSSL's X509_V_ERR_* code for the server, or 0 */
    enum ka_request_type request_type;
    struct myco_buf request_args;
    struct ka_response response;
    struct partition **partitions;
    size_t partition_count;
    rd_kafka_resp_err_t delivery_error; /* the transaction's first delivery failure */
    int64_t last_offset;                /* offset of the transaction's last message */
};

static inline void set_error(struct ka_error *error, rd_kafka_resp_err_t code, const char *message)
{
    error->code = code;
    snprintf(error->message, sizeof error->message, "%s", message);
}

static inline void fail_request(struct ka_client *client, rd_kafka_resp_err_t code)
{
    set_error(&client->response.error, code, rd_kafka_err2str(code));
}

static inline char *read_owned_string(struct myco_reader *args)
{
    return myco_read_strdup(args, SIZE_MAX);
}

static inline void add_response_number(struct ka_client *client, int64_t number)
{
    myco_buf_u64(&client->response.encoded_items, (uint64_t)number);
}

/* admin.c */
void ka_create_topic(struct ka_client *client, struct myco_reader *args);
void ka_get_cleanup_policy(struct ka_client *client, struct myco_reader *args);
