/* myco_os_is_tsc_reliable() of platform/clock.h. The kernel monitors the timestamp counter, and
 * uses it as its clock source only while it is synchronised across CPUs. */
#include "platform/clock.h"

#if defined(__x86_64__)

#include <cpuid.h>
#include <stdio.h>
#include <string.h>

bool myco_os_is_tsc_reliable(void)
{
    unsigned a, b, c, d = 0;
    char clock_source[32] = "";
    if (!__get_cpuid(0x80000007, &a, &b, &c, &d) || (d & 1 << 8) == 0) return false;
    FILE *file = fopen("/sys/devices/system/clocksource/clocksource0/current_clocksource", "re");
    if (file == NULL) return false;
    if (fgets(clock_source, sizeof clock_source, file) == NULL) clock_source[0] = '\0';
    fclose(file);
    return strcmp(clock_source, "tsc\n") == 0 || strcmp(clock_source, "kvm-clock\n") == 0;
}

#else

bool myco_os_is_tsc_reliable(void)
{
    return false;
}

#endif
