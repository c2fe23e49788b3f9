/* Makes a failed fsync lose the data that it should have stored, as a real one can. A node that
 * ignores the error, or only repeats the call, then loses acknowledged writes. */
#pragma once

#include <sys/types.h>

/* Saves the bytes that a write is about to replace. */
void unsynced_writes_add(int fd, off_t offset, size_t size);
/* Restores the bytes that were replaced since the last sync. Appended bytes become zeros. */
void unsynced_writes_undo(int fd);
void unsynced_writes_forget(int fd);
