/* The names and descriptions of features. See feature.h. */
#include "wire/feature.h"

#include <stdio.h>
#include <string.h>

#define X(symbol, number, built, name, doc)                                                        \
    _Static_assert(number < MYCO_FEATURES_CAPACITY && number != MYCO_FEATURES_OVERFLOW_BIT,        \
        "skip number 255, and raise MYCO_FEATURES_WORD_COUNT for the feature " name);
MYCO_FEATURES(X)
#undef X

static const struct {
    const char *name, *doc;
} features_by_bit[] = {
#define X(symbol, number, built, name, doc) [number] = {name, doc},
    MYCO_FEATURES(X)
#undef X
};
#define KNOWN_COUNT (sizeof features_by_bit / sizeof *features_by_bit)

const char *myco_feature_name(unsigned bit)
{
    return bit < KNOWN_COUNT ? features_by_bit[bit].name : NULL;
}

const char *myco_feature_doc(unsigned bit)
{
    return bit < KNOWN_COUNT ? features_by_bit[bit].doc : NULL;
}

struct myco_features myco_features_of_release(enum myco_release release)
{
    struct myco_features features = {0};
    for (unsigned bit = 0; bit <= release; bit++) myco_features_add(&features, bit);
    return features;
}

const char *myco_features_text(struct myco_features features, char *out, size_t size)
{
    size_t length = 0;
    unsigned remaining = myco_features_count(features);
    if (size) out[0] = 0;
    for (unsigned bit = 0; bit < MYCO_FEATURES_CAPACITY && size; bit++) {
        if (!myco_features_has(features, bit)) continue;
        const char *name = myco_feature_name(bit), *comma = length ? ", " : "";
        int written = name ? snprintf(out + length, size - length, "%s%s", comma, name)
                           : snprintf(out + length, size - length, "%s%u", comma, bit);
        size_t reserved = remaining > 1 ? strlen(" and 255 more") : 0;
        if (length + (size_t)written + reserved >= size) {
            snprintf(
                out + length, size - length, length ? " and %u more" : "%u features", remaining);
            break;
        }
        length += (size_t)written;
        remaining--;
    }
    return out;
}
