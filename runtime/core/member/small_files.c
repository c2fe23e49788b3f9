/* Saves the small files of the data directory that only the next start reads. After a temporary
 * error, the newest contents of each file stay in memory, and are written again every second. */
#include <string.h>

#include "core/member/member_state.h"

#define RETRY_DELAY_MS 1000

struct unsaved_file {
    struct myco_list link;
    const struct core_small_file *file;
    uint64_t retry_at_ms;
    size_t size;
    uint8_t bytes[];
};

static void discard(struct unsaved_file *unsaved)
{
    myco_list_remove(&unsaved->link);
    myco_wipe(unsaved->bytes, unsaved->size); /* The file may hold keys. */
    myco_free(unsaved);
}

/* Discards `unsaved` unless it must be written again. A repeated temporary error is not logged. */
static void try_to_write(struct myco_core *core, struct unsaved_file *unsaved)
{
    struct myco_disk *disk = core->options.disk;
    int status = disk->ops->put_blocking(
        disk, unsaved->file->path, myco_bytes(unsaved->bytes, unsaved->size), unsaved->file->flags);
    bool will_retry = myco_disk_error_is_temporary(status);
    if (status && !(will_retry && unsaved->retry_at_ms))
        MYCO_ERROR(core->env->log, "hypha", "cannot write a file in the data directory",
            "file=%s error=\"%s\" will_retry=%s risk=\"%s\"", unsaved->file->path,
            myco_strerror(status), will_retry ? "yes" : "no", unsaved->file->risk);
    if (will_retry)
        unsaved->retry_at_ms = myco_now_ms(core->env) + RETRY_DELAY_MS;
    else
        discard(unsaved);
}

void core_small_file_save(
    struct myco_core *core, const struct core_small_file *file, struct myco_slice bytes)
{
    MYCO_LIST_EACH_OF (struct unsaved_file, older, &core->member->unsaved_files, link)
        if (older->file == file) discard(older);
    struct unsaved_file *unsaved = myco_alloc(sizeof *unsaved + bytes.size);
    unsaved->file = file;
    unsaved->size = bytes.size;
    memcpy(unsaved->bytes, bytes.data, bytes.size);
    myco_list_append(&core->member->unsaved_files, &unsaved->link);
    try_to_write(core, unsaved);
}

void core_small_files_tick(struct myco_core *core)
{
    MYCO_LIST_EACH_OF (struct unsaved_file, unsaved, &core->member->unsaved_files, link)
        if (myco_now_ms(core->env) >= unsaved->retry_at_ms) try_to_write(core, unsaved);
}

void core_small_files_close(struct myco_core *core)
{
    MYCO_LIST_EACH (link, &core->member->unsaved_files)
        discard(MYCO_CONTAINER(link, struct unsaved_file, link));
}
