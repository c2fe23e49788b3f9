/* The verification of a sequence of files, one read at a time. The caller performs the reads. The
 * owner of the files, which knows their format, chooses each read and judges its bytes. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

struct myco_file_check {
    /* The owner numbers its files, and selects the first one from `id` to `last_id`. It sets
     * `last_id` if that is 0, so that the sequence ends even while new files are being created. */
    uint64_t id, last_id;
    char path[256];
    uint64_t offset, size; /* The next read. `size` is 0 once the file is verified. */
    struct {
        uint64_t version, sequence;
        uint32_t crc;
        bool is_open, ends_with_marker;
        uint8_t header[48];
    } owner; /* Zeroed for each file. */
};
