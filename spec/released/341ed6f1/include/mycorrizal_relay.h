/* Streams, for a host that passes messages on between them and clients of its own, as the module
 * nats does: it has to tell those what became of a message, and they may answer at another node. */
#ifndef MYCORRIZAL_RELAY_H
#define MYCORRIZAL_RELAY_H

#include "mycorrizal.h"

#ifdef __cplusplus
extern "C" {
#endif

/* On the loop's thread: the name of the stream that keeps what is published there, lent until the
 * loop turns. NULL: none does. */
MYCO_API const char *myco_stream_keeper(struct myco *node, struct myco_slice subject);
/* On the loop's thread: appends a message to that stream, only as offset `if_next` unless that is
 * 0; then subscribers hear it. Of msg count subject, data, reply, id, and headers as another
 * message had them; it is copied. `cb` runs once, perhaps before this returns: version is the
 * offset, with ECONFLICT the last one; the value is not empty when a message with this id was there
 * already. ENOTFOUND: no stream keeps the subject. */
MYCO_API int myco_publish_kept(struct myco *node, const struct myco_msg *msg, uint64_t if_next,
    myco_result_cb cb, void *data, struct myco_err *err);

enum myco_verdict {
    MYCO_VERDICT_ACK,
    MYCO_VERDICT_NACK,
    MYCO_VERDICT_WORKING,
    MYCO_VERDICT_PUT_BACK
};
/* On any thread: settles a message of a group, whichever member has it, as myco_ack(), myco_nack()
 * with `after_ms`, myco_working() and myco_put_back() do; and answers once that is committed.
 * ENOTFOUND: there is no such group. */
MYCO_API int myco_stream_settle_async(struct myco_stream *stream, const char *group,
    const struct myco_position *position, enum myco_verdict verdict, unsigned after_ms,
    unsigned timeout_ms, myco_result_cb cb, void *data);

#ifdef __cplusplus
}
#endif

#endif
