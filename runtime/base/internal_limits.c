/* See internal_limits.h. */
#include "base/internal_limits.h"

#ifdef MYCO_LIMITS_ARE_VARIABLE
struct myco_small_limit myco_small_limits[MYCO_LIMIT_COUNT];

uint32_t myco__limit_value(enum myco_limit_id id, uint32_t default_value)
{
    return myco_small_limits[id].value ? myco_small_limits[id].value : default_value;
}

bool myco__limit_record(enum myco_limit_id id, bool is_reached)
{
    if (is_reached && myco_small_limits[id].value) myco_small_limits[id].was_reached = true;
    return is_reached;
}
#endif
