/* Replaces wire/feature_own.c in the program `mycorrizal-previous`, with which specs upgrade a
 * cluster. By default, it announces no features, like the release before features. If SPEC_FEATURES
 * is set, it announces features 0 to 62, like release 0.3.0, and the numbers in that variable. */
#include <stdlib.h>

#include "wire/feature.h"

struct myco_features myco_features_supported(void)
{
    struct myco_features features = {0};
    char *numbers = getenv("SPEC_FEATURES");
    if (!numbers) return features;
#define X(symbol, bit, built, name, doc)                                                           \
    if (built && bit < MYCO_FEATURE_MORE_FEATURES) myco_features_add(&features, bit);
    MYCO_FEATURES(X)
#undef X
    for (unsigned long number; (number = strtoul(numbers, &numbers, 10));)
        myco_features_add(&features, (unsigned)(number % MYCO_FEATURES_CAPACITY));
    return features;
}
