/* Keeps data that moves from one shard to another in every restore point.
 *
 * A move writes to a target shard, and then removes the data from its source shard. Shards are
 * uploaded independently, so the removal could reach the backup without the write. The source's
 * primary therefore holds a section back until the backup has what its targets had committed when
 * the section was exported. The move itself never waits. */
#ifndef MYCO_CORE_BACKUP_MOVES_H
#define MYCO_CORE_BACKUP_MOVES_H

#include "core/backup/backup.h"

#define CORE_MOVE_ANY_SHARD UINT32_MAX

/* Call this after the target has committed the write, and before the source removes the data. */
void core_backup_note_move(struct core_hypha *source, uint64_t septum, uint32_t shard);

/* Takes the section that was just exported out of the gathered object if it has to wait. */
bool persist_moves_hold(struct core_persist *persist, struct core_hypha *source);

enum persist_hold { PERSIST_NOT_HELD, PERSIST_STILL_HELD, PERSIST_RELEASED };
/* With PERSIST_RELEASED, the held section is the current section of the gathered object again. */
enum persist_hold persist_moves_release(struct core_persist *persist, struct core_hypha *source);

void persist_moves_receive(
    struct core_persist *persist, uint64_t from, uint8_t kind, struct myco_reader *in);
void persist_moves_tick(struct core_persist *persist);
void persist_moves_close(struct core_persist *persist);

#endif
