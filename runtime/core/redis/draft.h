/* What a run of commands writes, before it is logged: each key once, as it is at last. So a command
 * sees what those before it did, and all of them become one record. */
#ifndef MYCO_CORE_REDIS_DRAFT_H
#define MYCO_CORE_REDIS_DRAFT_H

#include "store/hypha.h"

/* Zero-initialised is empty. Keys and values are borrowed until it is freed. */
struct redis_draft {
    struct myco_write *writes;
    uint32_t count;
    size_t size; /* bytes of keys and values */
    /* private */
    uint32_t capacity, index_size, marked_count, undo_count, undo_capacity;
    uint32_t *index; /* of writes by the hash of their keys: place + 1; 0 is free */
    struct redis_undo *undos;
};

void redis_draft_free(struct redis_draft *draft);
/* NULL: the key is not written. */
const struct myco_write *redis_draft_find(const struct redis_draft *draft, struct myco_slice key);
void redis_draft_write(struct redis_draft *draft, const struct myco_write *write);
/* From now on it can be undone. */
void redis_draft_mark(struct redis_draft *draft);
void redis_draft_undo(struct redis_draft *draft);

#endif
