/* Publishes the advisories and the metric that an acknowledgement can cause. advisories.lua
 * publishes all others. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/json.h"
#include "nats/consumer.h"

enum { SAMPLES_MAX = 4096 }; /* Beyond this many unacknowledged samples, the oldest is dropped. */

/* Writes the fields that all events have, and leaves the object open. */
static struct myco_buf begin_event(
    const struct nats_consumer *consumer, const struct nats_ack *ack, const char *type)
{
    struct myco_buf json = {0};
    struct timespec now;
    struct tm parts;
    char seconds[32];
    timespec_get(&now, TIME_UTC);
    strftime(seconds, sizeof seconds, "%Y-%m-%dT%H:%M:%S", gmtime_r(&now.tv_sec, &parts));
    myco_buf_printf(&json,
        "{\"type\":\"io.nats.jetstream.%s\",\"id\":\"%" PRIx64 "%" PRIx64
        "\",\"timestamp\":\"%s.%09ldZ\",\"stream\":",
        type, consumer->server->mark, uv_hrtime(), seconds, now.tv_nsec);
    myco_buf_json(&json, consumer->address, (size_t)(consumer->name - consumer->address) - 1);
    myco_buf_printf(&json, ",\"consumer\":");
    myco_buf_json(&json, consumer->name, strlen(consumer->name));
    myco_buf_printf(&json,
        ",\"stream_seq\":%" PRIu64 ",\"consumer_seq\":%" PRIu64 ",\"deliveries\":%" PRIu64,
        ack->settlement.offset, ack->sequence, ack->attempt);
    return json;
}

static void on_published(const struct myco_result *result, void *data)
{
    struct nats_server *server = data;
    if (result->status) server->counts.dropped++;
    door_drop(server->door);
}

static void publish(const struct nats_consumer *consumer, const char *kind, struct myco_buf *json)
{
    struct nats_server *server = consumer->server;
    char subject[MYCO_SUBJECT_SIZE_MAX + 1];
    snprintf(subject, sizeof subject, "$JS.EVENT.%s.%s", kind, consumer->address);
    myco_buf_u8(json, '}');
    door_keep(server->door);
    int rc = json->failed ? MYCO_ENOMEM
                          : server->options.calls->publish_async(server->options.node, subject,
                                myco_buf_as_slice(json), NULL, on_published, server);
    if (rc) on_published(&(struct myco_result){.status = rc}, server);
    myco_buf_free(json);
}

void nats_advise_rejection(
    const struct nats_consumer *consumer, const struct nats_ack *ack, struct myco_slice reason)
{
    bool is_nak = ack->settlement.verdict == MYCO_VERDICT_NACK;
    if (consumer->config.ack_policy == NATS_ACK_NONE) return;
    struct myco_buf json =
        begin_event(consumer, ack, is_nak ? "advisory.v1.nak" : "advisory.v1.terminated");
    if (reason.size) {
        myco_buf_printf(&json, ",\"reason\":");
        myco_buf_json(&json, reason.data, reason.size);
    }
    publish(consumer, is_nak ? "ADVISORY.CONSUMER.MSG_NAKED" : "ADVISORY.CONSUMER.MSG_TERMINATED",
        &json);
}

void nats_sample_delivery(struct nats_consumer *consumer, uint64_t offset)
{
    uint64_t percent = consumer->config.sample_percent, oldest;
    uint32_t cursor = 0;
    if (consumer->config.ack_policy == NATS_ACK_NONE ||
        consumer->sequence * percent % 100 >= percent)
        return;
    if (consumer->samples.count == SAMPLES_MAX &&
        myco_map_next(&consumer->samples, &cursor, &oldest))
        myco_map_del(&consumer->samples, oldest);
    myco_map_put(&consumer->samples, offset, (void *)(uintptr_t)uv_hrtime());
}

void nats_sample_ack(struct nats_consumer *consumer, const struct nats_ack *ack)
{
    uint64_t delivered_ns = (uintptr_t)myco_map_del(&consumer->samples, ack->settlement.offset);
    if (!delivered_ns) return;
    struct myco_buf json = begin_event(consumer, ack, "metric.v1.consumer_ack");
    myco_buf_printf(&json, ",\"ack_time\":%" PRIu64, uv_hrtime() - delivered_ns);
    publish(consumer, "METRIC.CONSUMER.ACK", &json);
}
