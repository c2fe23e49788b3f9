/* Parses commands in groups before they run, to prefetch the cache lines of all their keys. */
#pragma once

#include "redis/engine/command_table.h"
#include "redis/formats/resp.h"
#include "store/table.h"

struct redis_run;

#define REDIS_PREFETCH_MAX MYCO_TABLE_PREFETCH_MAX

struct redis_parsed_command {
    const struct myco_slice *arguments; /* valid until the next redis_prefetch_next() */
    uint32_t argument_count;
    enum redis_command command;
    size_t command_size;
};

/* The state of parsing commands ahead. All fields are private. It borrows the commands' bytes. */
struct redis_command_lookahead {
    struct myco_slice unparsed_input;
    struct myco_resp_reader reader;
    unsigned next, count, hash_count;
    uint64_t key_hashes[REDIS_PREFETCH_MAX]; /* of the keys that will be looked up */
    struct redis_parsed_command parsed[REDIS_PREFETCH_MAX];
    struct myco_slice arguments[REDIS_PREFETCH_MAX * 4];
};

void redis_prefetch_init(struct redis_command_lookahead *prefetch, struct myco_slice commands);
/* Returns the next command. Returns NULL at the end, for malformed input, or without memory. */
const struct redis_parsed_command *redis_prefetch_next(
    struct redis_command_lookahead *prefetch, struct redis_run *run);
