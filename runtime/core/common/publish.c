#include "core/common/publish.h"

#include "core/bus/bus_internal.h"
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
    if (!core->messages->has_warned_subject_truncation)
        MYCO_WARN(core->env->log, "stream",
            "truncating the subjects of stored messages to 255 bytes: set the option long_subjects",
            "size=%zu", subject->size);
    core->messages->has_warned_subject_truncation = true;
    subject->size = MYCO_SUBJECT_SIZE_MAX;
}
