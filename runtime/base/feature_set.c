/* See feature_set.h. */
#include "base/feature_set.h"

void myco_features_add(struct myco_features *set, unsigned feature)
{
    set->words[feature / 64] |= UINT64_C(1) << feature % 64;
    if (feature >= 64) set->words[0] |= UINT64_C(1) << MYCO_FEATURES_EXTENSION_BIT;
}

unsigned myco_features_count(struct myco_features set)
{
    unsigned count = 0;
    for (size_t i = 0; i < MYCO_FEATURES_WORD_COUNT; i++)
        count += (unsigned)__builtin_popcountll(set.words[i]);
    return count;
}

bool myco_features_has_all(struct myco_features set, struct myco_features wanted)
{
    for (size_t i = 0; i < MYCO_FEATURES_WORD_COUNT; i++)
        if (wanted.words[i] & ~set.words[i]) return false;
    return true;
}

struct myco_features myco_features_union(struct myco_features a, struct myco_features b)
{
    for (size_t i = 0; i < MYCO_FEATURES_WORD_COUNT; i++) a.words[i] |= b.words[i];
    return a;
}

struct myco_features myco_features_common(struct myco_features a, struct myco_features b)
{
    for (size_t i = 0; i < MYCO_FEATURES_WORD_COUNT; i++) a.words[i] &= b.words[i];
    return a;
}

struct myco_features myco_features_without(struct myco_features set, struct myco_features removed)
{
    for (size_t i = 0; i < MYCO_FEATURES_WORD_COUNT; i++) set.words[i] &= ~removed.words[i];
    return set;
}

struct myco_features myco_features_first_word(struct myco_features set)
{
    return (struct myco_features){{set.words[0]}};
}

void myco_features_write(struct myco_buf *out, struct myco_features set)
{
    myco_buf_u64(out, set.words[0]);
    myco_features_write_extension(out, set);
}

struct myco_features myco_features_read(struct myco_reader *in)
{
    struct myco_features set = {{myco_read_u64(in)}};
    myco_features_read_extension(in, &set);
    return set;
}

void myco_features_write_extension(struct myco_buf *out, struct myco_features set)
{
    if (!myco_features_has_extension(set)) return;
    uint8_t count = MYCO_FEATURES_WORD_COUNT - 1;
    while (count && !set.words[count]) count--;
    myco_buf_u8(out, count);
    for (size_t i = 1; i <= count; i++) myco_buf_u64(out, set.words[i]);
}

void myco_features_read_extension(struct myco_reader *in, struct myco_features *set)
{
    if (!myco_features_has_extension(*set)) return;
    size_t count = myco_read_u8(in);
    for (size_t i = 1; i <= count; i++) {
        uint64_t word = myco_read_u64(in);
        if (i < MYCO_FEATURES_WORD_COUNT)
            set->words[i] = word;
        else if (word)
            myco_features_add(set, MYCO_FEATURES_OVERFLOW_BIT);
    }
}
