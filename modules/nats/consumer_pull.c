/* Serves a pull consumer's requests round-robin, until each has its batch or expires. */
#include <inttypes.h>

#include "nats/consumer.h"

static bool exceeds_limit(uint64_t value, uint64_t limit)
{
    return limit && value > limit;
}

void nats_pull_add(struct nats_consumer *consumer, struct nats_subscription *inbox,
    struct myco_slice reply, const struct nats_pull_request *pull)
{
    const struct nats_consumer_config *config = &consumer->config;
    const char *rejection = nats_priority_rejection(consumer, pull);
    if (config->is_push)
        nats_send_status(inbox, reply, NULL, "409 Consumer is push based");
    else if (pull->expires_before_second_heartbeat)
        nats_send_status(inbox, reply, NULL, "400 Bad Request - heartbeat value too large");
    else if (rejection)
        nats_send_status(inbox, reply, NULL, "%s", rejection);
    else if (exceeds_limit(pull->batch, config->max_batch))
        nats_send_status(
            inbox, reply, NULL, "409 Exceeded MaxRequestBatch of %" PRIu64, config->max_batch);
    else if (exceeds_limit(pull->expires_ms, config->max_expires_ms))
        nats_send_status(inbox, reply, NULL, "409 Exceeded MaxRequestExpires of %" PRIu64 "ms",
            config->max_expires_ms);
    else if (exceeds_limit(pull->max_bytes, config->max_bytes))
        nats_send_status(
            inbox, reply, NULL, "409 Exceeded MaxRequestMaxBytes of %" PRIu64, config->max_bytes);
    else if (consumer->receiver_count >= config->max_waiting)
        nats_send_status(inbox, reply, NULL, "409 Exceeded MaxWaiting");
    else
        nats_receiver_add(consumer, inbox, reply, pull);
}

/* Returns whether the request waits. With `no_wait` and `expires`, only for its first message. */
static bool waits_for_messages(const struct nats_receiver *request)
{
    return !request->pull_request.no_wait ||
           (request->pull_request.expires_ms && !request->has_received);
}

void nats_pull_cap_fetch_to_demand(
    const struct nats_consumer *consumer, unsigned *count, unsigned *wait_ms)
{
    uint64_t now_ms = nats_consumer_now_ms(consumer), wanted_count = 0, until_ms = now_ms + 1;
    MYCO_LIST_EACH (link, &consumer->receivers) {
        const struct nats_receiver *request = nats_receiver_of(link);
        if (wanted_count < *count && nats_priority_allows_pull(consumer, &request->pull_request))
            wanted_count += request->pull_request.batch;
        if (request->expiry_ms > until_ms) until_ms = request->expiry_ms;
        if (!waits_for_messages(request)) *wait_ms = 0;
    }
    if (wanted_count < *count) *count = (unsigned)wanted_count;
    if (until_ms - now_ms < *wait_ms) *wait_ms = (unsigned)(until_ms - now_ms);
}

static void charge_pull_request(
    struct nats_consumer *consumer, struct nats_receiver *request, size_t size)
{
    struct nats_pull_request *pull = &request->pull_request;
    bool reaches_max_bytes = pull->max_bytes == size;
    if (pull->max_bytes) pull->max_bytes -= size;
    if (--pull->batch == 0 || reaches_max_bytes)
        nats_receiver_end(consumer, request, pull->max_bytes ? "409 Batch Completed" : NULL);
}

bool nats_pull_deliver(struct nats_consumer *consumer, const struct myco_msg *msg)
{
    size_t delivery_size = nats_delivery_size(msg);
    MYCO_LIST_EACH (link, &consumer->receivers) {
        struct nats_receiver *request = nats_receiver_of(link);
        if (!nats_priority_allows_pull(consumer, &request->pull_request)) continue;
        if (exceeds_limit(delivery_size, request->pull_request.max_bytes)) {
            nats_receiver_end(consumer, request, "409 Message Size Exceeds MaxBytes");
        } else if (nats_receiver_has_capacity(consumer, request)) {
            if (!nats_priority_claim_pin(consumer, &request->pull_request)) return false;
            nats_receiver_send(consumer, request, msg);
            nats_receiver_move_to_back(consumer, request);
            charge_pull_request(consumer, request, delivery_size);
            return true;
        }
    }
    return false;
}

void nats_pull_end_no_wait_requests(struct nats_consumer *consumer)
{
    MYCO_LIST_EACH (link, &consumer->receivers) {
        struct nats_receiver *request = nats_receiver_of(link);
        if (!waits_for_messages(request)) nats_receiver_end(consumer, request, "404 No Messages");
    }
}

void nats_cancel_pull_requests(struct nats_client *client)
{
    for (struct myco_list *link; (link = myco_list_pop(&client->pull_requests));) {
        struct nats_receiver *request = MYCO_CONTAINER(link, struct nats_receiver, client_link);
        nats_receiver_end(request->consumer, request, "409 Server Shutdown");
    }
}
