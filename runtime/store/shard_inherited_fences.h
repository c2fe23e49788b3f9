/* A new shard inherits the fencing tokens of all old shards, which can exceed MYCO_FENCES_MAX. So
 * resharding raises its limit by their number, which is stored as the epoch of a reserved name.
 * Only log it if all members have the feature `more_features`: older releases cannot load a
 * snapshot with that many names. */
#pragma once

#include "store/key_range.h"

#define MYCO_INHERITED_COUNT_NAME "\001inherited"

static inline bool myco_is_inherited_count(struct myco_slice name)
{
    return myco_key_compare(name, myco_str(MYCO_INHERITED_COUNT_NAME)) == 0;
}
