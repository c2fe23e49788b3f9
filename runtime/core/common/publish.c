#include "core/common/publish.h"

#include "base/hash.h"
#include "pubsub/bus.h"
#include "stream/subjects.h"

int core_subject_check(
    const struct myco_core *core, struct myco_slice subject, struct myco_err *err)
{
    if (myco_subject_check_length(subject, core->options.allows_long_subjects, err))
        return MYCO_EINVAL;
    if (myco_state_feature(core->state, MYCO_FEATURE_SUBJECT_INDEX) ||
        !myco_subject_needs_cluster_feature(subject))
        return 0;
    return myco_err(err, MYCO_EVERSION,
        "%s are not available yet: a member runs an older version that rejects them",
        myco_subject_is_long(subject) ? "subjects of more than 255 bytes"
                                      : "* and > within a token of a subject");
}

void core_subject_truncate(struct myco_core *core, struct myco_slice *subject)
{
    if (!myco_subject_is_long(*subject) || core->options.allows_long_subjects) return;
    if (!core->has_warned_subject_truncation)
        MYCO_WARN(core->env->log, "stream",
            "truncating the subjects of stored messages to 255 bytes: set the option long_subjects",
            "size=%zu", subject->size);
    core->has_warned_subject_truncation = true;
    subject->size = MYCO_SUBJECT_SIZE_MAX;
}

uint64_t core_subject_hash(struct myco_slice subject)
{
    return myco_hash(subject.data, subject.size);
}

struct myco_list *core_subject_queue(const struct myco_core *core, const struct myco_msg *msg)
{
    const struct myco_map *queues = &core->publish_queues;
    return queues->count ? myco_map_get(queues, core_subject_hash(msg->subject)) : NULL;
}

int core_check_subjects(
    const struct myco_core *core, const struct myco_msg *msg, struct myco_err *err)
{
    int rc = core_subject_check(core, msg->subject, err);
    return rc || !msg->reply.size ? rc : core_subject_check(core, msg->reply, err);
}

static int check_headers_and_fence_supported(
    const struct myco_core *core, const struct myco_msg *msg, struct myco_err *err)
{
    if (msg->headers.size && !myco_state_feature(core->state, MYCO_FEATURE_HEADERS))
        return myco_err(err, MYCO_EVERSION,
            "message headers are not available yet: a member runs an older version that cannot "
            "read them");
    if (msg->fence.name && !myco_state_feature(core->state, MYCO_FEATURE_TOPIC_FENCES))
        return myco_err(err, MYCO_EVERSION,
            "fencing tokens on messages are not available yet: a member runs an older version that "
            "does not check them");
    if (msg->id && !myco_state_feature(core->state, MYCO_FEATURE_TIMED))
        return myco_err(err, MYCO_EVERSION,
            "message IDs are not available yet: a member runs an older version that does not "
            "support them");
    return 0;
}

int core_publish_message(struct myco_core *core, unsigned flags, const struct myco_msg *msg,
    size_t *receivers, struct myco_err *err)
{
    int rc = check_headers_and_fence_supported(core, msg, err);
    if (rc) return rc;
    if (flags & MYCO_BUS_RELAYED && !myco_state_feature(core->state, MYCO_FEATURE_WIDE_SUBJECTS))
        flags &= ~(unsigned)MYCO_BUS_RELAYED;
    rc = myco_bus_publish_with(core->bus, msg, flags, receivers, err);
    if (rc == MYCO_EFENCED) MYCO_METRIC_ADD(core->env->metrics, FENCED, 1);
    return rc;
}

int myco_core_publish(
    struct myco_core *core, const struct myco_msg *msg, size_t *receivers, struct myco_err *err)
{
    if (core_subject_queue(core, msg))
        return myco_err(err, MYCO_EFULL,
            "other publishers are already waiting for buffer space on this subject; retry later");
    int rc = core_check_subjects(core, msg, err);
    return rc ? rc : core_publish_message(core, 0, msg, receivers, err);
}

void core_publish_report_loss(struct myco_core *core, const struct myco_msg *msg, int status)
{
    if (status == MYCO_EFENCED) return; /* Subscribers must not get this message. */
    MYCO_DEBUG(core->env->log, "cytoplasm", "cannot forward a message to its subscribers",
        "error=\"%s\"", myco_strerror(status));
    myco_bus_report_loss(core->bus, msg->subject);
}

void core_publish_notice(struct myco_core *core, unsigned flags, const struct myco_msg *msg)
{
    int rc = core_publish_message(core, flags | MYCO_BUS_FORCED, msg, NULL, NULL);
    if (rc) core_publish_report_loss(core, msg, rc);
}
