/* Kafka admin requests: creating a topic and reading its cleanup policy. Worker thread only. */
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/numbers.h"
#include "connectors/kafka/client.h"

/* Sends an admin request and waits for its result. librdkafka enforces the timeout. */
static rd_kafka_event_t *run_admin_request(struct ka_client *client, rd_kafka_admin_op_t operation,
    void (*send_request)(struct ka_client *client, void *resource,
        const rd_kafka_AdminOptions_t *options, rd_kafka_queue_t *queue),
    void *resource)
{
    char reason[KA_TEXT_MAX];
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client->handle);
    rd_kafka_AdminOptions_t *options = rd_kafka_AdminOptions_new(client->handle, operation);
    rd_kafka_AdminOptions_set_request_timeout(
        options, (int)min_u64((uint64_t)client->timeout_ms, INT32_MAX), reason, sizeof reason);
    send_request(client, resource, options, queue);
    rd_kafka_event_t *event = rd_kafka_queue_poll(queue, -1);
    if (rd_kafka_event_error(event))
        set_error(&client->response.error, rd_kafka_event_error(event),
            rd_kafka_event_error_string(event));
    rd_kafka_AdminOptions_destroy(options);
    rd_kafka_queue_destroy(queue);
    return event;
}

static void send_create_topic(struct ka_client *client, void *resource,
    const rd_kafka_AdminOptions_t *options, rd_kafka_queue_t *queue)
{
    rd_kafka_NewTopic_t *topic = resource;
    rd_kafka_CreateTopics(client->handle, &topic, 1, options, queue);
}

void ka_create_topic(struct ka_client *client, struct myco_reader *args)
{
    char *name = read_owned_string(args), reason[KA_TEXT_MAX];
    int32_t partition_count = (int32_t)myco_read_u32(args);
    rd_kafka_NewTopic_t *topic =
        rd_kafka_NewTopic_new(name, partition_count, -1, reason, sizeof reason);
    for (uint32_t remaining = myco_read_u32(args); topic && remaining; remaining--) {
        char *setting = read_owned_string(args), *value = read_owned_string(args);
        rd_kafka_NewTopic_set_config(topic, setting, value);
        myco_free(setting);
        myco_free(value);
    }
    myco_free(name);
    if (!topic) {
        set_error(&client->response.error, RD_KAFKA_RESP_ERR__INVALID_ARG, reason);
        return;
    }
    rd_kafka_event_t *event =
        run_admin_request(client, RD_KAFKA_ADMIN_OP_CREATETOPICS, send_create_topic, topic);
    size_t result_count = 0;
    const rd_kafka_topic_result_t **results = NULL;
    if (!client->response.error.code)
        results = rd_kafka_CreateTopics_result_topics(
            rd_kafka_event_CreateTopics_result(event), &result_count);
    for (size_t i = 0; i < result_count; i++) {
        rd_kafka_resp_err_t code = rd_kafka_topic_result_error(results[i]);
        const char *text = rd_kafka_topic_result_error_string(results[i]);
        if (code && code != RD_KAFKA_RESP_ERR_TOPIC_ALREADY_EXISTS)
            set_error(&client->response.error, code, text ? text : rd_kafka_err2str(code));
    }
    rd_kafka_event_destroy(event);
    rd_kafka_NewTopic_destroy(topic);
}

static void send_describe_configs(struct ka_client *client, void *resource,
    const rd_kafka_AdminOptions_t *options, rd_kafka_queue_t *queue)
{
    rd_kafka_ConfigResource_t *topic = resource;
    rd_kafka_DescribeConfigs(client->handle, &topic, 1, options, queue);
}

void ka_get_cleanup_policy(struct ka_client *client, struct myco_reader *args)
{
    char *name = read_owned_string(args);
    rd_kafka_ConfigResource_t *topic = rd_kafka_ConfigResource_new(RD_KAFKA_RESOURCE_TOPIC, name);
    rd_kafka_event_t *event =
        run_admin_request(client, RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS, send_describe_configs, topic);
    size_t topic_count = 0, count = 0;
    const rd_kafka_ConfigResource_t **resources = NULL;
    const rd_kafka_ConfigEntry_t **settings = NULL;
    if (!client->response.error.code)
        resources = rd_kafka_DescribeConfigs_result_resources(
            rd_kafka_event_DescribeConfigs_result(event), &topic_count);
    if (topic_count && rd_kafka_ConfigResource_error(resources[0]))
        fail_request(client, rd_kafka_ConfigResource_error(resources[0]));
    else if (topic_count)
        settings = rd_kafka_ConfigResource_configs(resources[0], &count);
    const char *policy = NULL, *retention = NULL;
    for (size_t i = 0; i < count; i++) {
        const char *setting = rd_kafka_ConfigEntry_name(settings[i]);
        const char *value = rd_kafka_ConfigEntry_value(settings[i]);
        if (strcmp(setting, "cleanup.policy") == 0) policy = value ? value : "";
        if (strcmp(setting, "delete.retention.ms") == 0) retention = value;
    }
    client->response.numbers_per_item = 2;
    if (policy) {
        add_response_number(client, (strstr(policy, "compact") ? KA_POLICY_COMPACT : 0) |
                                        (strstr(policy, "delete") ? KA_POLICY_DELETE : 0));
        add_response_number(client, retention ? strtoll(retention, NULL, 10) : -1);
    }
    rd_kafka_event_destroy(event);
    rd_kafka_ConfigResource_destroy(topic);
    myco_free(name);
}
