/* Damages the files on the disk of a simulated host that is down. */
#include "env/sim/disk_damage.h"

#include "base/assert.h"
#include "env/sim/private.h"

struct myco_sim_disk_image {
    struct sim_volume volume;
};

static struct sim_volume *volume_of(struct myco_disk *disk)
{
    return MYCO_CONTAINER(disk, struct sim_disk, base)->volume;
}

static struct sim_volume *offline_volume_of(struct myco_disk *disk)
{
    MYCO_ASSERT(!MYCO_CONTAINER(disk, struct sim_disk, base)->host->is_running);
    myco__sim_sync_all_directories(volume_of(disk)); /* A power failure must not undo the damage. */
    return volume_of(disk);
}

static bool has_prefix(const struct sim_inode *file, const char *prefix)
{
    return strncmp(file->path, prefix, strlen(prefix)) == 0;
}

static void copy_files(struct sim_volume *to, const struct sim_volume *from, const char *prefix)
{
    for (size_t i = 0; i < from->count; i++) {
        const struct sim_inode *file = from->inodes[i];
        if (!has_prefix(file, prefix)) continue;
        struct sim_inode *copy = myco__sim_inode_create(to, file->path);
        copy->modified_ms = file->modified_ms;
        int status = myco__sim_inode_write(to, copy, 0, myco_bytes(file->data, file->size), true);
        MYCO_ASSERT(status == 0);
    }
}

struct myco_sim_disk_image *myco_sim_disk_copy_image(struct myco_disk *disk)
{
    struct myco_sim_disk_image *backup = myco_alloc(sizeof *backup);
    myco__sim_volume_init(&backup->volume, &(struct myco_sim_disk_options){0}, 0, 0);
    copy_files(&backup->volume, volume_of(disk), "");
    return backup;
}

void myco_sim_disk_image_free(struct myco_sim_disk_image *backup)
{
    myco__sim_volume_close(&backup->volume);
    myco_free(backup);
}

void myco_sim_disk_delete_by_prefix(struct myco_disk *disk, const char *prefix)
{
    struct sim_volume *volume = offline_volume_of(disk);
    for (size_t i = volume->count; i > 0; i--)
        if (has_prefix(volume->inodes[i - 1], prefix))
            myco__sim_inode_unlink(volume, volume->inodes[i - 1]->path);
}

void myco_sim_disk_roll_back(
    struct myco_disk *disk, const struct myco_sim_disk_image *backup, const char *prefix)
{
    myco_sim_disk_delete_by_prefix(disk, prefix);
    copy_files(volume_of(disk), &backup->volume, prefix);
}

uint64_t myco_sim_disk_used_size(struct myco_disk *disk, const char *path)
{
    const struct sim_inode *file = myco__sim_inode_find(volume_of(disk), path);
    uint64_t size = file->size;
    while (size > 0 && file->data[size - 1] == 0) size--;
    return size;
}

void myco_sim_disk_truncate(struct myco_disk *disk, const char *path, uint64_t size)
{
    struct sim_volume *volume = offline_volume_of(disk);
    int status = myco__sim_inode_truncate(volume, myco__sim_inode_find(volume, path), size);
    MYCO_ASSERT(status == 0);
}

bool myco_sim_disk_peek(struct myco_disk *disk, const char *path, struct myco_slice *bytes)
{
    const struct sim_inode *file = myco__sim_inode_find(volume_of(disk), path);
    *bytes = file ? myco_bytes(file->data, file->size) : myco_str("");
    return file != NULL;
}

void myco_sim_disk_replace(struct myco_disk *disk, const char *path, const struct myco_slice *bytes)
{
    struct sim_volume *volume = volume_of(disk);
    myco__sim_sync_directory_of(volume, path);
    if (!bytes) {
        myco__sim_inode_unlink(volume, path);
        return;
    }
    const struct sim_inode *old = myco__sim_inode_find(volume, path);
    uint64_t modified_ms = old ? old->modified_ms : 0, size_max = volume->options.size_max;
    struct sim_inode *file = myco__sim_inode_create(volume, path);
    file->modified_ms = modified_ms;
    volume->options.size_max = 0;
    int status = myco__sim_inode_write(volume, file, 0, *bytes, true);
    MYCO_ASSERT(status == 0);
    volume->options.size_max = size_max;
}

void myco_sim_observe_files(struct myco_sim *sim, myco_sim_file_cb cb, void *data)
{
    sim->on_file_access = cb;
    sim->file_access_data = data;
}

void myco__sim_report_access(struct sim_disk *disk, enum myco_sim_file_access access,
    const char *path, struct myco_slice bytes)
{
    const struct myco_sim *sim = disk->host->sim;
    struct myco_sim_file_event event = {access, disk->host->index, disk->is_shared, path, bytes};
    if (sim->on_file_access) sim->on_file_access(&event, sim->file_access_data);
}

void myco__sim_delete_file(struct sim_disk *disk, const char *path)
{
    myco__sim_report_access(disk, MYCO_SIM_FILE_DELETE, path, myco_str(""));
    myco__sim_name_will_change(disk->volume, path);
    myco__sim_inode_unlink(disk->volume, path);
}
