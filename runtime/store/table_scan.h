/* Table scans that span several event-loop iterations. Only for the table's writer thread. */
#pragma once

#include "store/table.h"

/* Returns the bucket count, which is how many myco_table_scan_bucket() calls a full pass takes. */
uint64_t myco_table_bucket_count(const struct myco_table *table);

/* Loads the first buckets from the position `first` to `last`, and their entries, into the CPU
 * cache in parallel. Consecutive positions are far apart in memory. */
void myco_table_prefetch_range(const struct myco_table *table, uint64_t first, uint64_t last);

/* Defragments memory by moving entries out of nearly empty slabs. Starts at *bucket (0 at first)
 * and visits at most *budget buckets. Advances *bucket, reduces *budget, and adds the entries that
 * it moved to *moved. Returns true at the end of the table. Invalidates borrowed items. */
bool myco_table_compact(struct myco_table *table, uint64_t *bucket, size_t *budget, size_t *moved);

/* Return the number of nearly empty slabs to compact, and whether they are a large share. */
uint32_t myco_domain_count_sparse_slabs(struct myco_reclaim_domain *domain);
bool myco_domain_is_fragmented(struct myco_reclaim_domain *domain);
