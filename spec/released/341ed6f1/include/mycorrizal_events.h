/* Cytoplasm: events, published and heard at once. A part of <mycorrizal.h>, which includes it: the
 * same rules hold. */
#include <mycorrizal.h> /* includes this one at its place */

#ifndef MYCORRIZAL_EVENTS_H
#define MYCORRIZAL_EVENTS_H

#ifdef __cplusplus
extern "C" {
#endif

struct myco_sub;

struct myco_msg {
    struct myco_slice subject, data;
    struct myco_slice reply;   /* subject to answer to; empty: no answer wanted */
    uint64_t publisher;        /* node id */
    struct myco_fence fence;   /* that the publisher showed; name NULL: none */
    struct myco_slice headers; /* read them with myco_msg_header() */
    const char *id; /* NULL: none. Who gets one twice has had it: see myco_publish_options */
};
/* msg is lent until it returns. */
typedef void (*myco_msg_cb)(const struct myco_msg *msg, void *data);

/* What is said about a message beside its data: a trace id, a content type. A name is 1 to 127
 * characters without spaces, and comes once; a value is any bytes. */
struct myco_header {
    struct myco_slice name, value;
};
#define MYCO_HEADERS_MAX          32          /* of one message */
#define MYCO_HEADERS_SIZE_MAX     (16 * 1024) /* of all, with 3 bytes for each */
#define MYCO_HEADER_NAME_SIZE_MAX 127
/* False: the message has none of that name. *value lives as long as msg. */
MYCO_API bool myco_msg_header(
    const struct myco_msg *msg, const char *name, struct myco_slice *value);
/* One after the other: *at is 0 at first. False: there are no more. */
MYCO_API bool myco_msg_header_next(
    const struct myco_msg *msg, size_t *at, struct myco_header *header);

/* What becomes of messages for a subscriber whose queue is full. */
enum myco_slow {
    MYCO_SLOW_POLICY, /* as the policy of kind `slow_subscriber` says; by default the oldest go */
    MYCO_SLOW_BLOCK,  /* none is dropped: who publishes gets EFULL until there is room */
    MYCO_SLOW_DROP_OLDEST,
    MYCO_SLOW_DROP_NEWEST,
    MYCO_SLOW_DISCONNECT, /* the subscription ends */
};
/* Between the message that came last and the one that comes next, `missed` were dropped, since it,
 * or its node, was too slow; or lost with a connection that broke: that is told once the nodes are
 * connected again, and may then be more than were lost, never less. ended: the subscription gets no
 * more. */
typedef void (*myco_gap_cb)(uint64_t missed, bool ended, void *data);

struct myco_sub_options { /* has no size, and stays as it is: see myco_subscribe_with() */
    const char *queue;    /* members of one queue group share the messages; NULL: each gets all */
    unsigned window;      /* 0: a message is handled when the callback returned. Else it is with
                            myco_handled(); so many are handed over before that, others wait */
    enum myco_slow slow;  /* when more than waiting_max wait */
    size_t waiting_max;   /* bytes; 0: 16 MiB */
    myco_gap_cb gap;      /* NULL: what is dropped is only counted */
};
/* So many messages of a subscription with a window are handled: as many more are handed over. Any
 * thread, not after myco_unsubscribe(). */
MYCO_API void myco_handled(struct myco_sub *sub, unsigned count);

#define MYCO_SUBJECT_SIZE_MAX 255

/* Subjects are tokens separated by dots; in subscriptions `*` stands for one token and `>` for one
 * or more at the end. When the call returned, publishes of this node reach the subscription; those
 * of other nodes once they heard of it (see myco_flush). */
MYCO_API int myco_subscribe(struct myco *node, const char *subject,
    const struct myco_sub_options *options, myco_msg_cb cb, void *data, struct myco_sub **sub,
    struct myco_err *err);
/* The same with options that may grow. */
struct myco_subscribe_options {
    size_t size;       /* sizeof(struct myco_subscribe_options), set by the initialiser */
    const char *queue; /* these as of myco_sub_options */
    unsigned window;
    enum myco_slow slow;
    size_t waiting_max;
    myco_gap_cb gap;
};
#define MYCO_SUBSCRIBE_OPTIONS_INIT MYCO_SIZED(struct myco_subscribe_options)
MYCO_API int myco_subscribe_with(struct myco *node, const char *subject,
    const struct myco_subscribe_options *options, myco_msg_cb cb, void *data, struct myco_sub **sub,
    struct myco_err *err);
/* No callback runs after `done` did (NULL: after this returned, when called on the loop thread).
 * Takes the sub. */
MYCO_API void myco_unsubscribe(struct myco_sub *sub, void (*done)(void *data), void *data);
/* At most once. EFULL: a subscriber that may not miss anything has no room (MYCO_SLOW_BLOCK), or
 * the way to it is congested: nobody got the message, try again. Called on another thread than the
 * loop's it waits for room first, as long as the node's default deadline. A subject that a stream
 * keeps (myco_stream_subjects_async()): returns once the message is kept; on the loop's thread
 * EBUSY: use myco_publish_async(), whose result has the offset as version. */
MYCO_API int myco_publish(struct myco *node, const char *subject, struct myco_slice data,
    const char *reply, struct myco_err *err);

struct myco_publish_options {
    size_t size;             /* sizeof(struct myco_publish_options) */
    const char *reply;       /* subject to answer to; NULL: no answer wanted */
    struct myco_fence fence; /* name NULL: none */
    const char *id;          /* NULL: none; 1 to 127 bytes; not with a fence */
    const struct myco_header *headers;
    size_t header_count;
};
#define MYCO_PUBLISH_OPTIONS_INIT MYCO_SIZED(struct myco_publish_options)
#define MYCO_MESSAGE_ID_SIZE_MAX  127
/* The same with options (NULL: none). With headers: EINVAL, ETOOBIG as said there; EVERSION: a
 * member is of a version before them. With an id the message may be published again, from any node:
 * a node hands it over once, to each queue group once (it knows the 65,536 ids that it saw last).
 * Two members of a queue group on different nodes may both get it. With a fence: EFENCED when this
 * node knows a newer epoch of its name, agreed on by the cluster (an election, a lock) or seen with
 * a message before; nothing is sent then. A receiving node that knows a newer one drops the message
 * (mycorrizal_messages_fenced_total): so whoever heard a new leader hears nothing of the old one.
 * What a stream keeps is judged by its partition, too, before anybody hears it.
 * A node remembers the epochs of the 4,096 names that it saw last; of an older name that is neither
 * an election nor a lock it may let an older epoch pass. EVERSION: a member is of a version before
 * fences of messages. EINVAL: no name, one of more than 79 bytes, or epoch 0. */
MYCO_API int myco_publish_with(struct myco *node, const char *subject, struct myco_slice data,
    const struct myco_publish_options *options, struct myco_err *err);
/* The callback gets the first answer. ENORESPONDERS at once when nobody subscribes, or as soon as
 * each node that it went to said that nobody does any more; else ETIMEDOUT. */
MYCO_API int myco_request_async(struct myco *node, const char *subject, struct myco_slice request,
    unsigned timeout_ms, myco_result_cb cb, void *data);

/* The same without waiting for the loop: the message is copied, and goes with others of this thread
 * in their order. `cb` (NULL: nobody wants to know) gets the status: ETIMEDOUT when there was no
 * room for it within the node's default deadline. Errors returned at once: EINVAL, ETOOBIG,
 * ECLOSED; EFULL: 16 MiB of such messages are under way, or 1 MiB waits for room on this subject.
 * myco_publish() waits for those before it. */
MYCO_API int myco_publish_async(struct myco *node, const char *subject, struct myco_slice data,
    const struct myco_publish_options *options, myco_result_cb cb, void *cb_data);

struct myco_gather_options {
    size_t size;                       /* sizeof(struct myco_gather_options) */
    unsigned answers;                  /* ends after so many; 0: only with the time */
    unsigned timeout_ms;               /* 0: the node's default */
    const struct myco_header *headers; /* of the request */
    size_t header_count;
};
#define MYCO_GATHER_OPTIONS_INIT MYCO_SIZED(struct myco_gather_options)
/* Asks all who subscribe, and calls `answer` with each answer, as it comes, then `done` once: its
 * `count` says how many there were. The status is 0 when there was any, or else as above. options
 * NULL: all that come within the default time. Errors returned at once (EINVAL, ETOOBIG: of options
 * and headers; ECLOSED): nothing is called back. */
MYCO_API int myco_gather_async(struct myco *node, const char *subject, struct myco_slice request,
    const struct myco_gather_options *options, myco_msg_cb answer, myco_result_cb done, void *data);
/* Waits until all connected nodes know this node's subscriptions; ETIMEDOUT. */
MYCO_API int myco_flush_async(
    struct myco *node, unsigned timeout_ms, myco_result_cb cb, void *data);
MYCO_API int myco_flush(struct myco *node, struct myco_err *err);

#ifdef __cplusplus
}
#endif

#endif
