/* Builds sets of cluster features for tests. */
#pragma once

#include "wire/feature.h"

/* The mask of a feature below 64, and the set with the features of such a mask. */
#define FEATURE_MASK(feature) (UINT64_C(1) << (feature))
#define FEATURES_OF(mask)     ((struct myco_features){{mask}})

static inline struct myco_features features_with(struct myco_features set, unsigned feature)
{
    myco_features_add(&set, feature);
    return set;
}

static inline bool features_equal(struct myco_features a, struct myco_features b)
{
    return myco_features_has_all(a, b) && myco_features_has_all(b, a);
}
