/* Changing the labels of a running node. */
#ifndef MYCO_CORE_MEMBER_LABELS_H
#define MYCO_CORE_MEMBER_LABELS_H

struct myco_core;
/* Copies at most MYCO_LABELS_MAX bytes. The cluster learns the labels as soon as it has a leader. */
void core_labels_set(struct myco_core *core, const char *labels);
void core_labels_tick(struct myco_core *core);

#endif
