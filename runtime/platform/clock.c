/* The functions of clock.h that libuv provides. */
#include "platform/clock.h"

#include <stdlib.h>
#include <uv.h>

uint64_t myco_os_monotonic_ns(void)
{
    return uv_hrtime();
}

void myco_os_random(void *bytes, size_t size)
{
    if (uv_random(NULL, NULL, bytes, size, 0, NULL)) abort();
}
