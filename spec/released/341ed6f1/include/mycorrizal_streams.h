/* Cytoplasm's streams: messages that last, numbered, read again, and shared by groups of consumers.
 * A part of <mycorrizal.h>, which includes it: the same rules hold. */
#include <mycorrizal.h> /* includes this one at its place */

#ifndef MYCORRIZAL_STREAMS_H
#define MYCORRIZAL_STREAMS_H

#ifdef __cplusplus
extern "C" {
#endif

/* ── Cytoplasm: streams ──────────────────────────────────────────────────────────────────────── */

struct myco_stream; /* a handle; lives until the node closes */

/* Opens a stream, creating it when `spec` is given and it is absent. A stream is a durable septum
 * whose entries are messages, and takes its options (`pulse septum NAME` shows all): "replicas=2
 * ttl=7d size=4GiB entries=1000000 hyphae=4 level=disk". ttl, size (default 1GiB) and entries say
 * what is kept, the newest; hyphae is the number of partitions (default 1); memory how much of it
 * stays on the nodes: older messages lie in the object store, and are read from there (default: all
 * stays). Two kinds drop nothing by themselves, and refuse when they are full (ENOSPC):
 * eviction=none, until somebody trims it; and keep=unread, where messages go once all readers have
 * them: groups of consumers, and those who say myco_stream_reached(). NULL: it must exist (ENOTFOUND). EEXISTS: it exists as something else. EVERSION: a member
 * is of a version before streams. */
MYCO_API int myco_stream(struct myco *node, const char *name, const char *spec,
    struct myco_stream **stream, struct myco_err *err);
/* Asynchronous; stream is NULL when it failed. */
typedef void (*myco_stream_cb)(
    struct myco_stream *stream, int status, const char *message, void *data);
MYCO_API int myco_stream_async(struct myco *node, const char *name, const char *spec,
    unsigned timeout_ms, myco_stream_cb cb, void *data);

/* As myco_septum_delete(). Its groups go with it; one alone: myco_stream_forget_async(). */
MYCO_API int myco_stream_delete(struct myco *node, const char *name, struct myco_err *err);
MYCO_API int myco_stream_delete_async(
    struct myco *node, const char *name, unsigned timeout_ms, myco_result_cb cb, void *data);

/* Binds subjects to the stream, in place of all that it had: "orders.> invoices.*.paid", "" for
 * none. What is published there from then on, by myco_publish() and its like, goes into the stream,
 * and then to those who subscribe. EEXISTS: another stream keeps some of them. */
MYCO_API int myco_stream_subjects_async(struct myco_stream *stream, const char *subjects,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Where a message lies. Offsets of a partition are 1, 2, 3, … without a gap. */
struct myco_position {
    uint32_t partition;
    uint64_t offset;
};

#define MYCO_STREAM_TEXT_MAX 255 /* bytes of a subject, a key, an id */

struct myco_stream_publish_options {
    size_t size;           /* sizeof(struct myco_stream_publish_options) */
    struct myco_slice key; /* messages of one key are in one partition; empty: the subject */
    struct myco_slice id;  /* of this message: with it, it is kept once, however often it is
                              sent within the stream's `dedupe`; then an unclear end is tried
                              again by itself */
    const struct myco_header *headers; /* with "For-Group" other groups are passed over */
    size_t header_count;
    uint64_t if_next;        /* only if it gets this offset; 0: no condition */
    unsigned timeout_ms;     /* 0: the node's default */
    struct myco_fence fence; /* name NULL: none; copied */
};
#define MYCO_STREAM_PUBLISH_OPTIONS_INIT MYCO_SIZED(struct myco_stream_publish_options)
/* Appends a message. It is acknowledged as the stream's level says: at `disk`, the default, once it
 * is on the disk of every in-sync replica. The result has the offset as version, and the partition
 * as count. ECONFLICT: if_next is not the next one (version: the last offset); ENOSPC: the stream
 * is full, and refuses (eviction=none); EUNKNOWN: it may have happened. With a fence: EFENCED
 * (version: the newer epoch) once the partition was shown a newer epoch of that name, or the
 * cluster agreed on one; a partition keeps epochs as a hypha does (see struct myco_fence), as
 * durably as its messages. A message that is there already, by its id, is answered with its place
 * all the same. EVERSION: a member is of a version before fences of streams. Errors returned at
 * once: EINVAL, ETOOBIG, ECLOSED; then the callback does not run. options NULL: the defaults. */
MYCO_API int myco_stream_publish_async(struct myco_stream *stream, const char *subject,
    struct myco_slice data, const struct myco_stream_publish_options *options, myco_result_cb cb,
    void *cb_data);
/* The waiting twin; position may be NULL. Not from a callback: EBUSY. */
MYCO_API int myco_stream_publish(struct myco_stream *stream, const char *subject,
    struct myco_slice data, const struct myco_stream_publish_options *options,
    struct myco_position *position, struct myco_err *err);

struct myco_stream_message {
    const char *subject;
    struct myco_slice data;
    const struct myco_header *headers;
    size_t header_count;
};
#define MYCO_STREAM_PUBLISH_MAX 1024 /* messages at once; together at most 8 MiB */
/* Appends several messages, all or none, with one commit and one answer: they lie one behind the
 * other in one partition, and the result has the place of the first. The options are those of all:
 * the key (empty: the first one's subject), one id, if_next, a fence; headers are each message's
 * own. Errors as above; EVERSION: a member is of a version before this. */
MYCO_API int myco_stream_publish_many_async(struct myco_stream *stream,
    const struct myco_stream_message *messages, size_t count,
    const struct myco_stream_publish_options *options, myco_result_cb cb, void *cb_data);
MYCO_API int myco_stream_publish_many(struct myco_stream *stream,
    const struct myco_stream_message *messages, size_t count,
    const struct myco_stream_publish_options *options, struct myco_position *position,
    struct myco_err *err);

/* A message that its producer numbered: the numbers of a producer rise, with gaps or without. */
struct myco_stream_numbered {
    uint64_t number;
    const char *subject;
    struct myco_slice key, data; /* key empty: the subject */
    const struct myco_header *headers;
    size_t header_count;
};
#define MYCO_STREAM_NUMBERED_MAX 1023 /* messages at once; together at most 8 MiB */
/* Appends messages of a producer, each once, however often and however late they are sent: each
 * partition keeps the number of the last one that it has, the producer's mark, in the same log
 * record as the messages, and leaves out what is not above it. `after` is the number up to which all
 * were sent before: ECONFLICT when some of them are missing, since a cluster that came back from a
 * backup may have less than it had. `upto` (0: that of the last message) is where the mark is then,
 * in all partitions, also in those that none of these messages belongs to. The result's version is
 * the lowest mark: behind it the producer goes on. An end that is not clear is tried again by
 * itself. producer: 1 to 255 bytes; its marks are kept as long as the stream. Other errors as above;
 * EVERSION: a member is of a version before this. */
MYCO_API int myco_stream_carry_async(struct myco_stream *stream, const char *producer,
    uint64_t after, uint64_t upto, const struct myco_stream_numbered *messages, size_t count,
    unsigned timeout_ms, myco_result_cb cb, void *data);
/* The marks of a producer, as MessagePack: for each partition {partition, number, version}; number
 * 0: it has none. The version is that of the log record in which the mark came: what
 * myco_inspect_async() calls `persisted` of that hypha, is compared with it. */
MYCO_API int myco_stream_marks_async(struct myco_stream *stream, const char *producer,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Forgets them, of a producer that does not come again. ENOTFOUND: some partition had none. */
MYCO_API int myco_stream_unmark_async(struct myco_stream *stream, const char *producer,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* Where to begin: OFFSET: at `at`; TIME: at the first that is not older than `at`, in ms since
 * 1970. What is not kept any more is left out. */
enum myco_from { MYCO_FROM_START, MYCO_FROM_END, MYCO_FROM_OFFSET, MYCO_FROM_TIME };

/* A message of a stream; everything it points to is lent until the callback returns. */
struct myco_kept {
    struct myco_position position;
    struct myco_msg
        msg; /* subject, data, headers, publisher; read headers with myco_msg_header() */
    struct myco_slice key, id;
    uint64_t time_ms; /* since 1970, when it was appended; never goes back */
    uint32_t attempt; /* of a consumer: 1, then one more for each that failed */
};

struct myco_kept_page {
    int status;
    const char *message;
    const struct myco_kept *items; /* lent until the callback returns */
    size_t count;
    uint64_t next; /* the offset to go on from */
};
typedef void (*myco_kept_cb)(const struct myco_kept_page *page, void *data);
/* Reads messages of one partition, as they were appended, without a consumer: at most `count`
 * (1,024) and 256 KiB; waits up to wait_ms (10 s at most) for the first. */
MYCO_API int myco_stream_read_async(struct myco_stream *stream, uint32_t partition,
    enum myco_from from, uint64_t at, unsigned count, unsigned wait_ms, myco_kept_cb cb,
    void *data);
/* Takes one message out, for good; the others keep their offsets. ENOTFOUND. */
MYCO_API int myco_stream_drop_async(struct myco_stream *stream,
    const struct myco_position *position, unsigned timeout_ms, myco_result_cb cb, void *data);
/* All messages of a partition before `first` go, for good, whoever has not read them. The result's
 * version is the offset where the partition begins then: it may be beyond, and is never behind its
 * end. ETIMEDOUT: some went. EVERSION: a member is of a version before this. */
MYCO_API int myco_stream_trim_async(struct myco_stream *stream, const struct myco_position *first,
    unsigned timeout_ms, myco_result_cb cb, void *data);
/* Says that a reader has all messages of a partition up to this one, and keeps that as durably as
 * the messages: myco_stream_look_async() shows it as the floor of a group. So who reads by
 * myco_stream_read_async() counts in a stream with keep=unread. A reader that is new is made;
 * offset 0: it has none. It never goes back. */
MYCO_API int myco_stream_reached_async(struct myco_stream *stream, const char *reader,
    const struct myco_position *position, unsigned timeout_ms, myco_result_cb cb, void *data);
/* A reader, or a group of consumers, that does not come again is forgotten in one partition, and
 * holds nothing back there. ENOTFOUND. */
MYCO_API int myco_stream_forget_async(struct myco_stream *stream, const char *reader,
    uint32_t partition, unsigned timeout_ms, myco_result_cb cb, void *data);
/* The number of partitions. */
MYCO_API uint32_t myco_stream_partitions(const struct myco_stream *stream);
/* The result's value is MessagePack: for each partition {partition, first, last, bytes, groups =
 * [{name, floor, lag, given, waiting, held, dead, failures, members = {names of nodes}}]}. */
MYCO_API int myco_stream_look_async(
    struct myco_stream *stream, unsigned timeout_ms, myco_result_cb cb, void *data);

/* ── Consumers ── */

/* What order a group keeps. KEY: messages of one key one after the other, the next when the one
 * before is settled. ALL: so with all messages of a partition. */
enum myco_order { MYCO_ORDERED_NOT, MYCO_ORDERED_BY_KEY, MYCO_ORDERED_ALL };

struct myco_consume_options {
    size_t size;         /* sizeof(struct myco_consume_options) */
    enum myco_from from; /* where a group begins that is new */
    uint64_t at;
    const char *filter;       /* of subjects, "orders.*.created"; NULL: all */
    const char *dead_letters; /* the stream where messages go that failed too often; made when it
                                 is absent; NULL: they are given up, and said in the log */
    enum myco_order order;
    unsigned attempts;       /* so often a message is given; 0: no limit */
    unsigned ack_ms;         /* who has not settled a message by then has failed; 0: 30 s */
    unsigned backoff_ms;     /* from a failure to the next attempt, doubling; 0: 1 s */
    unsigned backoff_ms_max; /* 0: 1 min */
    unsigned in_flight;      /* messages that this consumer has at once; 0: 256; at least one of
                                each partition */
    unsigned pending;        /* of the group in one partition: given, waiting for another attempt,
                                or held by the order; 0: 1,024 */
    unsigned idle_ms;        /* the group is forgotten when nobody asked for so long; 0: never,
                                or 5 min of one without a name */
};
#define MYCO_CONSUME_OPTIONS_INIT MYCO_SIZED(struct myco_consume_options)

struct myco_consumer;
typedef void (*myco_consume_cb)(const struct myco_kept *msg, void *data);
/* Becomes a member of the group `name` (NULL: one of its own, that ends with it). Every message
 * goes to one member of each group, and again, to any, until one has settled it: at least once.
 * What is settled is as durable as the messages. Options count for the whole group, as the last who
 * came says. The callback gets messages on the loop's thread, and says myco_ack() then or later,
 * from any thread. Returns when the group exists in all partitions: what is appended from now on is
 * seen. cb NULL: nothing comes by itself, see myco_fetch(). */
MYCO_API int myco_consume(struct myco_stream *stream, const char *name,
    const struct myco_consume_options *options, myco_consume_cb cb, void *data,
    struct myco_consumer **consumer, struct myco_err *err);
/* The consumer is given at once, to be closed in any case; `ready` runs when the group exists. */
MYCO_API int myco_consume_async(struct myco_stream *stream, const char *name,
    const struct myco_consume_options *options, myco_consume_cb cb, void *data,
    myco_result_cb ready, void *ready_data, struct myco_consumer **consumer, struct myco_err *err);
/* Of a consumer without a callback: up to `count` messages (1,024) of all partitions, as many as
 * there are now; when there are none it waits up to wait_ms for the first. An empty page: none
 * came. They are to be settled as any others, within the group's ack_ms from now on. One fetch at a
 * time: EBUSY. The callback runs once, on the loop's thread; ECLOSED: the consumer was closed. */
MYCO_API int myco_fetch_async(
    struct myco_consumer *consumer, unsigned count, unsigned wait_ms, myco_kept_cb cb, void *data);
/* The waiting twin gives the page: release it. Not from a callback: EBUSY. */
MYCO_API int myco_fetch(struct myco_consumer *consumer, unsigned count, unsigned wait_ms,
    struct myco_kept_page *page, struct myco_err *err);
MYCO_API void myco_kept_page_release(struct myco_kept_page *page);
/* Done with. Sent with others, and again until it is committed. */
MYCO_API int myco_ack(struct myco_consumer *consumer, const struct myco_position *position);
#define MYCO_AGAIN_LATER UINT32_MAX /* as after_ms: by the group's back-off */
/* It failed: again after `after_ms`, here or elsewhere. reason: for people, at most 127 bytes. */
MYCO_API int myco_nack(struct myco_consumer *consumer, const struct myco_position *position,
    unsigned after_ms, const char *reason);
/* It takes longer: its ack_ms begin anew. */
MYCO_API int myco_working(struct myco_consumer *consumer, const struct myco_position *position);
/* It was not begun: others get it at once, as if it had not been given. A consumer with a callback
 * asks for no more until it settled another one, or its ack_ms are over. */
MYCO_API int myco_put_back(struct myco_consumer *consumer, const struct myco_position *position);
/* Leaves the group: what is not settled goes to others at once. Takes the consumer; no callback
 * runs after `done` did (NULL: after this returned, when called on the loop thread). */
MYCO_API void myco_consumer_close(
    struct myco_consumer *consumer, void (*done)(void *data), void *data);

#ifdef __cplusplus
}
#endif
#endif
