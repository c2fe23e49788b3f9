/* Reads and writes WebSocket frames on the server side (RFC 6455, 5). */
#pragma once

#include "base/buf.h"

enum http_opcode {
    HTTP_FRAME_CONTINUATION = 0,
    HTTP_FRAME_TEXT = 1,
    HTTP_FRAME_BINARY = 2,
    HTTP_FRAME_CLOSE = 8,
    HTTP_FRAME_PING = 9,
    HTTP_FRAME_PONG = 10
};

enum {
    HTTP_CLOSE_NORMAL = 1000,
    HTTP_CLOSE_PROTOCOL_ERROR = 1002,
    HTTP_CLOSE_INVALID_TEXT = 1007, /* A text message is not valid UTF-8 */
    HTTP_CLOSE_TOO_BIG = 1009
};

/* An incremental frame parser. Zero-initialise it, and set `message_max`. */
struct http_frame_parser {
    size_t message_max;
    /* The caller empties `message_payload` after each read, so text is not validated. */
    bool is_byte_stream;
    bool is_in_frame; /* A frame's payload is being read */
    bool is_final;    /* The frame is the last of its message */
    enum http_opcode opcode;
    uint64_t remaining_bytes;
    uint8_t mask[4];
    unsigned mask_offset;
    enum http_opcode message_opcode; /* HTTP_FRAME_CONTINUATION between messages */
    struct myco_buf message_payload; /* The message's payload so far */
    struct myco_buf control_payload; /* A control frame's payload. It may arrive mid-message */
    int close_code;                  /* The status with which to answer an error or a close frame */
};

enum http_frame_result {
    HTTP_FOUND_NOTHING,
    HTTP_FOUND_MESSAGE,
    HTTP_FOUND_CONTROL,
    HTTP_FOUND_ERROR
};

/* Parses at most one frame, and sets `*consumed` to the bytes used. Until the next call, a complete
 * message is in `message_payload` and `message_opcode`, or a control frame in `control_payload` and
 * `opcode`. */
enum http_frame_result http_frames_read(
    struct http_frame_parser *frames, struct myco_slice bytes, size_t *consumed);
void http_frames_free(struct http_frame_parser *frames);

void http_frame_write(struct myco_buf *out, enum http_opcode opcode, struct myco_slice bytes);
void http_frame_write_close(struct myco_buf *out, int status);
