/* myco_os_is_tsc_reliable() of platform/clock.h. POSIX offers no way to find out. */
#include "platform/clock.h"

bool myco_os_is_tsc_reliable(void)
{
    return false;
}
