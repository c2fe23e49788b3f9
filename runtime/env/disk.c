/* What all implementations of env/disk.h share: the meaning of their errors, and a helper. */
#include "env/disk.h"

#include "base/err.h"

bool myco_disk_error_is_temporary(int status)
{
    return status == MYCO_ENOSPC || status == MYCO_EMFILE || status == MYCO_ENOMEM ||
           status == MYCO_EBUSY;
}

static const char *remedy_for(int status)
{
    switch (status) {
    case MYCO_EBUSY: return ": exclude the directory from virus scanners and backup programs";
    case MYCO_EDENIED: return ": the process needs write access to it, also after a setuid()";
    default: return "";
    }
}

int myco_disk_err(struct myco_err *err, int status, const struct myco_disk *disk, const char *path,
    const char *operation)
{
    return myco_err(err, status, "cannot %s: %s (%s%s%s)%s", operation, myco_strerror(status),
        disk->root != NULL ? disk->root : "", disk->root != NULL ? "/" : "", path,
        remedy_for(status));
}

int myco_disk_read_start(struct myco_disk *disk, const char *path, void *bytes, size_t size,
    size_t *bytes_read, struct myco_err *err)
{
    struct myco_file *file;
    *bytes_read = 0;
    int status = disk->ops->open(disk, path, 0, &file, NULL);
    if (status == 0) {
        status = disk->ops->read(file, 0, bytes, size, bytes_read);
        disk->ops->close(file);
    }
    if (status == 0 || status == MYCO_ENOTFOUND) return status;
    return myco_disk_err(err, status, disk, path, "read a file of the data directory");
}
