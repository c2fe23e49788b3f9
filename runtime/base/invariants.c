/* See invariants.h. */
#include "base/invariants.h"

#include "base/hash.h"

#define MEAN_ITEMS_CHECKED_PER_CALL 16

#pragma GCC diagnostic ignored "-Wattributes" /* Windows has no symbol visibility. */
#ifdef MYCO_FAULTS
bool myco__checks_invariants = true;
#else
bool myco__checks_invariants;
#endif

static uint64_t samples; /* atomic */

void myco_invariants_enable(void)
{
    myco__checks_invariants = true;
    samples = 0;
}

bool myco_invariants_sample(uint64_t size)
{
    if (size < MEAN_ITEMS_CHECKED_PER_CALL) return true;
    uint64_t sample_number = __atomic_add_fetch(&samples, 1, __ATOMIC_RELAXED);
    return myco_hash_mix(sample_number, size) % size < MEAN_ITEMS_CHECKED_PER_CALL;
}
