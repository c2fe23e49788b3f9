/* The private state of the cache component: loaders (read-through) and writers (write-behind). */
#pragma once

#include "core/common/context.h"

struct core_cache {
    struct myco_list loaders;        /* the registered loaders (read_through.c) */
    struct myco_list writers;        /* write_behind.c */
    struct myco_list writer_flushes; /* write_behind_shutdown.c */
    uint64_t no_flush_until_ms;
};
/* Collects a writer's unwritten changes from all shards. */
struct core_backlog_reader;

struct core_backlog_reader_events {
    void (*on_change)(const struct myco_change_event *event, void *data);
    /* The preceding changes are one batch. No more follow until core_backlog_reader_ack(). */
    void (*on_batch)(void *data);
    /* The reader has stopped, and must be freed. */
    void (*on_failed)(const char *reason, void *data);
    void *data;
};

struct core_backlog_reader *core_backlog_reader_new(struct myco_core *core, uint64_t septum,
    uint64_t writer, const struct myco_write_behind_options *options,
    const struct core_backlog_reader_events *events);
void core_backlog_reader_ack(struct core_backlog_reader *reader);
/* Starts reading every shard that may still have changes older than `since_ms` for the write-behind
 * writer. Returns whether there is such a shard. */
bool core_backlog_reader_read_older(struct core_backlog_reader *reader, uint64_t since_ms);
void core_backlog_reader_free(struct core_backlog_reader *reader);
void core_loaders_take(struct myco_core *core, struct myco_core *old);
void core_writers_take(struct myco_core *core, struct myco_core *old);
