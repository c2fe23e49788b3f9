/* Requests that select messages by subject: SELECT, COUNT, SUBJECTS and PURGE. Each is its verb,
 * followed by an encoded struct core_query. query.c serves them, and query_client.c sends them. */
#pragma once

#include "core/stream/stream.h"

struct core_parked_request;

struct core_query;

/* ── query.c ── */

/* Decodes a query, whose filter then points into `in`. Returns false if it is malformed. */
bool core_query_read(struct myco_reader *in, struct core_query *query);
/* Writes the reply to a READ or SELECT: u64 next offset, then a page of messages. Sets
 * `*message_count`, which is 0 while a segment with the messages is still being loaded. */
int core_query_write_page(
    struct core_parked_request *request, struct myco_buf *out, uint32_t *message_count);
/* Serves COUNT or SUBJECTS. */
int core_query_serve_counts(struct core_partition *partition, enum core_stream_verb verb,
    const struct core_query *query, const struct core_token *token);
/* Purges as many messages as fit into one log record. In the reply, `count` is the number removed,
 * `version` the last offset to purge, and `value` the u64 offset to continue at, or 0. */
int core_query_purge(
    struct core_partition *partition, const struct core_query *query, struct core_token *token);
