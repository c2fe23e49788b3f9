/* Reads and writes WebSocket frames on the server side. */
#include "http/websocket_frames.h"

#include "base/utf8.h"

#define CONTROL_PAYLOAD_MAX 125

static enum http_frame_result fail_with_status(struct http_frame_parser *frames, int status)
{
    frames->close_code = status;
    return HTTP_FOUND_ERROR;
}

static uint64_t read_big_endian(const uint8_t *bytes, size_t size)
{
    uint64_t number = 0;
    for (size_t i = 0; i < size; i++) number = number << 8 | bytes[i];
    return number;
}

static bool is_frame_valid(const struct http_frame_parser *frames, const uint8_t *head)
{
    bool is_control = frames->opcode >= HTTP_FRAME_CLOSE;
    if ((head[0] & 0x70) || !(head[1] & 0x80)) return false; /* Reserved bits set, or not masked. */
    if (is_control)
        return frames->opcode <= HTTP_FRAME_PONG && frames->is_final &&
               frames->remaining_bytes <= CONTROL_PAYLOAD_MAX;
    if (frames->opcode > HTTP_FRAME_BINARY) return false;
    return (frames->opcode == HTTP_FRAME_CONTINUATION) ==
           (frames->message_opcode != HTTP_FRAME_CONTINUATION);
}

/* Parses a frame header and returns its size, or 0 if it is incomplete. */
static size_t parse_frame_header(struct http_frame_parser *frames, const uint8_t *head, size_t size)
{
    if (size < 2) return 0;
    unsigned length = head[1] & 0x7f;
    size_t length_size = length == 127 ? 8 : length == 126 ? 2 : 0;
    size_t mask_size = head[1] & 0x80 ? 4 : 0; /* An unmasked frame is rejected later. */
    if (size < 2 + length_size + mask_size) return 0;
    frames->is_final = head[0] & 0x80;
    frames->opcode = head[0] & 0x0f;
    frames->remaining_bytes = length_size ? read_big_endian(head + 2, length_size) : length;
    memcpy(frames->mask, head + 2 + length_size, mask_size);
    frames->mask_offset = 0;
    return 2 + length_size + mask_size;
}

static void unmask_payload(struct http_frame_parser *frames, const uint8_t *bytes, size_t size)
{
    struct myco_buf *out =
        frames->opcode >= HTTP_FRAME_CLOSE ? &frames->control_payload : &frames->message_payload;
    size_t start_offset = out->size;
    myco_buf_bytes(out, bytes, size);
    if (out->failed) return;
    for (size_t i = start_offset; i < out->size; i++)
        out->data[i] ^= frames->mask[frames->mask_offset++ & 3];
    frames->remaining_bytes -= size;
}

/* The other statuses are unassigned, or must not be sent (RFC 6455, 7.4). */
static bool is_close_status_valid(int status)
{
    return (status >= 1000 && status <= 1003) || (status >= 1007 && status <= 1014) ||
           (status >= 3000 && status <= 4999);
}

/* The response to a close frame repeats its status. */
static enum http_frame_result end_close_frame(struct http_frame_parser *frames)
{
    const struct myco_buf *payload = &frames->control_payload;
    int status = payload->size >= 2 ? (int)read_big_endian(payload->data, 2) : HTTP_CLOSE_NORMAL;
    if (payload->size == 1 || !is_close_status_valid(status))
        return fail_with_status(frames, HTTP_CLOSE_PROTOCOL_ERROR);
    if (payload->size > 2 && !myco_is_utf8(payload->data + 2, payload->size - 2))
        return fail_with_status(frames, HTTP_CLOSE_INVALID_TEXT);
    frames->close_code = status;
    return HTTP_FOUND_CONTROL;
}

static enum http_frame_result end_frame(struct http_frame_parser *frames)
{
    frames->is_in_frame = false;
    if (frames->opcode == HTTP_FRAME_CLOSE) return end_close_frame(frames);
    if (frames->opcode >= HTTP_FRAME_CLOSE) return HTTP_FOUND_CONTROL;
    if (!frames->is_final) return HTTP_FOUND_NOTHING;
    if (frames->message_opcode == HTTP_FRAME_TEXT && !frames->is_byte_stream &&
        !myco_is_utf8(frames->message_payload.data, frames->message_payload.size))
        return fail_with_status(frames, HTTP_CLOSE_INVALID_TEXT);
    return HTTP_FOUND_MESSAGE;
}

static void clear_delivered_payloads(struct http_frame_parser *frames)
{
    myco_buf_clear(&frames->control_payload);
    if (frames->is_in_frame || !frames->is_final || frames->opcode >= HTTP_FRAME_CLOSE) return;
    myco_buf_free(&frames->message_payload);
    frames->message_opcode = HTTP_FRAME_CONTINUATION;
}

enum http_frame_result http_frames_read(
    struct http_frame_parser *frames, struct myco_slice bytes, size_t *consumed)
{
    const uint8_t *cursor = bytes.data;
    *consumed = 0;
    if (!frames->is_in_frame) {
        clear_delivered_payloads(frames);
        *consumed = parse_frame_header(frames, cursor, bytes.size);
        if (!*consumed) return HTTP_FOUND_NOTHING;
        if (!is_frame_valid(frames, cursor))
            return fail_with_status(frames, HTTP_CLOSE_PROTOCOL_ERROR);
        if (frames->opcode < HTTP_FRAME_CLOSE &&
            frames->remaining_bytes > frames->message_max - frames->message_payload.size)
            return fail_with_status(frames, HTTP_CLOSE_TOO_BIG);
        if (frames->opcode == HTTP_FRAME_TEXT || frames->opcode == HTTP_FRAME_BINARY)
            frames->message_opcode = frames->opcode;
        frames->is_in_frame = true;
    }
    size_t chunk_size = bytes.size - *consumed;
    if (chunk_size > frames->remaining_bytes) chunk_size = (size_t)frames->remaining_bytes;
    unmask_payload(frames, cursor + *consumed, chunk_size);
    *consumed += chunk_size;
    if (frames->message_payload.failed) return fail_with_status(frames, HTTP_CLOSE_TOO_BIG);
    return frames->remaining_bytes ? HTTP_FOUND_NOTHING : end_frame(frames);
}

void http_frames_free(struct http_frame_parser *frames)
{
    myco_buf_free(&frames->message_payload);
    myco_buf_free(&frames->control_payload);
}

void http_frame_write(struct myco_buf *out, enum http_opcode opcode, struct myco_slice bytes)
{
    size_t length_size = bytes.size > UINT16_MAX ? 8 : bytes.size > CONTROL_PAYLOAD_MAX ? 2 : 0;
    myco_buf_u8(out, (uint8_t)(0x80 | opcode));
    myco_buf_u8(out, length_size == 8 ? 127 : length_size == 2 ? 126 : (uint8_t)bytes.size);
    for (size_t i = length_size; i > 0; i--)
        myco_buf_u8(out, (uint8_t)((uint64_t)bytes.size >> (8 * (i - 1))));
    myco_buf_bytes(out, bytes.data, bytes.size);
}

void http_frame_write_close(struct myco_buf *out, int status)
{
    uint8_t bytes[2] = {(uint8_t)(status >> 8), (uint8_t)status};
    http_frame_write(out, HTTP_FRAME_CLOSE, (struct myco_slice){bytes, sizeof bytes});
}
