/* Lets the Lua binding ask the bus for a subscription whose window is also limited in bytes. */
#pragma once

/* The two highest bits of the option `window`. Other subscribers do not get that limit, because they
 * may wait for a full window before they acknowledge anything. */
#define MYCO_WINDOW_FLAGS_MASK   0xc0000000u
#define MYCO_WINDOW_LIMITS_BYTES 0x80000000u
