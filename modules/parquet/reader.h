/* Reads a Parquet file from its first row on, as JSON Lines. All functions block. */
#pragma once

#include "column_type.h"
#include "record/batch.h"

struct pq_reader { /* Must be zero-initialised. */
    struct pq_type root;
    struct duck_session session;
    struct duck_result result;
    void *statement, *chunk;
    uint64_t row;      /* The next row in `chunk`. */
    int64_t rows_left; /* The footer's row count, minus the rows read. */
    struct rec_keys keys;
    struct rec_batch scratch;
    int patched_copy_fd; /* If `has_copy`: a temporary copy with a patched footer (see footer.h). */
    bool has_copy, has_result, is_finished;
};

/* Opens the file, borrowing `fd`. Appends NUL-terminated warnings to `warnings`. */
bool pq_reader_open(
    struct pq_reader *reader, int fd, struct myco_buf *warnings, struct pq_failure *failure);
/* Appends the next rows as JSON Lines, or nothing at the end of the file. */
bool pq_reader_next(struct pq_reader *reader, struct myco_buf *out, struct pq_failure *failure);
void pq_reader_close(struct pq_reader *reader);

/* Returns the descriptor of a temporary file that has no name, or -1. `flags` is 0 or MYCO_OS_APPEND. */
int pq_open_temporary_file(int flags, struct pq_failure *failure);
