/* Streams: durable, ordered logs of messages, which can be replayed and shared by consumer groups.
 * This header is included by mycorrizal.h. The rules in mycorrizal.h for threads, errors and
 * ownership also apply here. */
#include <mycorrizal.h> /* Comes before the guard, as mycorrizal.h includes this header in turn. */

#ifndef MYCORRIZAL_STREAMS_H
#define MYCORRIZAL_STREAMS_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Streams ─────────────────────────────────────────────────────────────────────────────────── */

/* An opaque handle for a stream. It is valid until the node closes. Do not free it. */
struct myco_stream;

/* Opens a stream. If it does not exist and `spec` is not NULL, the call creates it. A stream is a
 * durable septum whose entries are messages, and `spec` takes the same options, such as "replicas=2
 * ttl=7d size=4GiB entries=1000000 shards=4 level=disk".
 *
 * - The options `ttl`, `size` (default: 1GiB) and `entries` limit the age, total size and number of
 *   the retained messages. The oldest messages are deleted first.
 * - `shards` is the number of partitions (default: 1).
 * - The option `memory` limits how much of the stream the nodes hold themselves. Messages that do
 *   not fit within the `memory` limit are read from the object store. By default, the nodes hold
 *   all messages of the stream: the newest in memory, and the others on disk.
 * - With `eviction=none`, the limits on size and count delete no messages. Instead, a full stream
 *   rejects messages with MYCO_ENOSPC.
 * - With `keep=unread`, a message is deleted once all consumer groups and all readers (see
 *   myco_stream_commit_offset_async()) have processed it. A full stream rejects messages with
 *   MYCO_ENOSPC.
 * - With `keep=queue`, a message is deleted when a consumer group acknowledges it. With
 *   `keep=interest`, it is deleted when no consumer group needs it any more.
 * - `per_subject` limits the number of messages with the same subject.
 * - `subjects="orders.> invoices.*"` sets the stream's subjects, as myco_stream_set_subjects()
 *   does. If the subjects are rejected, no stream is created.
 *
 * Fails with MYCO_ENOTFOUND if `spec` is NULL and the stream does not exist. Fails with
 * MYCO_EEXISTS if the name belongs to a septum that is not a stream, or if `spec` requests another
 * number of partitions than the existing stream has. Options that are not in `spec` are not
 * compared. Fails with MYCO_EVERSION if any cluster member runs a version that is too old to
 * support this operation. This function blocks. If you call it on the event-loop thread, it fails
 * with MYCO_EBUSY. */
MYCO_API int myco_stream(struct myco *node, const char *name, const char *spec,
    struct myco_stream **stream, struct myco_err *err);

/* Receives the result of myco_stream_async(). On failure, `stream` is NULL, and `message` is valid
 * until the callback returns. */
typedef void (*myco_stream_cb)(
    struct myco_stream *stream, int status, const char *message, void *data);

/* Asynchronous form of myco_stream(). If `timeout_ms` is 0, the node's default timeout applies. May
 * be called from any thread. The callback runs once on the event-loop thread, unless the call
 * itself returns an error. */
MYCO_API int myco_stream_async(struct myco *node, const char *name, const char *spec,
    unsigned timeout_ms, myco_stream_cb cb, void *data);

/* Deletes a stream and its consumer groups, in the same way as myco_septum_delete(). To delete only
 * a group, use myco_stream_delete_group_async(). This function blocks. If you call it on the
 * event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_stream_delete(struct myco *node, const char *name, struct myco_err *err);

/* Asynchronous form of myco_stream_delete(). If `timeout_ms` is 0, the node's default timeout
 * applies. May be called from any thread. The callback runs once on the event-loop thread, unless
 * the call itself returns an error. */
MYCO_API int myco_stream_delete_async(
    struct myco *node, const char *name, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Sets the subjects whose messages a stream stores. The new list replaces the previous one.
 * `subjects` is a space-separated list such as "orders.> invoices.*.paid", or "" for none.
 * Afterwards, myco_publish() and related functions first append each matching message to the
 * stream, and then deliver it to subscribers.
 *
 * Fails with MYCO_EEXISTS if another stream already stores messages on any of the subjects. If
 * `timeout_ms` is 0, the node's default timeout applies. May be called from any thread. The
 * callback runs once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_stream_set_subjects_async(struct myco_stream *stream, const char *subjects,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_set_subjects_async(). */
MYCO_API int myco_stream_set_subjects(
    struct myco_stream *stream, const char *subjects, unsigned timeout_ms, struct myco_err *err);

/* The position of a message in a stream. */
struct myco_position {
    /* The partition, counted from 0. */
    uint32_t partition;
    /* The offset in the partition, starting at 1. Only a crash in diskless mode leaves a gap. */
    uint64_t offset;
};

/* Maximum length of a stream message's key or ID in bytes. It also applies to the subject, unless
 * the node has the option `long_subjects`. */
#define MYCO_STREAM_KEY_SIZE_MAX 255

/* ── Appending to a stream ───────────────────────────────────────────────────────────────────── */

/* The earlier messages that a new message replaces. */
enum myco_rollup {
    MYCO_ROLLUP_NONE,    /* No messages. */
    MYCO_ROLLUP_SUBJECT, /* The messages with the same subject in the partition. */
    MYCO_ROLLUP_ALL,     /* All messages of the partition. */
};

/* The header of an expiry marker: the empty message that a stream with the option `marker_ttl`
 * appends when the last message of a subject expires. Its value is that TTL in milliseconds. */
#define MYCO_EXPIRY_MARKER "Expiry-Marker"

/* Options for appending messages to a stream. */
struct myco_stream_publish_options {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Partition key. Messages with the same key go to the same partition. (default: the subject) */
    struct myco_slice key;
    /* Message ID for deduplication. If several messages have the same ID, the stream stores only
     * the first. The stream's option `dedupe` sets how long it remembers an ID. If a message has an
     * ID and the library cannot tell whether it was appended, the library retries the append
     * automatically. */
    struct myco_slice id;
    /* The headers of the message. To deliver the message to only one consumer group, set the header
     * "For-Group" to that group's name. */
    const struct myco_header *headers;
    /* The number of headers. */
    size_t header_count;
    /* Append the message only if the partition's next offset equals this value. 0 means no
     * condition. */
    uint64_t if_next;
    /* Timeout in milliseconds. 0 uses the node's default. */
    unsigned timeout_ms;
    /* Optional fencing token. It is copied. */
    struct myco_fence fence;
    /* A subject or pattern. If it is not NULL, the append fails with MYCO_ECONFLICT unless the
     * newest matching message of the partition has the offset `if_subject_last`. */
    const char *if_subject;
    /* The offset that `if_subject` expects. 0 expects that no message matches. */
    uint64_t if_subject_last;
    /* Atomically deletes up to 60,000 earlier messages. Requires the stream option `rollup=yes`. A
     * batch uses the subject of its first message. */
    enum myco_rollup rollup;
    /* If it is not empty, the append fails with MYCO_ECONFLICT unless the partition's last message
     * has this ID. */
    struct myco_slice if_last_id;
    /* The message is deleted after this many milliseconds, or earlier by the stream's own limits. 0
     * means no TTL. UINT64_MAX also exempts it from the stream's option `ttl`. Not for batches. */
    uint64_t ttl_ms;
};

/* Initialiser for `struct myco_stream_publish_options`. It sets the `size` field, and gives every
 * option its default. */
#define MYCO_STREAM_PUBLISH_OPTIONS_INIT MYCO_SIZED(struct myco_stream_publish_options)

/* Asynchronous form of myco_stream_publish(). `result->version` is the offset, and `result->count`
 * is the partition. If the status is MYCO_ECONFLICT, `result->version` is the partition's last
 * offset. If the status is MYCO_EFENCED, `result->version` is the current epoch, which is newer
 * than that of your fencing token. The call can fail immediately, without running the callback,
 * with MYCO_EINVAL, MYCO_ETOOBIG or MYCO_ECLOSED. May be called from any thread. The callback runs
 * once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_stream_publish_async(struct myco_stream *stream, const char *subject,
    struct myco_slice data, const struct myco_stream_publish_options *options, myco_result_cb cb,
    void *cb_data);

/* Appends a message to a stream. `options` may be NULL. If `position` is not NULL, it receives the
 * message's position. At the default durability level, `disk`, the call returns when the message is
 * on the disk of every in-sync replica. If the stream already has a message with the same ID, the
 * call returns the position of that message. For such a duplicate, the call succeeds even if your
 * fencing token has become stale since the first attempt.
 *
 * Fails with MYCO_ECONFLICT if `if_next` is not the next offset, and with MYCO_ENOSPC if the stream
 * is full and its options forbid deleting old messages. Fails with MYCO_EFENCED if the fencing
 * token is stale: see `struct myco_fence`. If the call fails with MYCO_EUNKNOWN, the message may
 * have been appended. Fails with MYCO_EVERSION if any cluster member runs a version that is too old
 * to support this operation. This function blocks. If you call it on the event-loop thread, it
 * fails with MYCO_EBUSY. */
MYCO_API int myco_stream_publish(struct myco_stream *stream, const char *subject,
    struct myco_slice data, const struct myco_stream_publish_options *options,
    struct myco_position *position, struct myco_err *err);

/* One message of an atomic batch. */
struct myco_stream_message {
    const char *subject;               /* The subject. */
    struct myco_slice data;            /* The payload. */
    const struct myco_header *headers; /* The headers of this message. */
    size_t header_count;               /* The number of headers. */
};

/* Maximum number of messages in one atomic batch. Their total size is limited to 8 MiB. */
#define MYCO_STREAM_PUBLISH_MAX 1024

/* Asynchronous form of myco_stream_publish_many(). `result->version` is the offset of the first
 * message, and `result->count` is the partition. May be called from any thread. The callback runs
 * once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_stream_publish_many_async(struct myco_stream *stream,
    const struct myco_stream_message *messages, size_t count,
    const struct myco_stream_publish_options *options, myco_result_cb cb, void *cb_data);

/* Appends `count` messages atomically, at consecutive offsets of one partition. `position` receives
 * the position of the first message. The key, ID, `if_next` and fencing token in `options` apply to
 * the whole batch. If you set no partition key, the subject of the first message is used as the
 * key. Each message has its own headers.
 *
 * The limit is MYCO_STREAM_PUBLISH_MAX messages, and the errors are the same as for
 * myco_stream_publish(). This function blocks. If you call it on the event-loop thread, it fails
 * with MYCO_EBUSY. */
MYCO_API int myco_stream_publish_many(struct myco_stream *stream,
    const struct myco_stream_message *messages, size_t count,
    const struct myco_stream_publish_options *options, struct myco_position *position,
    struct myco_err *err);

/* A message with a sequence number from its producer. */
struct myco_stream_sequenced_message {
    /* The sequence number. A producer's numbers must increase, and may have gaps. */
    uint64_t number;
    /* The subject. */
    const char *subject;
    /* Partition key. (default: the subject) */
    struct myco_slice key;
    /* The payload. */
    struct myco_slice data;
    /* The headers of this message. */
    const struct myco_header *headers;
    /* The number of headers. */
    size_t header_count;
};

/* Maximum messages per myco_stream_publish_sequenced_async() call. They may total 8 MiB. */
#define MYCO_STREAM_SEQUENCED_MAX 1023

/* Appends messages that their producer has numbered in sequence, so that duplicates can be
 * detected. Each message is stored only once, even if it is sent again much later. Each partition
 * records the highest sequence number that it has received from the producer. Each partition stores
 * the highest sequence number atomically with the messages. A message is skipped if its sequence
 * number is at or below the recorded number. `producer` is a name of 1 to 255 bytes. The producer's
 * recorded numbers are retained for as long as the stream exists.
 *
 * Set `after` to the sequence number up to which the producer has sent its messages in earlier
 * calls. After the call, every partition records `upto` as the producer's highest sequence number,
 * even if the partition received none of these messages. If `upto` is 0, it defaults to the
 * sequence number of the last message in this call. `result->version` is the lowest of the sequence
 * numbers that the partitions have recorded for the producer. The producer should next send the
 * messages whose sequence numbers are higher than `result->version`. If the library cannot tell
 * whether the messages were appended, it retries the call automatically.
 *
 * Fails with MYCO_ECONFLICT if the stream lacks some of the producer's messages with numbers up to
 * `after`, for example after a restore from a backup. Other errors are the same as for
 * myco_stream_publish(). If `timeout_ms` is 0, the node's default timeout applies. May be called
 * from any thread. The callback runs once on the event-loop thread, unless the call itself returns
 * an error. */
MYCO_API int myco_stream_publish_sequenced_async(struct myco_stream *stream, const char *producer,
    uint64_t after, uint64_t upto, const struct myco_stream_sequenced_message *messages,
    size_t count, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_publish_sequenced_async(). If `sequence` is not NULL, it receives
 * the sequence number after which the producer should continue. */
MYCO_API int myco_stream_publish_sequenced(struct myco_stream *stream, const char *producer,
    uint64_t after, uint64_t upto, const struct myco_stream_sequenced_message *messages,
    size_t count, unsigned timeout_ms, uint64_t *sequence, struct myco_err *err);

/* Reads the highest sequence number that each partition has recorded for a producer: see
 * myco_stream_publish_sequenced_async(). `result->value` is a MessagePack array with one entry per
 * `partition`, in which `number` is that sequence number (0 if there is none), and `version` is the
 * log position at which it was recorded. The messages up to `number` are backed up once
 * `persisted`, in the `shards` report of myco_inspect(), is at least `version`. If `timeout_ms` is
 * 0, the node's default timeout applies. May be called from any thread. The callback runs once on
 * the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_stream_producer_info_async(struct myco_stream *stream, const char *producer,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_producer_info_async(). If `info` is not NULL, it receives the
 * array, and the caller must release it with myco_value_release(). */
MYCO_API int myco_stream_producer_info(struct myco_stream *stream, const char *producer,
    unsigned timeout_ms, struct myco_value *info, struct myco_err *err);

/* Deletes the sequence numbers that myco_stream_publish_sequenced_async() recorded for a producer.
 * Call it when the producer is no longer used. Fails with MYCO_ENOTFOUND if any partition had no
 * number for the producer. If `timeout_ms` is 0, the node's default timeout applies. May be called
 * from any thread. The callback runs once on the event-loop thread, unless the call itself returns
 * an error. */
MYCO_API int myco_stream_delete_producer_async(struct myco_stream *stream, const char *producer,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_delete_producer_async(). */
MYCO_API int myco_stream_delete_producer(
    struct myco_stream *stream, const char *producer, unsigned timeout_ms, struct myco_err *err);

/* ── Reading and trimming a stream ───────────────────────────────────────────────────────────── */

/* Where reading starts. Messages that are no longer retained are skipped. */
enum myco_from {
    /* Start at the oldest retained message. */
    MYCO_FROM_START,
    /* Start at the next message that is appended. */
    MYCO_FROM_END,
    /* Start at the offset that is given in `at`. */
    MYCO_FROM_OFFSET,
    /* Start at the first message that was appended at or after the time `at`. `at` is a Unix time
     * in milliseconds. */
    MYCO_FROM_TIME,
};

/* A message that was read from a stream. Everything that it points to is valid until the callback
 * returns, or until a page from myco_fetch() or myco_stream_read() is released. */
struct myco_stream_record {
    /* The position of the message. */
    struct myco_position position;
    /* The subject, payload, headers and publisher. Read the headers with myco_msg_header(). */
    struct myco_msg msg;
    /* The partition key. */
    struct myco_slice key;
    /* The message ID, if there is one. */
    struct myco_slice id;
    /* Unix time of the append in milliseconds. It never decreases within a partition. */
    uint64_t time_ms;
    /* The number of this delivery attempt, if a consumer received the message. It starts at 1, and
     * increases with each failure. */
    uint32_t attempt;
};

/* A page of messages from a stream. */
struct myco_stream_page {
    int status;                             /* 0 on success, or a negative error code. */
    const char *message;                    /* The error message, if `status` is not 0. */
    const struct myco_stream_record *items; /* The messages. */
    size_t count;                           /* The number of messages. */
    uint64_t next; /* A read: the next offset. A fetch: how many messages were lost to retention. */
};

/* Receives a page of stream messages on the event-loop thread. `page` is valid only in the call. */
typedef void (*myco_stream_page_cb)(const struct myco_stream_page *page, void *data);

/* Reads messages of one partition in order, without a consumer group. The arguments `from` and `at`
 * select where reading starts. A page has at most `count` messages, and never more than 1,024
 * messages or 256 KiB. If there is no message yet, the call waits for up to `wait_ms` milliseconds,
 * but never longer than 10 s. May be called from any thread. The callback runs once on the
 * event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_stream_read_async(struct myco_stream *stream, uint32_t partition,
    enum myco_from from, uint64_t at, unsigned count, unsigned wait_ms, myco_stream_page_cb cb,
    void *data);

/* Blocking form of myco_stream_read_async(). If no message arrives within `wait_ms`, the page is
 * empty. To continue, pass MYCO_FROM_OFFSET and `page->next`. The caller must release `*page` with
 * myco_stream_page_release(). If you call it on the event-loop thread, it fails with MYCO_EBUSY. */
MYCO_API int myco_stream_read(struct myco_stream *stream, uint32_t partition, enum myco_from from,
    uint64_t at, unsigned count, unsigned wait_ms, struct myco_stream_page *page,
    struct myco_err *err);

/* Permanently deletes one message. The other messages keep their offsets. Fails with MYCO_ENOTFOUND
 * if the message does not exist. If `timeout_ms` is 0, the node's default timeout applies. May be
 * called from any thread. The callback runs once on the event-loop thread, unless the call itself
 * returns an error. */
MYCO_API int myco_stream_delete_message_async(struct myco_stream *stream,
    const struct myco_position *position, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_delete_message_async(). */
MYCO_API int myco_stream_delete_message(struct myco_stream *stream,
    const struct myco_position *position, unsigned timeout_ms, struct myco_err *err);

/* Permanently deletes all messages of a partition before the position `first`, even unread ones.
 * `result->version` is the partition's new first offset. The new first offset can be higher than
 * the offset in `first`, but is never beyond the end of the partition.
 *
 * If the call fails with MYCO_ETIMEDOUT, some of the messages may have been deleted. Fails with
 * MYCO_EVERSION if any cluster member runs a version that is too old to support this operation. If
 * `timeout_ms` is 0, the node's default timeout applies. May be called from any thread. The
 * callback runs once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_stream_trim_async(struct myco_stream *stream, const struct myco_position *first,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_trim_async(). If `offset` is not NULL, it receives the
 * partition's new first offset. */
MYCO_API int myco_stream_trim(struct myco_stream *stream, const struct myco_position *first,
    unsigned timeout_ms, uint64_t *offset, struct myco_err *err);

/* Durably records that the reader named `reader` has read a partition up to and including
 * `position`. If you use myco_stream_read_async() on a stream with keep=unread, call this function
 * to report how far you have read. The stream then retains the messages that the reader has not
 * read yet. If the reader does not exist, the call creates it. Offset 0 means that the reader has
 * read nothing. A reader's recorded position never moves backwards. In the result of
 * myco_stream_info_async(), the reader appears as a consumer group, whose field `floor` is the
 * reader's position. If `timeout_ms` is 0, the node's default timeout applies. May be called from
 * any thread. The callback runs once on the event-loop thread, unless the call itself returns an
 * error. */
MYCO_API int myco_stream_commit_offset_async(struct myco_stream *stream, const char *reader,
    const struct myco_position *position, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_commit_offset_async(). */
MYCO_API int myco_stream_commit_offset(struct myco_stream *stream, const char *reader,
    const struct myco_position *position, unsigned timeout_ms, struct myco_err *err);

/* Deletes a reader or consumer group from one partition. The partition then no longer retains
 * messages for that reader or group. Fails with MYCO_ENOTFOUND if the reader or group does not
 * exist. If `timeout_ms` is 0, the node's default timeout applies. May be called from any thread.
 * The callback runs once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_stream_delete_group_async(struct myco_stream *stream, const char *reader,
    uint32_t partition, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_delete_group_async(). */
MYCO_API int myco_stream_delete_group(struct myco_stream *stream, const char *reader,
    uint32_t partition, unsigned timeout_ms, struct myco_err *err);

/* Returns the number of partitions of a stream. */
MYCO_API uint32_t myco_stream_partitions(const struct myco_stream *stream);

/* Describes a stream and its consumer groups. `result->value` is a MessagePack array with one entry
 * per partition. An entry has these fields:
 *
 * - `partition`: the partition's number.
 * - `first` and `last`: the offsets of the partition's oldest and newest messages.
 * - `messages`: the number of messages.
 * - `trimmed`: the offset up to which limits and trimming have deleted messages.
 * - `first_ms`: the time at which the partition's oldest message was appended.
 * - `bytes`: the size of the partition's messages on the nodes, in memory or on disk.
 * - `files` and `file_bytes`: the number and the total size of the segment files that each replica
 *   has.
 * - `stored` and `segments`: how much of the partition is only in the object store, in bytes and in
 *   segments (stored objects).
 * - `asked`: the number of reads that are waiting for messages.
 * - `groups`: the consumer groups that read the partition.
 *
 * Each consumer group has these fields:
 *
 * - `name` and `members`: the group's name, and the names of the nodes on which its consumers run.
 * - `floor`: the offset up to which the group has finished processing every message.
 * - `lag`: the number of messages that the group has not finished processing.
 * - `reached`: the highest offset that the group has delivered or skipped.
 * - `owner` and `filter`: the options of those names, or 0 and an empty string.
 * - `open` and `retried`: the number of unfinished messages up to `reached`, and how many of them
 *   have been delivered more than once.
 * - `given`: the number of messages that have been delivered but not yet acknowledged.
 * - `waiting`: the number of messages that are waiting to be redelivered.
 * - `delayed`: the number of messages whose retry delay has not elapsed.
 * - `held`: the number of messages that must wait for an earlier message, because the group
 *   delivers in order.
 * - `dead`: the number of dead letters, which are messages that failed on every attempt.
 * - `failures`: the number of failed delivery attempts. The count restarts when another node takes
 *   over the group.
 *
 * If `timeout_ms` is 0, the node's default timeout applies. May be called from any thread. The
 * callback runs once on the event-loop thread, unless the call itself returns an error. */
MYCO_API int myco_stream_info_async(
    struct myco_stream *stream, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_info_async(). If `info` is not NULL, it receives the array, and
 * the caller must release it with myco_value_release(). */
MYCO_API int myco_stream_info(
    struct myco_stream *stream, unsigned timeout_ms, struct myco_value *info, struct myco_err *err);

/* ── Selecting messages by subject ─────────────────────────────────────────────────────────────── */

/* Selects messages of one partition. The first query with a filter builds the partition's subject
 * index, which reads every message once. Queries fail with MYCO_EVERSION until all cluster members
 * support the feature `subject_index`. */
struct myco_stream_query {
    /* Size of this struct, set by the initialiser. */
    size_t size;
    /* Space-separated subject patterns, at most 4,095 bytes in total. (default: all subjects) */
    const char *filter;
    /* The lowest offset to select. 0 means no limit. */
    uint64_t first;
    /* The highest offset to select. 0 means no limit. */
    uint64_t last;
    /* Of the messages up to this offset, select only the newest of each subject. Pass the
     * partition's last offset to get the current state, followed by every later message. */
    uint64_t latest_at;
    /* Leave out this many of the newest matching messages. */
    uint64_t keep;
    /* The partition, counted from 0. */
    uint32_t partition;
    /* Maximum number of messages in a page. (default and maximum: 1,024) */
    unsigned count;
    /* How long myco_stream_select_async() waits for a match, in milliseconds (at most 10 s). */
    unsigned wait_ms;
    /* Timeout in milliseconds. 0 uses the node's default. */
    unsigned timeout_ms;
    /* Makes myco_stream_select_async() read from the newest message to the oldest. */
    bool reverse;
};

/* Initialiser for `struct myco_stream_query`. It sets the `size` field, and selects all
 * messages. */
#define MYCO_STREAM_QUERY_INIT MYCO_SIZED(struct myco_stream_query)

/* Reads a page of the selected messages. To continue, pass `page->next` as `first`. With `reverse`,
 * pass it as `last`, until it is 0. `query` is copied, and may be NULL. May be called from any
 * thread. The callback runs once on the event-loop thread, unless the call itself returns an
 * error. */
MYCO_API int myco_stream_select_async(struct myco_stream *stream,
    const struct myco_stream_query *query, myco_stream_page_cb cb, void *data);

/* Blocking form of myco_stream_select_async(). Release `*page` with myco_stream_page_release(). */
MYCO_API int myco_stream_select(struct myco_stream *stream, const struct myco_stream_query *query,
    struct myco_stream_page *page, struct myco_err *err);

/* Counts the selected messages without reading them. `result->count` is their number. `query` is
 * copied, and may be NULL. May be called from any thread. The callback runs once on the event-loop
 * thread, unless the call itself returns an error. */
MYCO_API int myco_stream_count_async(struct myco_stream *stream,
    const struct myco_stream_query *query, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_count_async(). If `count` is not NULL, it receives the number of
 * messages. */
MYCO_API int myco_stream_count(struct myco_stream *stream, const struct myco_stream_query *query,
    uint64_t *count, struct myco_err *err);

/* Lists the subjects of a page of the selected messages. Set `latest_at` to get each subject once.
 * `result->value` is a MessagePack map from each subject to its number of messages in the
 * partition. To continue, pass `result->version` as `first`, until it is 0. `result->count` is the
 * number of subjects in the whole partition. `query` is copied, and may be NULL. May be called from
 * any thread. The callback runs once on the event-loop thread, unless the call itself returns an
 * error. */
MYCO_API int myco_stream_count_subjects_async(struct myco_stream *stream,
    const struct myco_stream_query *query, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_count_subjects_async(). If `subjects` is not NULL, it receives
 * the map, and the caller must release it with myco_value_release(). To continue, pass
 * `subjects->version` as `first`, until it is 0. If `count` is not NULL, it receives the number
 * of subjects in the whole partition. */
MYCO_API int myco_stream_count_subjects(struct myco_stream *stream,
    const struct myco_stream_query *query, struct myco_value *subjects, uint64_t *count,
    struct myco_err *err);

/* Permanently deletes the selected messages. `result->count` is their number. A large purge takes
 * several steps, each with its own timeout, so a call that fails may have deleted some messages.
 * `query` is copied, and must not set `latest_at`, `count` or `reverse`. May be called from any
 * thread. The callback runs once on the event-loop thread, unless the call itself returns an
 * error. */
MYCO_API int myco_stream_purge_async(struct myco_stream *stream,
    const struct myco_stream_query *query, myco_result_cb cb, void *data);

/* Blocking form of myco_stream_purge_async(). If `count` is not NULL, it receives the number of
 * deleted messages. */
MYCO_API int myco_stream_purge(struct myco_stream *stream, const struct myco_stream_query *query,
    uint64_t *count, struct myco_err *err);

#ifdef __cplusplus
}
#endif

#endif
