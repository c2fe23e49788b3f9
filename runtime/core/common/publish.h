/* Decides which well-formed subjects this node may use. A long subject needs the cluster feature
 * subject_index. It also needs the node option long_subjects, because a program that has not opted
 * in may copy received subjects into buffers of only MYCO_SUBJECT_SIZE_MAX bytes. */
#pragma once

#include "mycorrizal.h"

struct myco_core;

/* Fails with EINVAL if the subject needs the unset option `long_subjects`, or with EVERSION if it
 * needs the inactive cluster feature `subject_index`. */
int core_subject_check(
    const struct myco_core *core, struct myco_slice subject, struct myco_err *err);
/* Truncates a stored message's subject if it is long and the option `long_subjects` is not set. */
void core_subject_truncate(struct myco_core *core, struct myco_slice *subject);
