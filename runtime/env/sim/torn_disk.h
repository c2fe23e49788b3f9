/* Makes a simulated disk as harsh as POSIX allows, and interrupts its host at the worst moments.
 *
 * After a power failure, each sector of such a disk has any of the contents that it had since the
 * file's last sync. A sector that an append never reached has zeros, or the data of a deleted file.
 * A creation, replacement or deletion of a file is undone if its directory was never synced. That
 * happens when the call fails, or when its process dies in it, however long before the power fails. */
#pragma once

#include "env/sim/sim.h"

void myco_sim_disk_enable_tearing(struct myco_disk *disk);

struct myco_sim_interruption {
    bool is_name_change; /* Selects a put, creation or deletion, instead of a synced write. */
    const char *prefix;  /* The start of the file's path. It must stay valid. */
    void (*cb)(void *data);
    void *data;
};
/* Interrupts the host's next matching call between its effect and its sync, and schedules `cb`,
 * which must crash the host. A blocking call fails with EBUSY, because the simulator cannot stop a
 * process in the middle of an event. This replaces an earlier request, and NULL cancels it. */
void myco_sim_disk_interrupt(struct myco_disk *disk, const struct myco_sim_interruption *request);

struct myco_sim_tear_counts {
    uint64_t holes;         /* Lost sectors that precede a surviving one. */
    uint64_t stale_sectors; /* Sectors that show the data of another file. */
    uint64_t unsynced_names, lost_names;
};
struct myco_sim_tear_counts myco_sim_disk_tear_counts(struct myco_disk *disk);
