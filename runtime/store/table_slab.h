/* What the slab allocator reports to code outside the store. */
#ifndef MYCO_STORE_TABLE_SLAB_H
#define MYCO_STORE_TABLE_SLAB_H

#include <stdint.h>

struct myco_domain;

/* Bytes of freed items in slabs that are still in use. They are resident, and new items of the same
 * size reuse them. */
uint64_t myco_domain_reusable_bytes(struct myco_domain *domain);

#endif
