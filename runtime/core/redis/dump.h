/* What DUMP and RESTORE share. base/rdb.h describes their format. */
#ifndef MYCO_CORE_REDIS_DUMP_H
#define MYCO_CORE_REDIS_DUMP_H

#include "core/redis/run.h"

/* rdb_crc() in steps. The result is undefined if the run cannot continue. */
uint64_t redis_payload_crc(struct redis_run *run, struct myco_slice bytes);
/* Applies the IDLETIME or FREQ that RESTORE has queued in run->told, once its key is committed. */
void redis_restore_usage(struct myco_core *core, struct myco_slice queued);

#endif
