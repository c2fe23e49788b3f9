/* Parses what clients send to a consumer:
 *
 *     $JS.API.CONSUMER.MSG.NEXT.STREAM.CONSUMER                    a pull request
 *     $JS.ACK.STREAM.CONSUMER.ATTEMPT.OFFSET.SEQUENCE.TIME.PENDING an acknowledgement
 *     $JS.FC.STREAM.CONSUMER.SEQUENCE                              a response to flow control
 */

#include "base/err.h"
#include "nats/consumer.h"
#include "nats/flat_json.h"

#define NAK_DELAY_MS_MAX (UINT64_C(30) * 86400 * 1000)

struct consumer_request {
    enum { REQUEST_PULL, REQUEST_ACK, REQUEST_FLOW } kind;
    struct nats_consumer *consumer;
    struct nats_client *client; /* NULL if it has disconnected. */
    struct myco_slice address, tokens /* after the address */, reply, data;
};

static int parse_pull_request(
    struct myco_slice data, struct nats_pull_request *pull, struct myco_err *err)
{
    uint64_t expires_ns = 0, heartbeat_ns = 0;
    const struct nats_json_field fields[] = {{"batch", .number_out = &pull->batch},
        {"max_bytes", .number_out = &pull->max_bytes}, {"no_wait", .number_out = &pull->no_wait},
        {"expires", .number_out = &expires_ns, .value_if_negative = 1},
        {"idle_heartbeat", .number_out = &heartbeat_ns},
        {"min_pending", .number_out = &pull->min_pending},
        {"min_ack_pending", .number_out = &pull->min_ack_pending},
        {"priority", .number_out = &pull->priority},
        {"group", .text = pull->group, .text_capacity = sizeof pull->group},
        {"id", .text = pull->pin_id, .text_capacity = sizeof pull->pin_id}, {0}};
    if (!nats_parse_number(data, &pull->batch) && nats_read_flat_json(data, fields, err))
        return MYCO_EINVAL;
    if (!pull->batch) pull->batch = 1;
    pull->expires_before_second_heartbeat = expires_ns && heartbeat_ns > expires_ns / 2;
    pull->expires_ms = nats_ns_to_ms(expires_ns);
    pull->heartbeat_ms = nats_ns_to_ms(heartbeat_ns);
    return 0;
}

static int handle_pull(const struct consumer_request *request, struct myco_err *err)
{
    struct nats_consumer *consumer = request->consumer;
    struct nats_pull_request pull_request = {0};
    if (parse_pull_request(request->data, &pull_request, err)) return MYCO_EINVAL;
    if (consumer->receiver_count >= consumer->config.max_waiting) nats_receivers_prune(consumer);
    struct nats_subscription *inbox = nats_match_subscription(request->client, request->reply);
    if (inbox) nats_pull_add(consumer, inbox, request->reply, &pull_request);
    return 0;
}

static bool consume_ack_verb(struct consumer_request *request, const char *verb)
{
    if (!nats_skip_prefix(&request->data, myco_str(verb))) return false;
    nats_skip_prefix(&request->data, myco_str(" "));
    return true;
}

static int parse_nak_delay(struct myco_slice json, unsigned *delay_ms, struct myco_err *err)
{
    uint64_t delay_ns = 0;
    const struct nats_json_field fields[] = {{"delay", .number_out = &delay_ns}, {0}};
    if (nats_read_flat_json(json, fields, err)) return MYCO_EINVAL;
    if (nats_ns_to_ms(delay_ns) > NAK_DELAY_MS_MAX)
        return myco_err(err, MYCO_EINVAL, "delay must be at most 30 days");
    *delay_ms = (unsigned)nats_ns_to_ms(delay_ns);
    return 0;
}

static int handle_ack(struct consumer_request *request, struct myco_err *err)
{
    struct nats_ack ack = {.acknowledgement.verdict = MYCO_ACK_POSITIVE};
    if (!nats_parse_number(nats_take_token(&request->tokens, '.'), &ack.attempt) ||
        !nats_parse_number(nats_take_token(&request->tokens, '.'), &ack.acknowledgement.offset) ||
        !nats_parse_number(nats_take_token(&request->tokens, '.'), &ack.sequence) ||
        !ack.acknowledgement.offset)
        return myco_err(
            err, MYCO_EINVAL, "invalid acknowledgement: use the message's reply subject");
    bool wants_next = consume_ack_verb(request, "+NXT");
    if (wants_next || !request->data.size || consume_ack_verb(request, "+ACK") ||
        consume_ack_verb(request, "+OK")) {
        ack.is_cumulative = request->consumer->config.ack_policy == NATS_ACK_ALL;
        nats_sample_ack(request->consumer, &ack);
    } else if (consume_ack_verb(request, "+WPI")) {
        ack.acknowledgement.verdict = MYCO_ACK_EXTEND;
    } else if (consume_ack_verb(request, "+TERM")) {
        nats_publish_rejection_advisory(request->consumer, &ack, request->data);
    } else if (consume_ack_verb(request, "-NAK")) {
        ack.acknowledgement.verdict = MYCO_ACK_NEGATIVE;
        if (parse_nak_delay(request->data, &ack.acknowledgement.after_ms, err)) return MYCO_EINVAL;
        nats_publish_rejection_advisory(request->consumer, &ack, myco_bytes(NULL, 0));
    } else {
        return myco_err(
            err, MYCO_EINVAL, "invalid acknowledgement: expected +ACK, -NAK, +WPI, +TERM or +NXT");
    }
    if (!wants_next) ack.reply = request->reply;
    nats_add_to_ack_batch(request->consumer, request->client, &ack);
    return wants_next ? handle_pull(request, err) : 0;
}

static bool parse_request(struct consumer_request *request, const struct myco_msg *msg)
{
    struct myco_slice subject_rest = msg->subject;
    if (nats_skip_prefix(&subject_rest, myco_str("$JS.ACK.")))
        request->kind = REQUEST_ACK;
    else if (nats_skip_prefix(&subject_rest, myco_str(NATS_PULL_PREFIX)))
        request->kind = REQUEST_PULL;
    else if (nats_skip_prefix(&subject_rest, myco_str("$JS.FC.")))
        request->kind = REQUEST_FLOW;
    else
        return false;
    struct myco_slice stream = nats_take_token(&subject_rest, '.'),
                      name = nats_take_token(&subject_rest, '.');
    request->address = myco_bytes(stream.data, stream.size + 1 + name.size);
    request->tokens = subject_rest;
    request->reply = msg->reply;
    request->data = msg->data;
    return name.size > 0;
}

static void handle_request(struct consumer_request *request)
{
    struct myco_err err;
    request->consumer->last_used_ms = nats_consumer_now_ms(request->consumer);
    if (request->kind == REQUEST_FLOW && !nats_push_is_sent_by_this_node(request->consumer))
        nats_forward_flow_control_response(request->consumer);
    else if (request->kind == REQUEST_FLOW)
        nats_push_open_flow_window(request->consumer);
    else if (request->kind == REQUEST_ACK ? handle_ack(request, &err) : handle_pull(request, &err))
        nats_send_status(nats_match_subscription(request->client, request->reply), request->reply,
            NULL, "400 bad request: %s", err.message);
}

bool nats_try_consumer_request(struct nats_client *client, const struct myco_msg *msg)
{
    struct consumer_request request = {.client = client};
    if (!parse_request(&request, msg) || nats_requires_newer_api(msg->headers)) return false;
    request.consumer = myco_map_get(&client->server->consumers, nats_hash_slice(request.address));
    if (!request.consumer ||
        !nats_skip_prefix(&request.address, myco_str(request.consumer->address)) ||
        request.address.size || !nats_consumer_allows_client(request.consumer, client))
        return false;
    handle_request(&request);
    return true;
}

void nats_consumer_handle_request(
    struct nats_consumer *consumer, struct nats_client *client, const struct myco_msg *msg)
{
    struct consumer_request request = {.consumer = consumer, .client = client};
    myco_map_put(
        &consumer->server->consumers, nats_hash_slice(myco_str(consumer->address)), consumer);
    if (parse_request(&request, msg))
        handle_request(&request);
    else if (client)
        nats_send_error(client, "Invalid Publish Subject");
}

void nats_consumer_remove_route(struct nats_server *server, const char *address)
{
    myco_map_del(&server->consumers, nats_hash_slice(myco_str(address)));
    if (!server->consumers.count) myco_map_free(&server->consumers);
}
