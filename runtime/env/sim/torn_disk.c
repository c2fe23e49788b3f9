/* The names that a disk has not synced, and the interruption of its calls. See torn_disk.h. The
 * tearing of a file's sectors is in volume.c. */
#include "env/sim/private.h"

#define NAME_LOSS_PPM 750000

/* A path that has changed since its directory was last synced. */
struct unsynced_name {
    struct myco_list link;
    char *path;
    struct sim_inode *old_file; /* Holds a reference. NULL if the path did not exist. */
};

static struct sim_disk *disk_of(struct myco_disk *disk)
{
    return MYCO_CONTAINER(disk, struct sim_disk, base);
}

void myco_sim_disk_enable_tearing(struct myco_disk *disk)
{
    disk_of(disk)->volume->tears = true;
}

struct myco_sim_tear_counts myco_sim_disk_tear_counts(struct myco_disk *disk)
{
    return disk_of(disk)->volume->tear_counts;
}

void myco_sim_disk_interrupt(struct myco_disk *disk, const struct myco_sim_interruption *request)
{
    disk_of(disk)->interruption = request ? *request : (struct myco_sim_interruption){0};
}

bool myco__sim_interrupts(struct sim_disk *disk, bool is_name_change, const char *path)
{
    struct myco_sim_interruption *request = &disk->interruption;
    if (request->cb == NULL || request->is_name_change != is_name_change ||
        disk->host->sim->current_host != disk->host->index ||
        strncmp(path, request->prefix, strlen(request->prefix)) != 0)
        return false;
    myco_sim_note(disk->host->sim, disk->host->index, "is interrupted before it syncs %s%s",
        is_name_change ? "the name " : "", path);
    myco_sim_schedule(disk->host->sim, 0, request->cb, request->data);
    request->cb = NULL;
    return true;
}

void myco__sim_name_will_change(struct sim_volume *volume, const char *path)
{
    if (!volume->tears) return;
    struct unsynced_name *name = myco_alloc(sizeof *name);
    name->path = myco_strdup(path);
    name->old_file = myco__sim_inode_find(volume, path);
    if (name->old_file != NULL) name->old_file->ref_count++;
    myco_list_append(&volume->unsynced_names, &name->link);
}

static void forget_name(struct sim_volume *volume, struct unsynced_name *name)
{
    if (name->old_file != NULL) myco__sim_inode_release(volume, name->old_file);
    myco_list_remove(&name->link);
    myco_free(name->path);
    myco_free(name);
}

static size_t directory_length(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash != NULL ? (size_t)(slash - path) : 0;
}

void myco__sim_sync_directory_of(struct sim_volume *volume, const char *path)
{
    size_t length = directory_length(path);
    MYCO_LIST_EACH_OF (struct unsynced_name, name, &volume->unsynced_names, link)
        if (directory_length(name->path) == length && strncmp(name->path, path, length) == 0)
            forget_name(volume, name);
}

void myco__sim_sync_all_directories(struct sim_volume *volume)
{
    MYCO_LIST_EACH_OF (struct unsynced_name, name, &volume->unsynced_names, link)
        forget_name(volume, name);
}

void myco__sim_lose_unsynced_names(struct sim_volume *volume)
{
    while (!myco_list_empty(&volume->unsynced_names)) {
        struct unsynced_name *newest =
            MYCO_CONTAINER(volume->unsynced_names.prev, struct unsynced_name, link);
        if (myco_sim_random_chance(&volume->random, NAME_LOSS_PPM)) {
            myco__sim_inode_unlink(volume, newest->path);
            if (newest->old_file != NULL) myco__sim_inode_link(volume, newest->old_file);
            volume->tear_counts.lost_names++;
        }
        forget_name(volume, newest);
    }
}
