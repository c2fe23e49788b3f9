/* Notices when the journal or the consensus log is deleted under the running node. */
#ifndef MYCO_CORE_MEMBER_LOST_FILES_H
#define MYCO_CORE_MEMBER_LOST_FILES_H

#include "core/internal.h"

struct core_lost_files {
    struct core_file_check *check; /* The check in progress, or NULL. */
    uint64_t syncs,
        next_ms;   /* The disk's sync count at the last check, and when the next may begin. */
    char path[64]; /* The first file that was lost, or "". */
};

void core_lost_files_tick(struct myco_core *core);
void core_lost_files_close(struct myco_core *core);

#endif
