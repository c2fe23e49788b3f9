/* Implements unsynced_writes.h. It uses syscall(), because the usual wrappers are replaced. */
#include "unsynced_writes.h"

#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

#define DESCRIPTORS_MAX 1024

struct replaced_bytes {
    struct replaced_bytes *earlier;
    off_t offset;
    size_t size;
    char bytes[];
};

/* The library uses a file on one thread at a time, so these lists need no lock. */
static struct replaced_bytes *latest[DESCRIPTORS_MAX];

void unsynced_writes_add(int fd, off_t offset, size_t size)
{
    struct replaced_bytes *replaced = calloc(1, sizeof *replaced + size);
    if (!replaced || fd >= DESCRIPTORS_MAX) abort();
    *replaced = (struct replaced_bytes){latest[fd], offset, size};
    syscall(SYS_pread64, fd, replaced->bytes, size, offset); /* What it cannot read stays zero. */
    latest[fd] = replaced;
}

void unsynced_writes_undo(int fd)
{
    for (struct replaced_bytes *replaced = latest[fd]; replaced; replaced = replaced->earlier)
        if (syscall(SYS_pwrite64, fd, replaced->bytes, replaced->size, replaced->offset) < 0)
            abort();
}

void unsynced_writes_forget(int fd)
{
    while (fd >= 0 && fd < DESCRIPTORS_MAX && latest[fd]) {
        struct replaced_bytes *replaced = latest[fd];
        latest[fd] = replaced->earlier;
        free(replaced);
    }
}
