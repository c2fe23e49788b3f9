/* Publishes the advisories and the metric that an acknowledgement can cause. */
#include <inttypes.h>
#include <string.h>

#include "base/json.h"
#include "nats/advisory_publish.h"
#include "nats/consumer.h"

enum { SAMPLES_MAX = 4096 }; /* Most deliveries sampled for ack metrics; the oldest is dropped. */

/* Returns an unterminated JSON object with the fields that all consumer events have. */
static struct myco_buf begin_advisory_json(
    const struct nats_consumer *consumer, const struct nats_ack *ack, const char *type)
{
    struct myco_buf json = nats_begin_advisory_json(consumer->server, type,
        myco_bytes(consumer->address, (size_t)(consumer->name - consumer->address) - 1));
    myco_buf_printf(&json, ",\"consumer\":");
    myco_buf_json(&json, consumer->name, strlen(consumer->name));
    myco_buf_printf(&json,
        ",\"stream_seq\":%" PRIu64 ",\"consumer_seq\":%" PRIu64 ",\"deliveries\":%" PRIu64,
        ack->acknowledgement.offset, ack->sequence, ack->attempt);
    return json;
}

void nats_publish_rejection_advisory(
    const struct nats_consumer *consumer, const struct nats_ack *ack, struct myco_slice reason)
{
    bool is_nak = ack->acknowledgement.verdict == MYCO_ACK_NEGATIVE;
    if (consumer->config.ack_policy == NATS_ACK_NONE) return;
    struct myco_buf json =
        begin_advisory_json(consumer, ack, is_nak ? "advisory.v1.nak" : "advisory.v1.terminated");
    if (reason.size) {
        myco_buf_printf(&json, ",\"reason\":");
        myco_buf_json(&json, reason.data, reason.size);
    }
    nats_event_publish(consumer->server,
        is_nak ? "ADVISORY.CONSUMER.MSG_NAKED" : "ADVISORY.CONSUMER.MSG_TERMINATED",
        consumer->address, &json);
}

void nats_sample_ack_latency(struct nats_consumer *consumer, uint64_t offset)
{
    uint64_t percent = consumer->config.sample_percent, oldest;
    uint32_t cursor = 0;
    if (consumer->config.ack_policy == NATS_ACK_NONE ||
        consumer->sequence * percent % 100 >= percent)
        return;
    if (consumer->ack_samples.count == SAMPLES_MAX &&
        myco_map_next_u64(&consumer->ack_samples, &cursor, &oldest))
        myco_map_del_u64(&consumer->ack_samples, oldest);
    myco_map_put_u64(&consumer->ack_samples, offset, uv_hrtime());
}

void nats_sample_ack(struct nats_consumer *consumer, const struct nats_ack *ack)
{
    uint64_t delivered_ns = myco_map_del_u64(&consumer->ack_samples, ack->acknowledgement.offset);
    if (!delivered_ns) return;
    struct myco_buf json = begin_advisory_json(consumer, ack, "metric.v1.consumer_ack");
    myco_buf_printf(&json, ",\"ack_time\":%" PRIu64, uv_hrtime() - delivered_ns);
    nats_event_publish(consumer->server, "METRIC.CONSUMER.ACK", consumer->address, &json);
}
