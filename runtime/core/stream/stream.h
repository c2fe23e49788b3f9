/* Streams that last. A stream is a durable septum whose entries are messages: its hyphae are the
 * partitions, each with a primary and in-sync copies, and so all that hyphae have (journals,
 * recovery, snapshots, uploads, restores, moves) holds for streams.
 *
 *     key            value
 *     'm' offset     a message (stream/entry.h); offsets are assigned as 1, 2, 3, …
 *     'h'            u64: the first offset that is kept, once something was dropped
 *     'e'            u64: the highest offset that was the newest when its message was deleted
 *     'g', 'c' …     the state of a consumer group (core/stream/group_store.h)
 *     's'            u64: the messages up to this offset are in segments (core/stream/segments.h)
 *     't' offset     the record of a segment (stream/segment.h)
 *     'r' offset     a tombstone: messages that were removed from segments (core/stream/removal.c)
 *     'x' offset     when that message expires (core/stream/deadlines.h)
 *     'i' offset     the ID of a removed message (core/stream/removed_ids.h)
 *     'p' producer   u64, its mark: the number of its last message (core/serve/producer_marks.h)
 *
 *     partition.c           a partition as numbers
 *     rebuild_index.c       rebuilds those numbers from the table, in steps
 *     append.c              messages appended, once where their producer numbered them
 *     retention.c           drops the oldest messages
 *     removal.c             removes single messages
 *     release.c             finds those that the options no longer retain
 *     indexing.c, query.c   the subject index; reads, counts and purges by subject
 *     deduplication.c       ids of messages, so that each is kept once
 *     segments.h            older messages, in files and in the object store
 *     consumer_groups.c     groups at the primary of a partition: what is written, what is answered
 *     requests.c            requests of streams at a primary: answered now, or parked
 *     stream.c              streams as this node asks for them: made, appended to, read, inspected
 *     producer_sequences.c  messages that a producer numbered, sent to their partitions
 *     subject_bindings.c    what is published where is kept in which stream
 *     consume.c             a consumer of this node: asks all partitions, hands over, settles
 *     fetch.c               one that gets messages only when it asks */
#ifndef MYCO_CORE_STREAM_STREAM_H
#define MYCO_CORE_STREAM_STREAM_H

#include <string.h>

#include "base/hash.h"
#include "core/internal.h"
#include "core/serve/serve.h"
#include "core/stream/deduplication.h"
#include "core/stream/group_store.h"
#include "core/stream/storage_state.h"
#include "core/stream/wakeups.h"
#include "stream/entry.h"

struct core_streams {
    struct myco_list consumers;
    struct core_node_storage storage;
    struct myco_trie *bound; /* pattern → septum: what is kept in streams; NULL: nothing */
    uint32_t bound_count;    /* The trie covers this many of the first septa, */
    uint64_t bound_last;     /* up to the one with this ID. */
    bool bound_stale;
    struct myco_deferred due;
    struct myco_map retired_indexes; /* indexing.c frees them in steps. */
    struct myco_deferred shrink;
    bool stopped;
    struct myco_map last_appends; /* append_order.c: the newest unfinished one of each partition. */
    uint64_t appends;
};

/* ── subject_bindings.c ── */

void core_bound_changed(struct myco_core *core, const struct myco_septum_record *septum);
void core_bound_close(struct myco_core *core);
/* The stream that keeps what is published there; 0: none. */
uint64_t core_bound_to(struct myco_core *core, struct myco_slice subject);
/* Into its stream, then to those who subscribe; false: no stream keeps it, and nothing happened. */
bool core_keep(struct myco_core *core, struct myco_publishing *publishing);

/* ── partition.c ── of a stream's partition; nothing else has them */

void core_part_committed(struct core_hypha *copy, const struct myco_write *write);
void core_part_tick(struct core_hypha *copy); /* now and then: drops what is too old or too much */
void core_part_free(struct core_hypha *copy); /* what was counted does not hold any more */

/* ── requests.c ── */

/* What is asked of a partition, `value` by the verbs below; *given: parked. */
int core_serve_stream(struct core_hypha *copy, struct myco_slice key, struct myco_slice value,
    const struct myco_fence *fence, const struct core_token *token, struct core_asked **given);
void core_asked_forget(struct core_asked *asked);

#define CORE_FETCH_COUNT_MAX 1024u
#define CORE_FETCH_SIZE_MAX  (256u * 1024)         /* of a page; a larger message goes alone */
#define CORE_FETCH_WAIT_MS   10000u                /* a question is parked so long at most */
#define CORE_GROUPS_MAX      4096u                 /* of a partition */
#define CORE_NUMBERED_MAX    (MYCO_GROUP_MAX - 1u) /* messages at once, and the mark */

/* What is asked of a partition: the first byte of a REQUEST's value. */
enum core_verb {
    CORE_VERB_APPEND =
        1, /* u64 publisher, u64 if_next, slice subject, slice id, slice headers, the data */
    CORE_VERB_READ,   /* u8 from, u64 at, u32 count, u32 wait_ms */
    CORE_VERB_FETCH,  /* str group, u64 member, u8 from, u64 at, u32 count, u32 wait_ms, options,
                         u32 question (feature questions), optional u8 1 (feature subject_index):
                         the reply starts with u64 missed. count 0: only makes the group */
    CORE_VERB_SETTLE, /* str group, u64 member, then of each: u64 offset, u8 verdict, u32
                         after_ms, str reason */
    CORE_VERB_LEAVE,  /* str group, u64 member, u8 forget; if relayed, u32 unanswered question;
                         after that, optional u64 owner */
    CORE_VERB_LOOK, /* optional str group → MessagePack: the partition, and all groups or that one */
    CORE_VERB_DROP, /* u64 offset: one message, for good */
    /* feature readers: */
    CORE_VERB_TRIM, /* u64 offset: those before it → version: where the stream begins; u8 more */
    CORE_VERB_APPEND_MANY, /* u64 publisher, u64 if_next, slice id, u32 count, of each: slice
                              subject, slice headers, slice data */
    CORE_VERB_REACH,       /* str group, u64 offset: it has all up to there; optional u8 is_ack
                              (feature subject_index): the group must exist */
    /* feature producers: */
    CORE_VERB_APPEND_NUMBERED, /* u64 publisher, slice producer, u64 after, u64 upto, u32 count, of
                                  each: u64 number, slice subject, slice key, slice headers, slice
                                  data → version: the mark */
    CORE_VERB_MARK,            /* slice producer → MessagePack: its mark */
    CORE_VERB_UNMARK,          /* slice producer: it does not come again */
    /* feature subject_index: */
    CORE_VERB_APPEND_WITH, /* u8 rollup, slice if_subject, u64 if_subject_last, slice if_last_id,
                              u64 ttl_ms, then an APPEND or APPEND_MANY */
    CORE_VERB_SELECT,      /* For these four, see core/stream/query.h. */
    CORE_VERB_COUNT,
    CORE_VERB_SUBJECTS,
    CORE_VERB_PURGE,
    CORE_VERB_IN_ORDER, /* u64 previous, u64 number, then an append: core/stream/append_order.h */
    CORE_VERB_SEEK,     /* str group, u64 offset */
    CORE_VERB_APPEND_BATCH /* u64 publisher, u64 if_next, u32 count, items: see append_batch.c */
};

enum core_verdict { CORE_SETTLE_ACK, CORE_SETTLE_NACK, CORE_SETTLE_WORKING, CORE_SETTLE_RETURN };

struct core_part {
    struct core_hypha *copy;
    uint64_t first, last; /* kept and committed; first = last + 1: none */
    uint64_t next, epoch; /* what the next message gets, as long as this node leads in `epoch` */
    struct myco_offsets live;     /* The committed messages, in the table or in segments. */
    struct myco_offsets removing; /* Messages whose removal this primary has put into the log. */
    struct core_part_growth {
        uintptr_t total;            /* Bytes that appends added, less those they freed. It wraps. */
        struct myco_offsets before; /* Uncommitted appends. The value is `total` before each. */
    } growth;
    struct core_index {
        struct myco_subject_index *subjects; /* NULL unless it is needed. */
        uint64_t cursor;                     /* Where building continues, or 0. */
        uint64_t last;                       /* The partition's `last` at the previous step. */
        uint64_t used_ms;
        struct myco_deferred step;
    } index;
    struct core_release {
        struct myco_offsets acknowledged, review;
        uint64_t per_subject; /* The options that the review applies. */
        bool interest;
    } release;
    struct core_deadlines {
        struct myco_offsets by_offset, by_time;
        uint64_t ageless;   /* The remaining messages up to this offset never expire. */
        uint64_t oldest_ms; /* No message after `ageless` is older. */
        struct myco_timer timer;
    } deadlines;
    uint64_t
        evicting; /* As `dropping`, for messages that appends push over the option `entries`. */
    struct core_wakeups wakeups;
    struct myco_map groups_by_name; /* By hash. */
    struct myco_map undecided; /* node → the lowest number of its appends that may be undecided */
    struct core_ids ids;
    struct core_removed_ids {
        struct myco_offsets offsets; /* The value of each is its size in the table. */
        uint64_t bytes;              /* The sum of those sizes. */
        uint64_t pruned;             /* This primary has logged their deletion up to this offset. */
        struct myco_offsets saved;   /* The messages whose IDs this node has logged in `epoch`. */
        uint64_t epoch;
    } removed_ids;
    struct core_recount *recount;   /* While it is set, the other fields are incomplete. */
    struct myco_map names;          /* hash → name, owned: the groups that the table has */
    uint64_t dropping;              /* the first that is kept once what was written is committed */
    struct myco_list groups, asked; /* of the primary */
    struct core_storage storage;
    struct core_oldest {
        uint64_t offset, time_ms; /* Valid while `offset` is the partition's `first`. */
        uint64_t awaited_ms;      /* Since when a LOOK has been waiting for the disk, or 0. */
    } oldest;
    struct core_retention {
        uint64_t count, bytes; /* Committed since the last pass. */
        uint64_t next;         /* The partition's `next` at the last pass that dropped messages. */
        bool due, behind;      /* behind: the last pass left messages that should be dropped. */
    } retention;
    uint32_t group_count, asked_count;
    bool due;              /* something was committed, or is to be written */
    bool unreadable_group; /* The stored state of a consumer group is malformed. */
};

/* A consumer group at the primary. */
struct core_group {
    struct myco_list link, members;
    struct myco_list fetches, commits; /* Its parked requests, by what they wait for. */
    struct myco_map members_by_id, fetches_by_member;
    struct core_waiter waiter;
    uint32_t waiting; /* members that wait for messages */
    struct core_part *part;
    struct myco_group *machine;
    struct core_group_store store;
    struct myco_timer timer; /* Runs until its next redelivery, if that is near. */
    uint64_t writing;        /* the number of the change that is on its way into the log; 0: none */
    uint64_t writing_at;     /* its offset in the log */
    uint64_t floor, floor_writing; /* settled up to there: committed, and in that change */
    uint64_t burying;              /* the dead message that is being put aside; 0: none */
    uint64_t asked_ms;             /* last */
    uint64_t failures;             /* that were counted */
    uint64_t missed; /* Unacknowledged messages that retention has dropped since the last tick. */
    uint64_t unreported; /* The same, since the last reply to a fetch that counted them. */
    char name[MYCO_STATE_NAME_MAX + 1];
};

/* See struct myco_stream_query. */
struct core_query {
    struct myco_slice filter;
    uint64_t first, last, latest_at, keep;
    uint32_t count, wait_ms;
    bool reverse;
};

/* Who is to be answered once there is something to say. */
struct core_asked {
    struct myco_list link;  /* of the partition */
    struct myco_list peers; /* of the group */
    struct core_waiter waiter;
    struct core_part *part;
    struct core_token asker;
    struct core_group *group; /* NULL: READ */
    uint64_t member;          /* FETCH */
    uint64_t change;          /* SETTLE, and a FETCH of nothing: what must be committed; 0 */
    struct core_query query;  /* READ and SELECT. Its filter follows this struct. */
    uint64_t start_ms;        /* READ from a time that no message had reached, or 0. */
    uint64_t at;              /* while `loading` */
    struct core_page {
        struct myco_buf bytes;
        uint32_t count;
        uint64_t until_ms, last; /* `last` is the partition's when the page was begun. */
    } page;                      /* READ and SELECT: the messages before `at`. */
    uint32_t count;
    uint64_t until_ms;
    bool counts_missed; /* FETCH: the reply starts with the group's `unreported`. */
    bool loading;       /* what comes next is being read from a segment */
};

/* ── core/stream/partition.c ── */
bool core_is_stream(const struct core_hypha *copy);
/* Returns NULL if the stream was deleted. */
const struct myco_septum_options *core_part_options(const struct core_part *part);
bool core_part_has_index_feature(const struct core_part *part);
/* The offset up to which limits and trimming have removed messages. */
uint64_t core_part_trimmed(const struct core_part *part);
/* Finds a message as the table will have it once the log is committed. */
bool core_part_latest(const struct core_part *part, uint64_t offset, struct myco_entry *entry);
/* Records by how many bytes the append at `next` will change the size when it is committed. */
void core_part_grow(struct core_part *part, int64_t bytes);
/* The size once the recorded appends are committed. */
uint64_t core_part_latest_size(const struct core_part *part);
/* What a message counts towards the size once the log is committed, or 0. For a sealed message, this
 * can be an estimate. */
size_t core_part_latest_cost(const struct core_part *part, uint64_t offset);
/* The partition's part of a limit of the whole stream. */
uint64_t core_part_share(uint64_t whole, const struct myco_septum_options *options);
/* Counts what the table holds, once; then it is kept. NULL: no stream, or a large table is still
 * being counted. */
struct core_part *core_part_of(struct core_hypha *copy);
/* Of a copy that serves: its pending offsets are those of this epoch. */
void core_part_lead(struct core_part *part);
/* Whether this node serves the partition, and core_part_lead() has run in this epoch. */
bool core_part_leads(const struct core_part *part);
/* Schedules everything that may have been waiting for a segment. */
void core_part_resume(struct core_part *part);
/* An entry that is committed, or on its way: its id counts. */
void core_part_know(struct core_part *part, uint64_t offset, const struct myco_entry *entry);
/* The answer has a place; the token keeps what is returned. */
struct core_reply *core_part_place(
    const struct core_part *part, struct core_token *token, uint64_t offset);
int core_part_give(struct core_part *part, struct core_token *token,
    const struct myco_write *writes, size_t count);
/* LATER: it is being read from a segment; core_part_resume() follows. */
enum core_found { CORE_GONE, CORE_FOUND, CORE_LATER };
/* Lent until the table is written to, or the next turn; bytes may be NULL. */
enum core_found core_part_find(const struct core_part *part, uint64_t offset,
    struct myco_slice *bytes, struct myco_entry *entry);
/* 0: it is not known yet: ask again. */
uint64_t core_part_begin(const struct core_part *part, enum myco_from from, uint64_t at);
/* Finds where the messages from that time on begin. Returns false if a segment has to be read first.
 * `*offset` is then in that segment, and only older messages precede it. */
bool core_part_since(const struct core_part *part, uint64_t time_ms, uint64_t *offset);
/* Finds the time of the oldest message, or 0. Returns false if `*time_ms` is only a lower bound. */
bool core_part_oldest(struct core_part *part, uint64_t *time_ms);
/* It certainly has more than it may, when so many messages and bytes are not counted. */
bool core_part_over(const struct core_part *part, const struct myco_septum_options *options,
    uint64_t dropped, uint64_t dropped_size);
/* The size of the live messages, wherever they are stored: see myco_message_bytes(). */
uint64_t core_part_bytes(const struct core_part *part);

/* ── core/stream/append.c ── */
/* APPEND, APPEND_MANY or APPEND_NUMBERED. */
int core_part_append(struct core_part *part, struct myco_slice key, enum core_verb verb,
    struct myco_reader *in, const struct myco_fence *fence, struct core_token *token);
/* Appends an expiry marker, in one record with the removal of `expired`. Requires the index. */
int core_part_append_marker(
    struct core_part *part, struct myco_slice subject, const struct myco_offsets *expired);
/* What is committed of a producer: {partition, number, version}, the last of its log record. */
void core_part_mark(const struct core_part *part, struct myco_slice producer, struct myco_buf *out);
int core_part_unmark(struct core_part *part, struct myco_slice producer, struct core_token *token);

/* ── core/stream/retention.c ── */
#define CORE_HEAD_KEY "h"
#define CORE_END_KEY  "e"
/* Writes that the stream begins at the offset in `head` (u64), which is borrowed. */
struct myco_write core_part_head(const struct myco_buf *head);
int core_part_drop(struct core_part *part, uint64_t offset, struct core_token *token);
/* Messages before `to`, or as many of them as go at once. */
int core_part_trim(struct core_part *part, uint64_t to, struct core_token *token);
/* Now and then: what the options don't keep. */
void core_part_retain(struct core_part *part, const struct myco_septum_options *options);
/* Adds to `victims` the oldest messages that `added` new ones push over the option `entries`.
 * Returns the offset at which the stream then begins, or 0 if there are none. */
uint64_t core_retention_evict(const struct core_part *part,
    const struct myco_septum_options *options, uint32_t added, struct myco_offsets *victims);
/* Schedules retention if enough was appended since its last pass, or if it is behind. */
void core_retention_check(struct core_part *part);
/* Whether appends must wait until retention has caught up. */
bool core_retention_blocks(const struct core_part *part);

/* ── Segments ── See segments.h for the rest. */

/* After CORE_LATER: returns ECORRUPT if the message's segment is lost, and otherwise 0. */
int core_part_lost(const struct core_part *part, uint64_t offset, struct myco_err *err);
/* The same, but also returns EIO if reads keep failing, and otherwise EBUSY. */
int core_part_obstacle(const struct core_part *part, uint64_t offset, struct myco_err *err);
/* The effect `lacks_files` of a shard. */
bool core_stream_lacks_files(void *copy);
/* Whether a snapshot of the shard, begun now, would name only segments that the object store has, or
 * whose messages it includes. If not, ask again soon. `distrusts_store`: the store may have lost
 * objects, so it is listed first. Returns true for a shard that is not a partition. */
bool core_stream_may_back_up(struct core_hypha *copy, bool distrusts_store);

/* For checkers: what a group did with which message. */
static inline void core_stream_trace(struct myco_core *core, const char *what, const char *group,
    uint64_t septum, uint32_t partition, uint64_t offset)
{
    if (core->events.on_trace)
        core->events.on_trace(what, septum << 32 | partition, offset,
            myco_hash(group, strlen(group)), core->events.data);
}

/* ── core/stream/consumer_groups.c ── */
/* Finds it; with `options` it is made when it is absent: settled is all before `begin`. EFULL. */
int core_group_open(struct core_part *part, const char *name,
    const struct myco_group_options *options, uint64_t begin, struct core_group **group);
void core_group_forget(struct core_group *group); /* for good */
void core_group_seek(struct core_group *group, uint64_t offset);
/* Soon stores its changes and answers its requests. */
void core_group_due(struct core_group *group);
/* The stream is removing these messages. `is_dropped`: because of its limits. */
void core_group_removed(struct core_group *group, uint64_t first, uint64_t last, bool is_dropped);
/* Ends the deliveries and retry delays that are due, and sets the timer for the next. */
void core_group_expire(struct core_group *group);
/* All groups have what is up to there, and that is committed; 0: there is none. */
uint64_t core_groups_have(const struct core_part *part);
void core_groups_close(struct core_part *part); /* this node does not lead any more */
void core_group_committed(struct core_part *part, const struct myco_write *write);
void core_groups_tick(struct core_part *part);
void core_group_named(struct core_part *part, struct myco_slice key, bool there);
void core_groups_load(struct core_part *part); /* all that the table has */
struct msgpack_packer;
void core_group_pack_members(struct msgpack_packer *pack, const struct core_group *group);
void core_group_write(struct core_group *group); /* what changed, unless it is being written */
void core_group_met(struct core_group *group, uint64_t member, uint64_t node);
/* A member asks for messages. The same question again (not 0): its answer was lost, and what was in
 * it goes back, as if it had not been given. */
void core_group_asked(struct core_group *group, uint64_t member, uint32_t question);
void core_group_left(struct core_group *group, uint64_t member);
/* A page: u64 offset, u32 attempt, slice entry of each; how many. */
/* Sets `*later` to the offset of a message that must first be read from a segment, or to 0. */
uint32_t core_group_page(struct core_group *group, uint64_t member, uint32_t count,
    struct myco_buf *out, uint64_t *later);
void core_group_settle(struct core_group *group, uint64_t member, struct myco_reader *in);

/* ── core/stream/inspect.c ── */
/* Whether core_part_look() would be more exact after a short wait for the disk. */
bool core_part_look_waits(struct core_part *part);
void core_part_look(struct core_part *part, const char *only_group, struct myco_buf *out);
void core_streams_measure(struct myco_core *core);
void core_stream_look(
    struct myco_core *core, uint64_t septum, unsigned timeout_ms, myco_result_cb cb, void *data);
/* MARK or UNMARK, of all partitions. */
void core_stream_marks(struct myco_core *core, uint64_t septum, enum core_verb verb,
    const char *producer, unsigned timeout_ms, myco_result_cb cb, void *data);

/* ── core/stream/requests.c ── */
void core_asked_due(struct core_part *part); /* soon: answers what can be answered */
void core_asked_end(struct core_part *part, struct core_group *group); /* NULL: all */

/* ── core/stream/stream.c ── */
struct core_append {
    struct myco_slice subject, key, id, headers, data;
    uint64_t if_next;
    struct myco_slice if_subject, if_last_id;
    uint64_t if_subject_last, ttl_ms;
    enum myco_rollup rollup;
    bool in_order; /* It does not overtake this node's earlier appends that have this flag. */
    unsigned timeout_ms;
    struct myco_fence fence; /* name NULL: none */
};
/* Everything is copied; the result: myco_stream_publish_async(). */
/* What its order goes by. Lends. */
struct myco_slice core_stream_key(
    const struct myco_core *core, uint64_t septum, const struct core_append *append);
void core_stream_append(struct myco_core *core, uint64_t septum, const struct core_append *append,
    myco_result_cb cb, void *data);
/* Checks the conditions of a public call, and copies them to `append`, which borrows strings. */
int core_append_conditions(struct core_append *append,
    const struct myco_stream_publish_options *options, struct myco_err *err);
/* Several at once: append->data has them as CORE_VERB_APPEND_MANY does, from the count on; the
 * subject is that of the first. */
void core_stream_append_many(struct myco_core *core, uint64_t septum,
    const struct core_append *append, myco_result_cb cb, void *data);
/* As core_stream_append_many(), but `append->data` has a u32 count and that many items. The result
 * is that of myco_stream_relay_batch(). */
void core_stream_append_batch(struct myco_core *core, uint64_t septum,
    const struct core_append *append, myco_result_cb cb, void *data);
void core_batch_item_write(const struct core_append *item, bool is_increment, struct myco_buf *out);
/* One request to a partition, beginning with its verb; `asked` is emptied. Tried again until it is
 * answered or too late. */
struct core_op *core_stream_ask(struct myco_core *core, uint64_t septum, uint32_t partition,
    struct myco_buf *asked, unsigned timeout_ms, myco_result_cb cb, void *data);
/* The same for a request whose reply is a page. */
void core_stream_ask_page(struct myco_core *core, uint64_t septum, uint32_t partition,
    struct myco_buf *asked, unsigned timeout_ms, myco_stream_page_cb cb, void *data);
void core_stream_drop(struct myco_core *core, uint64_t septum, const struct myco_position *position,
    unsigned timeout_ms, myco_result_cb cb, void *data);
void core_stream_trim(struct myco_core *core, uint64_t septum, const struct myco_position *to,
    unsigned timeout_ms, myco_result_cb cb, void *data);
void core_stream_reach(struct myco_core *core, uint64_t septum, const char *reader,
    const struct myco_position *position, unsigned timeout_ms, myco_result_cb cb, void *data);
void core_stream_forget(struct myco_core *core, uint64_t septum, const char *reader,
    uint32_t partition, unsigned timeout_ms, myco_result_cb cb, void *data);
void core_stream_read(struct myco_core *core, uint64_t septum, uint32_t partition,
    enum myco_from from, uint64_t at, unsigned count, unsigned wait_ms, myco_stream_page_cb cb,
    void *data);

/* ── core/stream/producer_sequences.c ── */
struct core_numbered {
    struct myco_slice producer;
    uint64_t after, upto;
    struct myco_slice data; /* each message as in CORE_VERB_APPEND_NUMBERED */
    unsigned timeout_ms;
};
/* To all partitions, each its own. Everything is copied; the result: myco_stream_publish_sequenced_async(). */
void core_stream_carry(struct myco_core *core, uint64_t septum, const struct core_numbered *carried,
    myco_result_cb cb, void *data);

/* u64 offset, u32 attempt, slice entry; lends. */
bool core_kept_read(struct myco_reader *in, uint32_t partition, struct myco_stream_record *kept);

/* ── core/stream/open.c ── */
/* Like myco_core_stream(), with the option `subjects` apart from `spec`. It may be NULL. */
void core_stream_open(struct myco_core *core, const char *name, const char *spec,
    const char *subjects, unsigned timeout_ms, myco_result_cb cb, void *data);

/* ── core/stream/subject_bindings.c ── */
/* Patterns with spaces between, in place of all that the stream had. EEXISTS: another has some. */
void core_stream_bind(struct myco_core *core, uint64_t septum, const char *subjects,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* ── core/stream/consume.c ── */
struct core_consumer;
/* options: NULL-free, as checked; copied. `ready` runs later, once. */
struct core_consumer *core_consume(struct myco_core *core, uint64_t septum, const char *name,
    const struct myco_consume_options *options, myco_consume_cb cb, void *data,
    myco_result_cb ready, void *ready_data);
void core_consumer_settle(struct core_consumer *consumer, const struct myco_position *position,
    enum core_verdict verdict, uint32_t after_ms, const char *reason);
/* Of one without a callback: core/stream/fetch.c. */
void core_consumer_fetch(struct core_consumer *consumer, unsigned count, unsigned wait_ms,
    myco_stream_page_cb cb, void *data);
void core_consumer_close(struct core_consumer *consumer); /* also from its callback */
void core_consumers_close(struct myco_core *core);

#endif
