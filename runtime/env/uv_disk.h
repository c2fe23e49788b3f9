/* The libuv implementation of env/disk.h. Blocking calls run on the caller's thread, and
 * asynchronous calls on a private thread pool. Use it only on the event-loop thread. */
#pragma once

#include "base/err.h"
#include "env/disk.h"

struct uv_loop_s;

/* Opens or creates `root`. The caller owns *disk. Errors include EDENIED, ENOSPC and EIO.
 *
 * After a failed sync, a file rejects writes with that error until it is reopened, because the kernel may
 * have discarded the data, and a later successful sync would not restore it. Paths are limited to
 * 1,024 bytes, and listings to a million entries (ETOOBIG). An invalid path gives EINVAL. */
int myco_uv_disk_open(
    struct uv_loop_s *loop, const char *root, struct myco_disk **disk, struct myco_err *err);

/* Locks the directory until the disk is closed or the process exits. Returns EBUSY if in use. */
int myco_uv_disk_lock(struct myco_disk *disk, struct myco_err *err);

/* Makes asynchronous calls fail with EUNAVAILABLE while the root's path is missing or refers to a
 * different directory. Call it before the first asynchronous call. */
void myco_uv_disk_fail_if_root_replaced(struct myco_disk *disk);

/* Disables all syncs. Asynchronous calls on whole files fail with EUNAVAILABLE while the atomic
 * `*is_offline` (may be NULL) is set. Call it before the first asynchronous call. */
void myco_uv_disk_use_for_test(struct myco_disk *disk, const bool *is_offline);

/* Closes the disk, whose files must already be closed. No new calls are allowed. After in-flight
 * calls have completed, the disk is freed and `on_closed` (may be NULL) runs on the event loop. */
void myco_uv_disk_close(struct myco_disk *disk, void (*on_closed)(void *data), void *data);
