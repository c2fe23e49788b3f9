/* What the files of containers share: edits as bytes (drawn in container.c). */
#ifndef MYCO_STORE_CONTAINER_INTERNAL_H
#define MYCO_STORE_CONTAINER_INTERNAL_H

#include "store/chunk.h"

enum myco__edit { /* for ever */
    MYCO__EDIT_PUT = 1,
    MYCO__EDIT_DROP,
    MYCO__EDIT_INSERT,
    MYCO__EDIT_SET,
    MYCO__EDIT_REMOVE,
    MYCO__EDIT_SPREAD,
    MYCO__EDIT_CLEAR,
};

/* In which order a key is looked for: in `members` where there are such, else in `tree`. */
static inline enum myco__order myco__order_of_keys(const struct myco_container *container)
{
    if (container->type == MYCO_TYPE_STREAM) return MYCO__BY_KEY;
    return container->spread ? MYCO__BY_HASH : MYCO__BY_PLACE;
}

#endif
