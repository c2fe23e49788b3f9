/* The features of this build. This is a separate file, so that the test program
 * `mycorrizal-features` can replace it. */
#include "wire/feature.h"

struct myco_features myco_features_supported(void)
{
    struct myco_features features = {0};
#define X(symbol, bit, built, name, doc)                                                           \
    if (built) myco_features_add(&features, bit);
    MYCO_FEATURES(X)
#undef X
    return features;
}
