/* Lets the Lua binding ask for a subscription or a consumer whose messages in flight are also limited
 * in bytes. Others do not get that limit, because they may wait for a number of messages before they
 * acknowledge any. */
#pragma once

/* The two highest bits of the options `window` and `in_flight`. */
#define MYCO_WINDOW_FLAGS_MASK   0xc0000000u
#define MYCO_WINDOW_LIMITS_BYTES 0x80000000u

/* With that flag, `in_flight` holds two counts: the usual one, and above it the number of parallel
 * handlers, each of which can have a message regardless of its size. */
#define MYCO_WINDOW_COUNT_BITS 15
#define MYCO_WINDOW_COUNT_MAX  ((1u << MYCO_WINDOW_COUNT_BITS) - 1)
