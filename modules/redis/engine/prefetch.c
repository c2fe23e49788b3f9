/* See prefetch.h. */
#include "redis/engine/prefetch.h"

#include "base/hash.h"
#include "redis/engine/run.h"
#include "store/table_lookup.h"

void redis_prefetch_init(struct redis_command_lookahead *prefetch, struct myco_slice commands)
{
    prefetch->unparsed_input = commands;
    prefetch->reader = myco_resp_trusted_reader();
    prefetch->next = prefetch->count = 0;
}

/* Parses the next commands in advance, until the array of commands or of arguments is full. */
static void parse_ahead(struct redis_command_lookahead *prefetch, struct redis_run *run)
{
    struct myco_resp_reader *reader = &prefetch->reader;
    size_t arguments_used = 0, capacity = sizeof prefetch->arguments / sizeof *prefetch->arguments;
    enum redis_command command = REDIS_COMMAND_COUNT;
    prefetch->next = prefetch->count = 0;
    while (prefetch->unparsed_input.size && prefetch->count < REDIS_PREFETCH_MAX &&
           arguments_used < capacity) {
        const char *from = prefetch->unparsed_input.data;
        myco_resp_reader_reset(reader);
        if (myco_resp_read(reader, prefetch->unparsed_input) != MYCO_RESP_COMMAND ||
            reader->has_oversized_argument)
            return;
        struct myco_slice *arguments = prefetch->arguments + arguments_used;
        arguments_used += reader->argument_count;
        if (arguments_used > capacity)
            arguments = redis_alloc(run, reader->argument_count * sizeof *arguments);
        if (!arguments) return;
        for (uint32_t i = 0; i < reader->argument_count; i++)
            arguments[i] =
                myco_bytes(from + reader->arguments[i].offset, reader->arguments[i].size);
        command = redis_find_command_hinted(arguments[0], command);
        prefetch->parsed[prefetch->count++] = (struct redis_parsed_command){
            arguments, reader->argument_count, command, reader->offset};
        prefetch->unparsed_input =
            myco_bytes(from + reader->offset, prefetch->unparsed_input.size - reader->offset);
    }
}

/* Hashes each command's first argument, usually the key, for prefetching. A plain SET does not read
 * the old value unless the septum has limits, so only its hash bucket is prefetched. */
static void hash_keys(struct redis_command_lookahead *prefetch, const struct redis_run *run)
{
    const struct myco_septum_options *options = &run->septum->options;
    bool has_limits = options->size_max || options->entries_max || options->idle_ms;
    prefetch->hash_count = 0;
    for (const struct redis_parsed_command *parsed = prefetch->parsed;
         parsed < prefetch->parsed + prefetch->count; parsed++) {
        if (parsed->argument_count < 2 || parsed->arguments[1].size > MYCO_KEY_SIZE_MAX) continue;
        uint64_t hash = myco_hash(parsed->arguments[1].data, parsed->arguments[1].size);
        if (parsed->command == REDIS_DO_set && parsed->argument_count == 3 && !has_limits)
            myco_table_prefetch_bucket(myco_shard_table(run->shard.shard), hash);
        else if (!prefetch->hash_count || hash != prefetch->key_hashes[prefetch->hash_count - 1])
            prefetch->key_hashes[prefetch->hash_count++] = hash;
    }
}

const struct redis_parsed_command *redis_prefetch_next(
    struct redis_command_lookahead *prefetch, struct redis_run *run)
{
    if (prefetch->next == prefetch->count) {
        parse_ahead(prefetch, run);
        hash_keys(prefetch, run);
    }
    myco_table_prefetch_ahead(myco_shard_table(run->shard.shard), prefetch->key_hashes,
        prefetch->hash_count, prefetch->next);
    return prefetch->next < prefetch->count ? &prefetch->parsed[prefetch->next++] : NULL;
}
