/* A set of cluster features, by number, and its encoding. wire/feature.h lists the features.
 *
 *      first word   u64 with features 0 to 63
 *      extension    u8 count, then that many u64 with features 64 and up
 *
 * Release 0.3.0 knows only the first word. A set has an extension only if it contains feature 63,
 * and each format places the extension where 0.3.0 does not read it. */
#pragma once

#include "base/buf.h"

#define MYCO_FEATURES_EXTENSION_BIT 63
#define MYCO_FEATURES_WORD_COUNT    4
#define MYCO_FEATURES_CAPACITY      (64 * MYCO_FEATURES_WORD_COUNT)
/* No release assigns this number. In a decoded set, it stands for all features beyond the capacity,
 * so a node never takes a set that it has truncated for one that it supports. */
#define MYCO_FEATURES_OVERFLOW_BIT 255

struct myco_features {
    uint64_t words[MYCO_FEATURES_WORD_COUNT];
};

static inline bool myco_features_has(struct myco_features set, unsigned feature)
{
    return set.words[feature / 64] >> feature % 64 & 1;
}

static inline bool myco_features_has_extension(struct myco_features set)
{
    return myco_features_has(set, MYCO_FEATURES_EXTENSION_BIT);
}

/* Adds a feature. One above 63 also adds feature 63, without which it could not be encoded. */
void myco_features_add(struct myco_features *set, unsigned feature);
unsigned myco_features_count(struct myco_features set);
bool myco_features_has_all(struct myco_features set, struct myco_features wanted);
struct myco_features myco_features_union(struct myco_features a, struct myco_features b);
struct myco_features myco_features_common(struct myco_features a, struct myco_features b);
struct myco_features myco_features_without(struct myco_features set, struct myco_features removed);
/* Returns features 0 to 63 of the set. */
struct myco_features myco_features_first_word(struct myco_features set);

/* These encode and decode the first word, followed directly by the extension. */
void myco_features_write(struct myco_buf *out, struct myco_features set);
struct myco_features myco_features_read(struct myco_reader *in);
/* These encode and decode only the extension. They do nothing if the set lacks feature 63. */
void myco_features_write_extension(struct myco_buf *out, struct myco_features set);
void myco_features_read_extension(struct myco_reader *in, struct myco_features *set);
