/* See known_failures.h. layer.cmake defines SIM_KNOWN_FAILURES as "sim/NAME:sim/NAME:…". */
#include "sim/known_failures.h"

#include <stdio.h>
#include <string.h>

bool sim_is_known_failure(const char *name)
{
    char entry[96];
    snprintf(entry, sizeof entry, "sim/%s:", name);
    return strstr(SIM_KNOWN_FAILURES, entry) != NULL;
}
