/* The time until which a server may trust its clients' cached permissions. Lua extends it regularly
 * (access/revocation.lua). After a stall it has passed, and input stays in the kernel until then. */
#pragma once

#include <stdbool.h>
#include <uv.h>

struct input_deadline {
    uint64_t time_ns; /* on the clock of uv_hrtime(); 0: none */
    bool has_passed;  /* sockets must not be read */
};

/* Returns the buffer for a read. After the deadline it is empty, and libuv reports UV_ENOBUFS.
 * Does not use uv_now(), which misses a stall within one iteration of the loop. */
static inline uv_buf_t input_deadline_buffer(
    struct input_deadline *deadline, void *bytes, unsigned size)
{
    if (deadline->time_ns && uv_hrtime() > deadline->time_ns) deadline->has_passed = true;
    return uv_buf_init(bytes, deadline->has_passed ? 0 : size);
}

/* Returns true if the caller must resume reading from its sockets. */
static inline bool input_deadline_extend(struct input_deadline *deadline, double time_ms)
{
    bool had_passed = deadline->has_passed;
    *deadline = (struct input_deadline){.time_ns = (uint64_t)(time_ms * 1e6)};
    return had_passed;
}
