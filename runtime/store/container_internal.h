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

#endif
