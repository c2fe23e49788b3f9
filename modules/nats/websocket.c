/* The WebSocket handshake and framing of a NATS client, using the parsers of the HTTP server. */
#include "nats/websocket.h"

#include "base/mem.h"
#include "http/response.h"
#include "http/websocket_frames.h"
#include "nats/nats.h"

enum {
    REQUEST_SIZE_MAX = 32 * 1024,
    FRAME_SIZE_MAX = 64 * 1024 /* For outgoing frames, as client libraries limit their size. */
};

struct websocket_state {
    enum { PHASE_HANDSHAKE, PHASE_OPEN, PHASE_CLOSED } phase;
    size_t scanned_bytes; /* Bytes of the HTTP request checked so far. */
    struct http_frame_parser frames;
    struct myco_buf handshake_response; /* The HTTP response to the handshake. */
    struct myco_buf pending_pong; /* Only the latest ping needs a response (RFC 6455, 5.5.3). */
};

static bool reject_handshake(struct websocket_state *websocket, int status, const char *reason)
{
    static const struct http_head empty_head;
    http_write_error_response(&websocket->handshake_response, &empty_head, status, reason,
        myco_str("Sec-WebSocket-Version: 13\r\n"));
    websocket->phase = PHASE_CLOSED;
    return false;
}

static bool accept_upgrade(struct nats_client *client, const struct http_head *head)
{
    struct websocket_state *websocket = client->conn.framing_state;
    const struct nats_events *events = &client->server->events;
    struct myco_slice origin = http_head_get_field(head, "origin");
    if (origin.data && !events->allows_origin(origin, events->data))
        return reject_handshake(websocket, 403,
            "this origin is not allowed: add it to the nats module's option websocket_origins");
    if (!http_write_upgrade(&websocket->handshake_response, head))
        return reject_handshake(
            websocket, 400, "this port accepts only NATS clients that use WebSocket");
    /* A reverse proxy on this machine must not give its clients the access of local ones. */
    if (http_head_get_field(head, "x-forwarded-for").data ||
        http_head_get_field(head, "forwarded").data)
        client->conn.is_remote = true;
    websocket->phase = PHASE_OPEN;
    nats_send_info(client);
    return true;
}

static bool read_handshake(struct listener_client *client)
{
    struct websocket_state *websocket = client->framing_state;
    struct myco_buf *input = &client->framed_input;
    struct http_rejection rejection = {0};
    struct http_head head = {0};
    size_t size =
        http_head_find_end(input->data, input->size, &websocket->scanned_bytes, &rejection);
    if (rejection.status) return reject_handshake(websocket, rejection.status, rejection.reason);
    if ((size ? size : input->size) > REQUEST_SIZE_MAX)
        return reject_handshake(websocket, 431, "the request headers are larger than 32 KiB");
    if (!size) return true;
    if (!http_head_parse(&head, (char *)input->data, size, &rejection))
        return reject_handshake(websocket, rejection.status, rejection.reason);
    if (!accept_upgrade((struct nats_client *)client, &head)) return false;
    myco_buf_drop_front(input, size);
    return true;
}

static bool read_frames(struct listener_client *client)
{
    struct websocket_state *websocket = client->framing_state;
    struct http_frame_parser *frames = &websocket->frames;
    struct myco_buf *input = &client->framed_input;
    size_t offset = 0;
    for (size_t consumed = 1; consumed && offset < input->size; offset += consumed) {
        enum http_frame_result found = http_frames_read(
            frames, myco_bytes(input->data + offset, input->size - offset), &consumed);
        if (found == HTTP_FOUND_ERROR) return false;
        myco_buf_bytes(&client->in, frames->message_payload.data, frames->message_payload.size);
        myco_buf_free(&frames->message_payload);
        if (found != HTTP_FOUND_CONTROL || frames->opcode == HTTP_FRAME_PONG) continue;
        if (frames->opcode == HTTP_FRAME_CLOSE) return false;
        myco_buf_clear(&websocket->pending_pong);
        http_frame_write(
            &websocket->pending_pong, HTTP_FRAME_PONG, myco_buf_as_slice(&frames->control_payload));
        listener_client_schedule_write(client);
    }
    myco_buf_drop_front(input, offset);
    return true;
}

static void write_frames(struct listener_client *client, struct myco_buf *output)
{
    struct websocket_state *websocket = client->framing_state;
    myco_buf_bytes(output, websocket->pending_pong.data, websocket->pending_pong.size);
    myco_buf_clear(&websocket->pending_pong);
    for (size_t offset = 0; offset < client->out.size; offset += FRAME_SIZE_MAX) {
        size_t remaining = client->out.size - offset;
        http_frame_write(output, HTTP_FRAME_BINARY,
            myco_bytes(client->out.data + offset,
                remaining < FRAME_SIZE_MAX ? remaining : FRAME_SIZE_MAX));
    }
    if (!client->is_ending) return;
    int status = websocket->frames.close_code;
    http_frame_write_close(output, status ? status : HTTP_CLOSE_NORMAL);
    websocket->phase = PHASE_CLOSED;
}

static bool decode_input(struct listener_client *client)
{
    const struct websocket_state *websocket = client->framing_state;
    if (websocket->phase == PHASE_HANDSHAKE && !read_handshake(client)) return false;
    return websocket->phase != PHASE_OPEN || read_frames(client);
}

static void encode_output(struct listener_client *client)
{
    struct websocket_state *websocket = client->framing_state;
    struct myco_buf output = websocket->handshake_response;
    websocket->handshake_response = (struct myco_buf){0};
    if (websocket->phase == PHASE_OPEN) write_frames(client, &output);
    myco_buf_free(&client->out);
    client->out = output;
}

static void *new_websocket_state(void)
{
    struct websocket_state *websocket = myco_alloc(sizeof *websocket);
    websocket->frames = (struct http_frame_parser){.message_max = SIZE_MAX, .is_byte_stream = true};
    return websocket;
}

static void free_state(void *state)
{
    struct websocket_state *websocket = state;
    http_frames_free(&websocket->frames);
    myco_buf_free(&websocket->handshake_response);
    myco_buf_free(&websocket->pending_pong);
    myco_free(websocket);
}

const struct listener_framing nats_websocket_framing = {.new_state = new_websocket_state,
    .free_state = free_state,
    .decode = decode_input,
    .encode = encode_output};
