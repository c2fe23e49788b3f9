/* Inspects and damages simulated disks, by truncating files, deleting them, or replacing them with
 * older versions. Unless stated otherwise, the disk's host must be down.
 * A `prefix` selects the files whose paths begin with it. */
#pragma once

#include "env/sim/sim.h"

struct myco_sim_disk_image;

/* Copies every file, like a snapshot of the machine. The host may be running. */
struct myco_sim_disk_image *myco_sim_disk_copy_image(struct myco_disk *disk);
void myco_sim_disk_image_free(struct myco_sim_disk_image *backup);
/* Replaces the files under `prefix` with the backup's files under `prefix`. */
void myco_sim_disk_roll_back(
    struct myco_disk *disk, const struct myco_sim_disk_image *backup, const char *prefix);
void myco_sim_disk_delete_by_prefix(struct myco_disk *disk, const char *prefix);
/* Returns the size of an existing file without its trailing zeros, which are preallocated space. */
uint64_t myco_sim_disk_used_size(struct myco_disk *disk, const char *path);
void myco_sim_disk_truncate(struct myco_disk *disk, const char *path, uint64_t size);

/* The functions below bypass the disk's faults, and the host may be running. */

/* Returns whether the file exists. `bytes` is valid until the file changes. */
bool myco_sim_disk_peek(struct myco_disk *disk, const char *path, struct myco_slice *bytes);
/* Creates or replaces a file, or deletes it if `bytes` is NULL. */
void myco_sim_disk_replace(
    struct myco_disk *disk, const char *path, const struct myco_slice *bytes);

enum myco_sim_file_access { MYCO_SIM_FILE_GET, MYCO_SIM_FILE_PUT, MYCO_SIM_FILE_DELETE };

struct myco_sim_file_event {
    enum myco_sim_file_access access;
    unsigned host;
    bool is_shared;
    const char *path;
    struct myco_slice bytes; /* The result of a get, or the new contents of a put. */
};
typedef void (*myco_sim_file_cb)(const struct myco_sim_file_event *event, void *data);

/* Calls `cb` just before a host's get, put or deletion takes effect on any disk. */
void myco_sim_observe_files(struct myco_sim *sim, myco_sim_file_cb cb, void *data);
