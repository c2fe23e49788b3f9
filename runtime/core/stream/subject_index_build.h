/* Builds and maintains the subject index of a partition (stream/subject_index.h).
 *
 * The index is derived from the messages and is never stored, so it cannot disagree with them after
 * a restart, a move or a restore. If the stream's options depend on subjects, every replica has the
 * index, and a failover does not wait for it. Otherwise, the primary builds it for the first query,
 * and frees it when it is no longer used. Building reads the table and the catalog of each segment,
 * in steps.
 *
 * A primary also indexes its uncommitted appends, because conditions and limits must count them.
 * Reads must therefore ignore the offsets above `partition->last`. */
#pragma once

#include "core/common/context.h"

struct core_partition;
struct myco_offsets;

/* Returns the index if it is complete, or NULL. */
struct myco_subject_index *core_index_get(const struct core_partition *partition);
/* Starts to build the index if necessary. Returns 0 if it is complete, EUNAVAILABLE while it is
 * being built, and ECORRUPT if a segment is lost. */
int core_index_ensure_built(struct core_partition *partition);
/* Like myco_subject_index_select(), but can fail like core_index_ensure_built(), unless the filter
 * selects all messages, which needs no index. */
int core_index_select(struct core_partition *partition, struct myco_slice filter,
    uint64_t latest_at, const struct myco_offsets **selected);

/* Continues building the index. Call it when a segment has been read. */
void core_index_resume_build(struct core_partition *partition);
void core_index_tick(struct core_partition *partition, const struct myco_septum_options *options);
bool core_index_has_work(
    const struct core_partition *partition, const struct myco_septum_options *options);
/* Reindexes the uncommitted appends (above `partition->last`) from the current log. */
void core_reindex_uncommitted(struct core_partition *partition);
void core_subject_index_free(struct core_partition *partition);
void core_subject_indexes_stop(struct myco_core *core);
